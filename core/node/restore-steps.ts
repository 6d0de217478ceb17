/**
 * Restores into an empty store within the memory of the result. The restore frees each staged part once it has read it.
 * A refusal must leave the parts in the state, so the node first takes a snapshot, and loads it if the restore is refused.
 * Without a snapshot, as on a full volume, the restore keeps the parts. The resulting state is the same either way.
 */
import { type Restored, type SliceHistory, canFreeParts, restoringIn } from '../machine/index.ts'
import type { SnapshotReader, SnapshotStore } from '../ports.ts'
import type { Entry } from '../raft/index.ts'
import type { NodeState } from './node-state.ts'
import { loadMachine } from './recovery.ts'

/** A step that yields a promise continues when that has resolved. A rejection must stop the node. */
export type RestoreSteps = Generator<Promise<unknown> | void, Restored>

/** Undefined when the entry has no restore, and can be applied directly. */
export function restoreSteps(
  node: NodeState,
  entry: Entry,
  history: SliceHistory | undefined,
): RestoreSteps | undefined {
  const steps = restoringIn(node.machine, entry, history)
  if (steps === undefined) return undefined
  const store = node.ports.snapshots
  return store !== undefined && canFreeParts(node.machine, entry)
    ? afterSnapshot(node, store, entry, history)
    : steps
}

function* afterSnapshot(
  node: NodeState,
  store: SnapshotStore,
  entry: Entry,
  history: SliceHistory | undefined,
): RestoreSteps {
  const { machine } = node
  const { appliedIndex, retiredIndex, retiredSlices, calledSlices } = machine
  // Keep the snapshot open, so that one from the leader does not get it deleted.
  const opening: Promise<SnapshotReader | undefined> = node.snapshots
    .coverApplied()
    .then(() => store.latest())
    .catch(() => undefined)
  try {
    const saved = yield* resultOf(opening)
    if (saved?.meta.index !== appliedIndex) return yield* restoringIn(machine, entry, history)!
    const restored = yield* restoringIn(machine, entry, history, 'free')!
    if (restored.machine.hashWithParts === undefined) return restored
    const slices = [...machine.slices.values(), ...machine.unmarked.values()]
    const loaded = yield* resultOf(loadMachine(saved.chunks(), appliedIndex, slices, node.ports))
    return { ...restored, machine: Object.assign(loaded, { retiredIndex, retiredSlices, calledSlices }) }
  } finally {
    opening.then((saved) => saved?.close()).catch(() => undefined)
  }
}

function* resultOf<T>(promise: Promise<T>): Generator<Promise<unknown>, T> {
  let result!: T
  yield promise.then((value) => (result = value))
  return result
}
