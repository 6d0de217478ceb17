/**
 * Rebuilds a node's state from its disk when the node starts.
 *
 * `recover` loads the newest snapshot into a new machine, which is the replicated state in memory. It also reads the
 * log entries after the snapshot, but does not apply them, because some may never have been committed. The caller
 * (runtime/lifecycle/replicated-log/raft-log.ts) passes them to Raft, and they are applied once Raft reports them as
 * committed.
 *
 * The node shares its event loop with the application. So the work is done in steps of a few milliseconds, and a large
 * state does not block that loop.
 *
 * A "slice" is a plugin's part of the machine. A snapshot can be loaded only with the code of the slices that it uses.
 * `TimeSlice` is unrelated: it measures how long the present step has run.
 */
import type { NodeChangeLog } from '../change-log/change-log.ts'
import { ConcordError } from '../../core/errors.ts'
import {
  checkSupported,
  createMachine,
  snapshotLoader,
  type Machine,
  type MemoryUse,
  type Slice,
} from '../../core/machine/index.ts'
import type { Clock, RecoveredLog, SnapshotReader } from '../ports.ts'
import type { Entry, SnapshotMeta } from '../../core/raft/index.ts'
import { startOfLog } from './initial-state.ts'
import type { NodePorts } from './node-state.ts'
import { unusableStateError } from './state-errors.ts'
import { visitCommands } from './unloaded-entries.ts'
import { CatchUpSlice } from '../../core/base/catch-up.ts'

/** Maximum time before yielding to the event loop. */
const TIME_SLICE_MS = 5
/** Bytes loaded between two checks of the clock: about a millisecond for small records. */
const PIECE_BYTES = 64 * 1024

export interface RecoveryPorts extends Pick<NodePorts, 'clock' | 'log' | 'snapshots' | 'dataDir'> {
  /** The change log, which is the history of changes that watches read. Absent when no plugin reads it. */
  readonly changeLog?: Pick<NodeChangeLog, 'recover'> | undefined
}

export interface Recovery extends RecoveredLog {
  readonly machine: Machine
  /** The position in the log to which `machine` corresponds. `entries` has the log after it, and may begin earlier. */
  readonly snapshot: SnapshotMeta
  /** Figures about the snapshot that was loaded. Undefined if there was none, and the machine began empty. */
  readonly loaded:
    | { readonly index: number; readonly sizeBytes: number; readonly durationMs: number }
    | undefined
}

/**
 * Loads the newest snapshot, and reads the log after it.
 *
 * @param founding describes the beginning of the log, at index 0. It is used unless there is a later snapshot.
 * @throws `CORRUPTED` naming file and offset; `STORAGE_FAILED`; `SLICE_MISSING` when the state was made with a plugin
 *   that this node does not have; `UNSUPPORTED` when a newer version has written it.
 */
export async function recover(
  founding: SnapshotMeta,
  slices: readonly Slice[],
  ports: RecoveryPorts,
): Promise<Recovery> {
  const startedMs = ports.clock.monotonicMs()
  const reader = await ports.snapshots.latest()
  const machine = reader === undefined ? createMachine(slices) : await load(reader, slices, ports)
  const snapshot = startOfLog(reader?.meta, founding)
  const durationMs = ports.clock.monotonicMs() - startedMs
  const loaded = reader && { index: snapshot.index, sizeBytes: reader.sizeBytes, durationMs }
  const log = await ports.log.recover(snapshot.index, snapshot.term, (entries) =>
    visitCommands(entries, snapshot.index, ports, checkEntry),
  )
  await ports.changeLog?.recover({ machine, snapshot, entries: log.entries })
  // A crash may have left an older snapshot behind. Delete it, because the next snapshot needs the space.
  await ports.snapshots.prune()
  return { ...log, machine, snapshot, loaded }
}

/**
 * Throws `UNSUPPORTED` if a newer version of Concord has written an entry that this version cannot apply. That must be
 * found before this node adds to the log. A damaged entry is ignored here, and reported when it is applied.
 */
function checkEntry({ index, data }: Entry): void {
  try {
    checkSupported(data)
  } catch (cause) {
    const error = unusableStateError(cause, `entry ${index}`)
    if (ConcordError.is(error) && error.code === 'UNSUPPORTED') throw error
  }
}

/**
 * Runs an iterator to its end, and returns its result. Yields to the event loop after every `TIME_SLICE_MS` of work.
 */
export async function inSteps<R>(steps: Iterator<void, R>, clock: Clock): Promise<R> {
  const timeSlice = new CatchUpSlice(clock, TIME_SLICE_MS)
  for (;;) {
    const step = steps.next()
    if (step.done === true) return step.value
    if (timeSlice.isOver) await timeSlice.next()
  }
}

async function load(
  reader: SnapshotReader,
  slices: readonly Slice[],
  ports: RecoveryPorts,
): Promise<Machine> {
  try {
    return await loadMachine(reader.chunks(), reader.meta.index, slices, ports)
  } finally {
    await reader.close()
  }
}

/**
 * Builds the machine from the bytes of the snapshot at `index`. Throws like `recover`.
 *
 * @param onProgress called after each piece, with the memory that the new machine takes so far.
 */
export async function loadMachine(
  chunks: AsyncIterable<Uint8Array>,
  index: number,
  slices: readonly Slice[],
  { clock, dataDir }: Pick<RecoveryPorts, 'clock' | 'dataDir'>,
  onProgress?: (loaded: MemoryUse) => void,
): Promise<Machine> {
  const loader = snapshotLoader(slices)
  try {
    const timeSlice = new CatchUpSlice(clock, TIME_SLICE_MS)
    for await (const chunk of chunks) {
      for (let at = 0; at < chunk.length; at += PIECE_BYTES) {
        loader.push(chunk.subarray(at, at + PIECE_BYTES))
        onProgress?.(loader.memoryUse)
        if (timeSlice.isOver) await timeSlice.next()
      }
    }
    return loader.finish()
  } catch (error) {
    throw unusableStateError(error, `snapshot at index ${index}`, dataDir)
  }
}
