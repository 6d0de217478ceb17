/**
 * Loads the data on disk: the newest snapshot becomes the machine, and the log after it goes to Raft, which
 * commits and applies it again. In steps, so that a large state does not block the event loop.
 */
import type { NodeChangeLog } from '../../changes/change-log.ts'
import { ConcordError } from '../../errors.ts'
import { RecordedHistory, checkSupported, createMachine, snapshotLoader } from '../../machine/index.ts'
import type { Machine, Slice } from '../../machine/index.ts'
import type { Clock, Failure, LogStore, RecoveredLog, SnapshotReader, SnapshotStore } from '../../ports.ts'
import { recoverRaft, status } from '../../raft/index.ts'
import type { Entry, Raft, RaftConfig, SnapshotMeta, Term } from '../../raft/index.ts'
import { unusableStateError } from '../state-errors.ts'

/** Longest work between two pauses for other tasks. */
const STEP_MS = 5
/** Bytes loaded between two checks of the clock: about a millisecond for small records. */
const PIECE_BYTES = 64 * 1024

export interface RecoveryPorts {
  readonly clock: Clock
  readonly log: LogStore
  readonly snapshots: SnapshotStore
  /** See `DriverPorts.dataDir`. */
  readonly dataDir?: string | undefined
  /** Absent when no plugin reads it. */
  readonly changeLog?: Pick<NodeChangeLog, 'recover'> | undefined
  /** Whether acknowledged entries may be missing at the end of the log. Called after the log was read. */
  readonly tailInDoubt?: ((lastTerm: Term) => Promise<boolean>) | undefined
  /** The error that ended the last run that failed. */
  readonly lastFailure?: Failure | undefined
  /** The operator accepts that a changed slice refuses writes which it has accepted before. */
  readonly acceptLoss?: boolean | undefined
}

export interface Recovery {
  readonly raft: Raft
  readonly machine: Machine
  readonly recoveredIndex: number
  /** Undefined on a node without slices. */
  readonly sliceHistory: RecordedHistory | undefined
  /** The part that was cut off the end of the log: a write that was never acknowledged. */
  readonly cut: RecoveredLog['cut']
  /** The snapshot that the machine began with. */
  readonly loaded:
    | { readonly index: number; readonly sizeBytes: number; readonly durationMs: number }
    | undefined
}

/**
 * @param founding the state at index 0, when there is no snapshot yet.
 * @throws `CORRUPTED` naming file and offset; `STORAGE_FAILED`; `SLICE_MISSING` when the state was made
 *   with a plugin that this node does not have; `UNSUPPORTED` when a newer version has written it.
 */
export async function recover(
  config: RaftConfig,
  founding: SnapshotMeta,
  slices: readonly Slice[],
  ports: RecoveryPorts,
): Promise<Recovery> {
  const startedMs = ports.clock.monotonicMs()
  const reader = await ports.snapshots.latest()
  const machine = reader === undefined ? createMachine(slices) : await load(reader, slices, ports)
  const snapshot = reader?.meta ?? founding
  const durationMs = ports.clock.monotonicMs() - startedMs
  const loaded = reader && { index: snapshot.index, sizeBytes: reader.sizeBytes, durationMs }
  const { hardState, entries, cut, cleanStop } = await ports.log.recover(
    snapshot.index,
    snapshot.term,
    (found) => inSteps(checkEntries(found, snapshot.index), ports.clock),
  )
  await ports.changeLog?.recover({ machine, snapshot, entries })
  const tailInDoubt = await ports.tailInDoubt?.(entries.at(-1)?.term ?? snapshot.term)
  const time = { monotonicMs: ports.clock.monotonicMs(), wallMs: ports.clock.wallMs() }
  const raft = await inSteps(
    recoverRaft(config, { hardState, snapshot, entries, tailInDoubt }, time),
    ports.clock,
  )
  const recoveredIndex = entries.at(-1)?.index ?? snapshot.index
  const sliceHistory = slices.length === 0 ? undefined : new RecordedHistory(config.id)
  if (sliceHistory !== undefined) {
    // Only the sole voter commits all that it appends. Another member may stop before it learns of a commit.
    const { voters, outgoing } = status(raft).membership
    const hasAppliedAll = cleanStop && [...voters, ...outgoing].every((id) => id === config.id)
    await inSteps(sliceHistory.read(entries, hasAppliedAll, ports.lastFailure?.message), ports.clock)
    if (ports.acceptLoss === true) sliceHistory.acceptLoss()
  }
  return { raft, machine, recoveredIndex, sliceHistory, cut, loaded }
}

/** Refuses the log of a newer version before this node adds to it. Damage is reported when its entry is applied. */
function* checkEntries(entries: readonly Entry[], snapshotIndex: number): Generator<void, void> {
  for (const { index, kind, data } of entries) {
    if (index <= snapshotIndex || kind !== 'commands') continue
    try {
      checkSupported(data)
    } catch (cause) {
      const error = unusableStateError(cause, `entry ${index}`)
      if (ConcordError.is(error) && error.code === 'UNSUPPORTED') throw error
    }
    yield
  }
}

/** Returns a function to call between two steps: it pauses when they have taken long enough. */
function rests(clock: Clock): () => Promise<void> {
  let sinceMs = clock.monotonicMs()
  return async () => {
    if (clock.monotonicMs() - sinceMs < STEP_MS) return
    await new Promise<void>((resolve) => clock.soon(resolve))
    sinceMs = clock.monotonicMs()
  }
}

async function inSteps<R>(steps: Iterator<void, R>, clock: Clock): Promise<R> {
  const rest = rests(clock)
  for (;;) {
    const step = steps.next()
    if (step.done === true) return step.value
    await rest()
  }
}

async function load(
  reader: SnapshotReader,
  slices: readonly Slice[],
  { clock, dataDir }: RecoveryPorts,
): Promise<Machine> {
  const loader = snapshotLoader(slices)
  try {
    const rest = rests(clock)
    for await (const chunk of reader.chunks()) {
      for (let at = 0; at < chunk.length; at += PIECE_BYTES) {
        loader.push(chunk.subarray(at, at + PIECE_BYTES))
        await rest()
      }
    }
    return loader.finish()
  } catch (error) {
    throw unusableStateError(error, `snapshot at index ${reader.meta.index}`, dataDir)
  } finally {
    await reader.close()
  }
}
