/**
 * Takes snapshots of the machine (the replicated state in memory), one at a time. Without snapshots, the log would grow
 * for ever, and every restart would have to replay (apply again) all of it.
 *
 * A snapshot is written in small steps from a consistent view of the machine, while writes continue. If a write changes
 * a record that the snapshot has not reached yet, the record's "old version" is kept in memory. The log is compacted
 * only up to a snapshot that is durable (H41 in docs/internals/hazards.md).
 *
 * The node calls `count` for each entry that it applies, and Raft's main loop calls `maybeSnapshot`, which asks
 * snapshot-schedule.ts whether a snapshot is due. If writes outrun the snapshots, pacing.ts uses `lag` to slow them
 * down, and propose.ts finally refuses them with `refusal`.
 *
 * | while                               | a snapshot that is due | `take`                   |
 * | ----------------------------------- | ---------------------- | ------------------------ |
 * | the machine is `in-doubt`, `behind` | waits                  | rejects with `NOT_READY` |
 * | the machine is `restoring`          | waits                  | reports the last one     |
 * | a snapshot is running               | waits                  | joins it                 |
 * | `awaitsReplay`, or after a failure  | waits                  | begins one               |
 * | the node stops                      | never begins           | begins one, which fails  |
 */
import { CatchUpSlice } from '../../core/base/catch-up.ts'
import { waitAtMost } from '../../core/base/time.ts'
import { ConcordError } from '../../core/errors.ts'
import { type Machine, snapshotSource } from '../../core/machine/index.ts'
import type { CatchUpRoom, SnapshotMeta } from '../../core/raft/index.ts'
import { sizeOfQueue } from '../helpers/queue-sizes.ts'
import { codesOf } from '../helpers/temporary-errors.ts'
import type { SnapshotStore } from '../ports.ts'
import { type BacklogLimits, LogBacklog } from './log-backlog.ts'
import type { NodePorts, NodeState } from './node-state.ts'
import { type EntryWork, FILE_BYTE_US, RecoveryCost } from './recovery-cost.ts'
import { longestReplayUs, type ScheduledNode, SnapshotSchedule } from './snapshot-schedule.ts'

/** One step's worth of encoding: about half a millisecond for small records. */
const CHUNK_BYTES = 64 * 1024
/**
 * For a member that catches up by a snapshot, the leader keeps a log of up to `factor` times the size of the snapshot
 * and `snapshot.logBytes` together. That log may take the share `ofSpareMemory` of the memory that the data leaves free.
 */
const CATCH_UP = { factor: 4, ofSpareMemory: 1 / 4 }
/**
 * A snapshot that has made no progress for this long counts as stuck, and is not worth waiting for. The time is
 * generous, because the last step may sync and delete gigabytes.
 */
export const STUCK_MS = 30_000
/** The pause after a snapshot has failed, for example for lack of space. */
const RETRY_MS = 5000

export interface SnapshotDone {
  readonly meta: SnapshotMeta
  readonly revision: number
  readonly sizeBytes: number
  readonly durationMs: number
  /**
   * Entries up to this index should be dropped even if another member needs them, because they may involve a slice that
   * was retired or has failed. That member then gets the snapshot.
   */
  readonly dropThrough: number
  /** A member that lacks an entry up to this index catches up faster by the snapshot than by the log. */
  readonly keepAfter: number
}

/** A snapshot of another node that has become this node's state. */
export interface Installed {
  readonly meta: SnapshotMeta
  readonly machine: Machine
  readonly sizeBytes: number
  /** From its first bytes until it was complete on disk. */
  readonly durationMs: number
}

type WrittenSnapshot = Omit<SnapshotDone, 'keepAfter'>

type SnapshottingNode = ScheduledNode &
  Pick<NodeState, 'memory' | 'snapshotIndex' | 'snapshotMeta' | 'snapshotTaken' | 'fail' | 'pacing'>

interface SnapshotPorts extends Pick<NodePorts, 'clock' | 'changeLog' | 'recordCommit'> {
  readonly snapshots: Pick<SnapshotStore, 'create' | 'prune'>
  /** Time to read one byte from the storage, in µs. Default: that of a file. */
  readonly byteUs?: number | undefined
}

export class Snapshots {
  readonly schedule: SnapshotSchedule
  readonly backlog: LogBacklog
  readonly #ports: SnapshotPorts
  readonly #node: SnapshottingNode
  /** A snapshot fails if the old versions that it has to keep grow beyond this size. */
  readonly #maxOldVersionsBytes = sizeOfQueue('oldVersions')
  /** The snapshot that is being taken. */
  #running: Promise<SnapshotDone> | undefined
  /** While that snapshot reads the machine: its view, and the size of its old versions as of the last applied entry. */
  #reading: { readonly source: { readonly heldBytes: number }; oldVersionsBytes: number } | undefined
  /** When a snapshot last became due by size, began or made progress. Undefined if none has, or it has failed since. */
  #advancedAtMs: number | undefined
  /** When the pause after the last failure ends. Undefined if no snapshot has ever failed. */
  #retryAtMs: number | undefined
  /** Why the last snapshot has failed. Undefined after one has succeeded. */
  #lastError: Error | undefined
  #isStopping = false
  /**
   * True while the members' states differ, and this node's state may be the wrong one. The code that compares the states
   * owns this field. Under Raft, that is raft-driver/divergence.ts.
   */
  inDoubt = false
  /** True while a long log is replayed after a start. apply.ts owns this field. */
  awaitsReplay = false

  constructor(ports: SnapshotPorts, limits: BacklogLimits, node: SnapshottingNode) {
    this.#ports = ports
    this.#node = node
    this.backlog = new LogBacklog(new RecoveryCost(ports.byteUs ?? FILE_BYTE_US), limits, node)
    this.schedule = new SnapshotSchedule(ports.clock, this.backlog, node)
  }

  /** Adds an applied entry to the size and the replay time of the log. */
  count(index: number, work: EntryWork): void {
    const wasShort = !this.backlog.hasReachedThreshold
    this.backlog.count(index, work)
    if (this.#reading !== undefined) this.#reading.oldVersionsBytes = this.#reading.source.heldBytes
    // A snapshot has just become due by size. Count the time until it is considered stuck from now.
    if (wasShort && this.backlog.hasReachedThreshold) this.advanced()
  }

  /**
   * Notes that another node's snapshot covers the log up to `index`, so that the counting begins again from there. This
   * node may already have applied later entries.
   */
  installed(index: number): void {
    this.backlog.coverThrough(index, 0)
    this.schedule.snapshotInstalled(index)
    this.#resumeWrites()
  }

  // ------------------------------------------------------------------------------------- taking a snapshot

  /** Begins a snapshot if one is due and may begin. Called in every round of Raft's main loop. */
  maybeSnapshot(): void {
    if (this.schedule.pollDue() && this.mayBegin) this.#start().catch(() => undefined)
  }

  get isRunning(): boolean {
    return this.#running !== undefined
  }

  get mayBegin(): boolean {
    if (this.isRunning || this.#isStopping || this.awaitsReplay || this.#machineState !== 'fit') return false
    return this.#retryAtMs === undefined || this.#ports.clock.monotonicMs() >= this.#retryAtMs
  }

  /**
   * Whether the machine is fit to be saved, or why it is not.
   *
   * - `in-doubt`: see `inDoubt`.
   * - `behind`: the newest stored snapshot is ahead of the machine. That happens if a snapshot arrives from the leader,
   *   but the log has delivered the same entries first, so the node applies these instead. If one of them restores a
   *   backup, applying them takes time. It does not concern a snapshot that is already running.
   * - `restoring`: a restore has taken data out of the machine.
   */
  get #machineState(): 'fit' | 'in-doubt' | 'behind' | 'restoring' {
    const { machine, snapshotIndex } = this.#node
    if (this.inDoubt) return 'in-doubt'
    if (!this.isRunning && machine.appliedIndex < snapshotIndex) return 'behind'
    const isRestoring = machine.hashWithParts !== undefined
    return isRestoring ? 'restoring' : 'fit'
  }

  /** Takes a snapshot now. If one is being written already, waits for that one instead. */
  async take(): Promise<{ readonly index: number; readonly revision: number }> {
    const state = this.#machineState
    if (state === 'in-doubt')
      throw new ConcordError('NOT_READY', 'no snapshot: the voters have different states')
    if (state === 'behind') {
      const message =
        'no snapshot yet: this node has a newer snapshot, and is still loading it or applying a restore'
      throw new ConcordError('NOT_READY', message, { retryable: true })
    }
    const { machine } = this.#node
    // The node took a snapshot just before the restore (restore-steps.ts), and has applied nothing since. Report that.
    if (state === 'restoring') return { index: machine.appliedIndex, revision: machine.revision }
    const { meta, revision } = await (this.#running ?? this.#start())
    return { index: meta.index, revision }
  }

  /** Resolves when a snapshot covers all that is applied now. Rejects like `take`, and when the node stops. */
  async coverApplied(): Promise<void> {
    const { appliedIndex } = this.#node.machine
    await this.#running?.catch(() => undefined)
    if (this.#isStopping) throw new ConcordError('STOPPED', 'the node stopped before the snapshot was taken')
    if (Math.max(this.schedule.lastIndex, this.#node.snapshotIndex) < appliedIndex) await this.take()
  }

  /**
   * Takes a snapshot before an orderly stop, if `isDueAtClose` and the last snapshot has not failed. It calls `take` a
   * second time if much is still left to replay, because the first call may have joined a snapshot that began earlier.
   * Never rejects: if the snapshot fails, the log still has all the data.
   */
  async beforeClose(timeoutMs: number, take: () => Promise<unknown> = () => this.take()): Promise<void> {
    if (!this.schedule.isDueAtClose || timeoutMs <= 0) return
    const takeIfDue = async (): Promise<unknown> => {
      const isWanted = this.schedule.isDueAtClose && !this.#isStopping && this.#lastError === undefined
      return isWanted ? take() : undefined
    }
    const taken = takeIfDue()
      .then(takeIfDue)
      .catch(() => undefined)
    await waitAtMost(this.#ports.clock, timeoutMs, taken)
  }

  async stop(): Promise<void> {
    this.#isStopping = true
    await this.#running?.catch(() => undefined)
  }

  #start(): Promise<SnapshotDone> {
    this.advanced()
    this.backlog.cost.mark()
    this.schedule.snapshotBegan()
    this.#running = this.#write().then(
      (written) => this.#succeeded(written),
      (error: Error) => this.#failed(error),
    )
    return this.#running
  }

  #succeeded(written: WrittenSnapshot): SnapshotDone {
    const keptUs = longestReplayUs(this.backlog.cost.loadUs(this.#node.machine))
    const done = { ...written, keepAfter: this.backlog.coverThrough(written.meta.index, keptUs) }
    this.#running = undefined
    this.schedule.snapshotTaken(written.meta.index)
    this.#resumeWrites()
    this.#node.snapshotTaken(done)
    return done
  }

  #failed(error: Error): never {
    this.#running = undefined
    this.schedule.snapshotFailed()
    this.#lastError = error
    this.#advancedAtMs = undefined
    this.#retryAtMs = this.#ports.clock.monotonicMs() + RETRY_MS
    this.#node.pacing.release()
    if (!isTransient(error)) this.#node.fail(error)
    throw error
  }

  #throwIfStopping(): void {
    if (this.#isStopping) throw new ConcordError('STOPPED', 'the node stopped while the snapshot was taken')
  }

  async #write(): Promise<WrittenSnapshot> {
    const { clock, changeLog, recordCommit, snapshots: store } = this.#ports
    const startedMs = clock.monotonicMs()
    const machine = this.#node.machine
    const { revision } = machine
    const { dropThrough } = this.schedule
    const meta = this.#node.snapshotMeta(machine.appliedIndex)
    const source = snapshotSource(machine, this.#maxOldVersionsBytes)
    this.#reading = { source, oldVersionsBytes: 0 }
    // The change log is the history of changes that watches read. This ends its open block, not the change log itself.
    changeLog?.close()
    let sizeBytes = 0
    try {
      const writer = await store.create(meta)
      try {
        const timeSlice = new CatchUpSlice(clock, 0)
        for (let chunk = source.next(CHUNK_BYTES); chunk !== undefined; chunk = source.next(CHUNK_BYTES)) {
          this.#throwIfStopping()
          sizeBytes += chunk.length
          await writer.write(chunk)
          this.advanced()
          // Yield to the event loop. If the store only buffers the chunk, the `await` above does not do that.
          if (timeSlice.isOver) await timeSlice.next()
        }
        // A restart does not replay the entries that the snapshot covers, so it cannot record their changes again. The
        // change log must therefore have them on disk before the snapshot is committed.
        await changeLog?.flush()
        // Nor does a restart read these entries to find the index at which each term began. So store those indexes now.
        await recordCommit?.()
        this.#throwIfStopping()
        await writer.commit()
      } catch (error) {
        // The first error is the one to report; a store that has failed repeats it here.
        await writer.abort().catch(() => undefined)
        throw error
      }
    } finally {
      source.close()
      this.#reading = undefined
    }
    await store.prune()
    return { meta, revision, sizeBytes, dropThrough, durationMs: clock.monotonicMs() - startedMs }
  }

  // ------------------------------------------------------------------------------------- writes that outrun snapshots

  /** Notes that a snapshot has made progress. On PostgreSQL, another process may be the one that takes it. */
  advanced(): void {
    this.#advancedAtMs = this.#ports.clock.monotonicMs()
  }

  /** Lets the writes go on that have waited for the snapshot that has just been taken or installed. */
  #resumeWrites(): void {
    this.#lastError = undefined
    this.advanced()
    this.#node.pacing.release()
  }

  /** Whether slower writes would let snapshots catch up: the last one has not failed, and is not stuck. */
  get isAdvancing(): boolean {
    if (this.inDoubt || this.#advancedAtMs === undefined) return false
    return this.#ports.clock.monotonicMs() - this.#advancedAtMs < STUCK_MS
  }

  /**
   * Returns how far writes are ahead of the snapshots, from 0 to 1. At 1, either the log is at its limit and writes are
   * refused, or the old versions are at their limit and the running snapshot fails.
   *
   * @param spareBytes the memory that the data leaves free.
   * @param queuedBytes the size of commands that are not applied yet, but should be counted as if they were.
   */
  lag(spareBytes: number, queuedBytes = 0): number {
    const ofLog = this.backlog.shareOfLimit(spareBytes, queuedBytes)
    const ofOldVersions = (this.#reading?.oldVersionsBytes ?? 0) / this.#maxOldVersionsBytes
    return Math.min(1, Math.max(ofLog, ofOldVersions))
  }

  /** Returns the error for new writes if the log is over its limit, and otherwise undefined. `spareBytes`: see `lag`. */
  refusal(spareBytes: number): ConcordError | undefined {
    if (!this.backlog.isOverLimit(spareBytes)) return undefined
    const size = `the log since the last snapshot exceeds ${this.backlog.extendedLimitBytes(spareBytes)} bytes`
    return new ConcordError('OVERLOADED', `${size}, and ${this.#whyBehind}; writes resume after a snapshot`)
  }

  get #whyBehind(): string {
    if (this.inDoubt) return 'no snapshot is taken while the members have different states'
    if (this.#lastError !== undefined) return `the last attempt has failed: ${this.#lastError.message}`
    if (this.isAdvancing) return 'writes arrive faster than snapshots are taken'
    return `no snapshot has advanced for ${STUCK_MS / 1000} s`
  }

  /** Returns how much log a leader may keep for members that catch up by a snapshot of `sizeBytes`. */
  catchUpRoom(sizeBytes: number): CatchUpRoom {
    const status = this.#node.memory.measureStatus()
    const { spareBytes } = this.#node.memory
    const freeBytes = Math.min(spareBytes, status.heapQuotaBytes - status.heapUsedBytes)
    return {
      logBytes: CATCH_UP.factor * (sizeBytes + this.backlog.thresholdBytes),
      memoryBytes: freeBytes * CATCH_UP.ofSpareMemory,
    }
  }
}

/**
 * The errors of a snapshot after which the node goes on, because nothing is lost and a later snapshot will do. They
 * mean that there is no space, that the storage cannot be reached, that too many records have changed meanwhile
 * (`SNAPSHOT_TOO_OLD`), or that the node is stopping.
 *
 * `CANNOT_CONNECT` is left out because a storage that cannot be reached reports `NOT_READY`. `STORAGE_FAILED` is left
 * out because a node whose own files fail must stop.
 */
const TRANSIENT = codesOf(['nodeUnavailable', 'storageUnavailable'], {
  except: ['CANNOT_CONNECT', 'STORAGE_FAILED'],
  also: ['SNAPSHOT_TOO_OLD'],
})

export const isTransient = (error: Error): boolean => ConcordError.is(error) && TRANSIENT.has(error.code)
