/**
 * Decides when to take a snapshot of the machine (the replicated state in memory), and writes it. Without snapshots,
 * the log would grow for ever, and every restart would have to replay (apply again) all of it.
 *
 * A snapshot is written in small steps from a consistent view of the machine, while writes continue. If a write changes
 * a record that the snapshot has not reached yet, the record's "old version" is kept in memory. The log is compacted
 * only up to a snapshot that is durable (H41 in docs/internals/hazards.md).
 *
 * A snapshot is due in these cases:
 * - Replaying the log would take longer than loading a snapshot, as recovery-cost.ts estimates them. So the time of a
 *   restart depends on the amount of data, not on the number of past writes. `LEAST_REPLAY_US` and `TIME_SHARE` keep
 *   these snapshots from being too frequent.
 * - The log has grown by the option `snapshot.logBytes`, or by less if disk space is short. This bounds the memory and
 *   the disk space of the log. In a large store, log-growth.ts first allows the log an extension.
 * - The data has shrunk a lot, or other code has asked for a snapshot with `cover`.
 * - The log has entries that only the present code of a plugin applies correctly. A slice is a plugin's part of the
 *   machine. If a slice was retired (taken out of use), its code may be gone at the next start. If a slice has failed
 *   on a command, its next release might accept that command. A snapshot removes such entries.
 *
 * The node calls `count` for each entry that it applies, and Raft's main loop calls `maybeSnapshot`. If writes outrun
 * the snapshots, pacing.ts uses `lag` to slow them down, and proposals.ts finally refuses them with `refusal`.
 */
import { codesOf } from '../helpers/temporary-errors.ts'
import { waitAtMost } from '../../core/base/time.ts'
import { ConcordError } from '../../core/errors.ts'
import { type Machine, memoryUse, snapshotSource } from '../../core/machine/index.ts'
import type { Clock, SnapshotStore } from '../ports.ts'
import type { CatchUpRoom, SnapshotMeta } from '../../core/raft/index.ts'
import { mayLogGrow } from './log-growth.ts'
import type { NodeLimits, NodePorts, NodeState } from './node-state.ts'
import { type EntryWork, FILE_BYTE_US, RecoveryCost } from './recovery-cost.ts'
import { CatchUpSlice } from '../../core/base/catch-up.ts'

/** One step's worth of encoding: about half a millisecond for small records. */
const CHUNK_BYTES = 64 * 1024
/** A replay that is shorter than this is not worth the fsyncs of a snapshot. A closing node has a lower limit. */
const LEAST_REPLAY_US = { running: 200_000, closing: 25_000 }
/** Writing a snapshot takes about this share of the time to load it. */
const WRITE_SHARE = 0.5
/**
 * Snapshots that only shorten the replay may take this share of the node's time, so that they do not slow down a flood
 * of writes. For example, a snapshot that costs 100 ms is not taken within 10 s of the previous one. The limit is
 * ignored once the replay is `OVERDUE_FACTOR` times as long as it should be.
 */
const TIME_SHARE = 0.01
const OVERDUE_FACTOR = 8
/**
 * While writes go on, a snapshot costs this many times its estimate, because it also keeps old versions and causes
 * garbage collections.
 */
const BESIDE_WRITES_FACTOR = 4
/**
 * A closing node takes no snapshot that is estimated to take longer than this. Calls are waiting for the node that
 * replaces it, and its process may soon be killed.
 */
const LONGEST_CLOSING_MS = 1000
/**
 * New writes are refused once the log since the last snapshot exceeds a multiple of `snapshot.logBytes`, because a
 * restart loads that log into memory. The multiple lies between these two numbers, and is higher if the process has
 * more memory to spare. pacing.ts slows writes down before they reach the limit.
 */
const FAR_BEHIND = { least: 2, most: 8 }
/**
 * For a member that catches up by a snapshot, the leader keeps a log of up to `factor` times the size of the snapshot
 * and `snapshot.logBytes` together. That log may take the share `ofSpareMemory` of the memory that the data leaves free.
 */
const CATCH_UP = { factor: 4, ofSpareMemory: 1 / 4 }
/** The log is extended in steps of this share of `snapshot.logBytes`, so that few entries pay for the decision. */
const EXTENSION_STEP_SHARE = 1 / 16
/** A snapshot fails if the old versions that it has to keep grow beyond this size. */
const OLD_VERSIONS_BYTES = 256 * 1024 * 1024
/**
 * A snapshot that has made no progress for this long counts as stuck, and is not worth waiting for. The time is
 * generous, because the last step may sync and delete gigabytes.
 */
export const STUCK_MS = 30_000
/** A lack of disk space makes a snapshot due only after this much log. With less to drop, it would free no space. */
const WORTHWHILE_BYTES = 1024 * 1024
/** A snapshot is due when the data has shrunk by this factor, and by at least `SHRUNK_BYTES`. */
const SHRUNK_FACTOR = 4
const SHRUNK_BYTES = 16 * 1024 * 1024
/** The pause after a snapshot has failed, for example for lack of space. */
const RETRY_MS = 5000
/** The delay between the failure of a slice and its snapshot. It lets the voters compare their states first. */
const AFTER_FAILURE_MS = 5000
/** The least time between two snapshots that are due to failures of slices. Any client may cause such failures. */
const BETWEEN_FAILURES_MS = 60_000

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

type SnapshottingNode = Pick<
  NodeState,
  | 'machine'
  | 'memory'
  | 'lacksSpace'
  | 'earlySnapshotBytes'
  | 'snapshotIndex'
  | 'snapshotMeta'
  | 'snapshotTaken'
  | 'fail'
  | 'pacing'
>

type SnapshotLimits = Pick<NodeLimits, 'snapshotLogBytes' | 'mayExtendLog'>

interface SnapshotPorts extends Pick<NodePorts, 'clock' | 'changeLog' | 'recordCommit'> {
  readonly snapshots: Pick<SnapshotStore, 'create' | 'prune'>
  /** Time to read one byte from the storage, in µs. Default: that of a file. */
  readonly byteUs?: number | undefined
}

export class Snapshots {
  readonly #store: SnapshotPorts['snapshots']
  readonly #clock: Clock
  readonly #changeLog: NodePorts['changeLog']
  readonly #recordCommit: NodePorts['recordCommit']
  readonly #node: SnapshottingNode
  /** The option `snapshot.logBytes`. */
  readonly #thresholdBytes: number
  readonly #mayExtend: boolean
  /**
   * How far the log may exceed `#thresholdBytes` before a snapshot is due. The limit of the log rises by as much. Only a
   * snapshot takes the extension back, so that writes are not suddenly refused if a quota falls.
   */
  #extensionBytes = 0
  readonly #cost: RecoveryCost
  /** When the last snapshot was complete, or the node started. */
  #lastAtMs: number
  /** The largest size of the data since the last snapshot began. See `#hasShrunk`. */
  #peakBytes = 0
  /** After a failure, `mayBegin` is false until this time. */
  #notBeforeMs = -Infinity
  /** The snapshot that is being written. There is at most one at a time. */
  #running: Promise<SnapshotDone> | undefined
  /** The view of the machine that the running snapshot reads. Undefined if no snapshot is reading. */
  #source: { readonly heldBytes: number } | undefined
  /** The size of the old versions in `#source`, as of the last applied entry. It is 0 while there is no `#source`. */
  #heldBytes = 0
  /**
   * When the log last reached `#thresholdBytes`, or a snapshot began or made progress. A failure sets it to -Infinity.
   */
  #advancedMs = -Infinity
  /** Why the last snapshot has failed; undefined after one has succeeded. */
  #lastError: Error | undefined
  #stopping = false
  /**
   * The index of the last snapshot that this node has taken or installed since it started. On PostgreSQL, a snapshot of
   * another process counts too, once this node has applied the log up to it.
   */
  #lastIndex = 0
  /** Index of the snapshot that was begun last. */
  #begunIndex = 0
  /** The last entry in which a slice has failed, and when a snapshot is due for it. */
  #failure = { index: 0, dueMs: -Infinity }
  /** The highest index that was passed to `cover`. */
  #wantedIndex = 0
  /** Set while the members' states differ, and this node's state may be the wrong one. No snapshot begins meanwhile. */
  inDoubt = false
  /** Set while a long log is replayed after a start. A snapshot that becomes due meanwhile begins afterwards. */
  awaitsReplay = false

  constructor(ports: SnapshotPorts, limits: SnapshotLimits, node: SnapshottingNode) {
    this.#store = ports.snapshots
    this.#clock = ports.clock
    this.#changeLog = ports.changeLog
    this.#recordCommit = ports.recordCommit
    this.#node = node
    this.#thresholdBytes = limits.snapshotLogBytes
    this.#mayExtend = limits.mayExtendLog ?? false
    this.#cost = new RecoveryCost(ports.byteUs ?? FILE_BYTE_US)
    this.#lastAtMs = ports.clock.monotonicMs()
  }

  /** Adds an applied entry to the size and the replay time of the log. */
  count(index: number, work: EntryWork): void {
    const wasShort = this.#sinceLast < this.#thresholdBytes
    this.#cost.count(index, work)
    if (this.#source !== undefined) this.#heldBytes = this.#source.heldBytes
    if (!wasShort) return
    this.#extendLog()
    // A snapshot has just become due by size. Count the time until it is considered stuck from now.
    if (this.#sinceLast >= this.#thresholdBytes) this.advanced()
  }

  /** Puts off a snapshot that is due by the size of the log, if the log may grow further. */
  #extendLog(): void {
    const excessBytes = this.#sinceLast - this.#thresholdBytes
    if (!this.#mayExtend || excessBytes < 0 || !mayLogGrow(this.#cost, this.#node)) return
    this.#extensionBytes += excessBytes + this.#thresholdBytes * EXTENSION_STEP_SHARE
  }

  /** Starts to count the log anew after the entry `index`. See `RecoveryCost.coverThrough`. */
  #coverThrough(index: number, keptUs: number): number {
    const keepAfter = this.#cost.coverThrough(index, keptUs)
    this.#extensionBytes = 0
    // The entries that arrived while the snapshot was written may already exceed `#thresholdBytes`.
    this.#extendLog()
    return keepAfter
  }

  /** Notes that a snapshot has made progress. On PostgreSQL, another process may be the one that takes it. */
  advanced(): void {
    this.#advancedMs = this.#clock.monotonicMs()
  }

  /** Whether slower writes would let snapshots catch up: the last one has not failed, and is not stuck. */
  get isAdvancing(): boolean {
    return !this.inDoubt && this.#clock.monotonicMs() - this.#advancedMs < STUCK_MS
  }

  /** Size of the applied log after the last snapshot, less its extension. */
  get #sinceLast(): number {
    return this.#cost.logBytes - this.#extensionBytes
  }

  /**
   * Notes that another node's snapshot covers the log up to `index`, so that the counting begins again from there. This
   * node may already have applied later entries.
   */
  installed(index: number): void {
    this.#coverThrough(index, 0)
    this.#lastAtMs = this.#clock.monotonicMs()
    this.#peakBytes = 0
    this.#lastIndex = index
    this.#lastError = undefined
    this.advanced()
    this.#node.pacing.release()
  }

  /**
   * Makes a snapshot due, unless the last one covers the applied entry `index`. There are two reasons to call this:
   *
   * - The entry cannot be read from the log, so a member that needs it must get a snapshot instead.
   * - The entry comes from `compactHistory`, with which a user erases the old values of keys. Those values are still in
   *   earlier entries of the log, and only a snapshot allows the node to delete these entries.
   */
  cover(index: number): void {
    this.#wantedIndex = Math.max(this.#wantedIndex, index)
  }

  /** Schedules a snapshot because a slice has failed in the entry `index`. */
  sliceFailed(index: number): void {
    const { dueMs } = this.#failure
    const nextMs = Math.max(this.#clock.monotonicMs() + AFTER_FAILURE_MS, dueMs + BETWEEN_FAILURES_MS)
    // If an earlier failure still waits for its snapshot to begin, that snapshot will cover this entry too, so keep its
    // time. A snapshot that has already begun does not contain this entry, so a new one is needed.
    const isScheduled = this.#failure.index > Math.max(this.#lastIndex, this.#begunIndex)
    this.#failure = { index, dueMs: isScheduled ? dueMs : nextMs }
  }

  /**
   * Returns how far writes are ahead of the snapshots, from 0 to 1. At 1, either the log is at its limit and writes are
   * refused, or the old versions are at their limit and the running snapshot fails.
   *
   * @param spareBytes the memory that the data leaves free.
   * @param queuedBytes the size of commands that are not applied yet, but should be counted as if they were.
   */
  lag(spareBytes: number, queuedBytes = 0): number {
    const bytes = this.#sinceLast + queuedBytes
    const ofLog = bytes < this.#thresholdBytes ? 0 : bytes / this.#limitBytes(spareBytes)
    return Math.min(1, Math.max(ofLog, this.#heldBytes / OLD_VERSIONS_BYTES))
  }

  /**
   * Returns the error for new writes if the log is over its limit, and otherwise undefined. `spareBytes`: see `lag`.
   */
  refusal(spareBytes: number): ConcordError | undefined {
    if (!this.isOverLimit(spareBytes)) return undefined
    const mostBytes = Math.floor(this.#limitBytes(spareBytes) + this.#extensionBytes)
    const size = `the log since the last snapshot exceeds ${mostBytes} bytes`
    return new ConcordError('OVERLOADED', `${size}, and ${this.#whyBehind}; writes resume after a snapshot`)
  }

  isOverLimit(spareBytes: number): boolean {
    return this.#sinceLast > this.#limitBytes(spareBytes)
  }

  get #whyBehind(): string {
    if (this.inDoubt) return 'no snapshot is taken while the members have different states'
    if (this.#lastError !== undefined) return `the last attempt has failed: ${this.#lastError.message}`
    if (this.isAdvancing) return 'writes arrive faster than snapshots are taken'
    return `no snapshot has advanced for ${STUCK_MS / 1000} s`
  }

  /** The value of `#sinceLast` above which writes are refused. See `FAR_BEHIND`. */
  #limitBytes(spareBytes: number): number {
    // The log may use only half of the spare memory, because the memory of dropped entries is freed late.
    const mostBytes = Math.min(this.#thresholdBytes * FAR_BEHIND.most, spareBytes / 2)
    return Math.max(this.#thresholdBytes * FAR_BEHIND.least, mostBytes)
  }

  /** Returns how much log a leader may keep for members that catch up by a snapshot of `sizeBytes`. */
  catchUpRoom(sizeBytes: number): CatchUpRoom {
    const status = this.#node.memory.measureStatus()
    const { spareBytes } = this.#node.memory
    const freeBytes = Math.min(spareBytes, status.heapQuotaBytes - status.heapUsedBytes)
    return {
      logBytes: CATCH_UP.factor * (sizeBytes + this.#thresholdBytes),
      memoryBytes: freeBytes * CATCH_UP.ofSpareMemory,
    }
  }

  /** Begins a snapshot if one is due and may begin. Called in every round of Raft's main loop. */
  maybeSnapshot(): void {
    if (this.isDue && this.mayBegin) this.#start().catch(() => undefined)
  }

  get isRunning(): boolean {
    return this.#running !== undefined
  }

  get mayBegin(): boolean {
    if (this.#running !== undefined || this.#stopping || this.inDoubt || this.#isBehind) return false
    // `hashWithParts` is set while a restore has taken data out of the machine, which must not be saved in that state.
    if (this.awaitsReplay || this.#node.machine.hashWithParts !== undefined) return false
    return this.#clock.monotonicMs() >= this.#notBeforeMs
  }

  get isDue(): boolean {
    if (this.#isLogTooLong || this.#node.machine.retiredIndex > this.#lastIndex) return true
    if (this.#wantedIndex > this.#lastIndex || this.#hasShrunk() || this.#isReplayTooLong()) return true
    return this.#failure.index > this.#lastIndex && this.#clock.monotonicMs() >= this.#failure.dueMs
  }

  #isReplayTooLong(): boolean {
    const { replayUs } = this.#cost
    if (replayUs < LEAST_REPLAY_US.running) return false
    const loadUs = this.#cost.loadUs(this.#node.machine)
    const pauseMs = (writeMsOf(loadUs) * BESIDE_WRITES_FACTOR) / TIME_SHARE
    const hasPaused = this.#clock.monotonicMs() - this.#lastAtMs >= pauseMs
    return replayUs >= longestReplayUs(loadUs) * (hasPaused ? 1 : OVERDUE_FACTOR)
  }

  /**
   * Whether a closing node should take a snapshot. It should if that takes less time than the replay at the next start,
   * within the limits `LEAST_REPLAY_US` and `LONGEST_CLOSING_MS`.
   */
  get isDueAtClose(): boolean {
    // On a full volume, the space that is left is needed to record that the node has stopped cleanly.
    if (this.#node.lacksSpace) return false
    const { replayUs } = this.#cost
    const writeMs = writeMsOf(this.#cost.loadUs(this.#node.machine))
    return replayUs >= Math.max(LEAST_REPLAY_US.closing, writeMs * 1000) && writeMs <= LONGEST_CLOSING_MS
  }

  /**
   * Takes a snapshot before an orderly stop, if `isDueAtClose` and the last snapshot has not failed. It calls `take` a
   * second time if much is still left to replay, because the first call may have joined a snapshot that began earlier.
   * Never rejects: if the snapshot fails, the log still has all the data.
   */
  async beforeClose(timeoutMs: number, take: () => Promise<unknown> = () => this.take()): Promise<void> {
    const takeIfDue = async (): Promise<unknown> =>
      this.isDueAtClose && !this.#stopping && this.#lastError === undefined && take()
    if (!this.isDueAtClose || timeoutMs <= 0) return
    const taken = takeIfDue()
      .then(takeIfDue)
      .catch(() => undefined)
    await waitAtMost(this.#clock, timeoutMs, taken)
  }

  /**
   * Whether the data has become much smaller. Deletions add little to the log, so they may never make a snapshot due by
   * size. The old snapshot and the log, which contain the deleted data, could then stay on disk for ever.
   */
  #hasShrunk(): boolean {
    const { bytes } = memoryUse(this.#node.machine)
    this.#peakBytes = Math.max(this.#peakBytes, bytes)
    return this.#peakBytes >= Math.max(bytes * SHRUNK_FACTOR, bytes + SHRUNK_BYTES)
  }

  /** Whether a snapshot is due by the size of the log. A smaller log is enough if disk space is short (H37). */
  get #isLogTooLong(): boolean {
    if (this.#sinceLast >= this.#thresholdBytes) return true
    return this.#cost.logBytes >= Math.max(WORTHWHILE_BYTES, this.#node.earlySnapshotBytes)
  }

  /**
   * Whether the newest stored snapshot is ahead of this node's machine. That happens if a snapshot arrives from the
   * leader, but the log has delivered the same entries first, so the node applies these instead. If one of them
   * restores a backup, applying them takes time.
   */
  get #isBehind(): boolean {
    return this.#node.machine.appliedIndex < this.#node.snapshotIndex
  }

  /** Takes a snapshot now. If one is being written already, waits for that one instead. */
  async take(): Promise<{ readonly index: number; readonly revision: number }> {
    if (this.inDoubt) throw new ConcordError('NOT_READY', 'no snapshot: the voters have different states')
    if (this.#running === undefined && this.#isBehind) {
      const message =
        'no snapshot yet: this node has a newer snapshot, and is still loading it or applying a restore'
      throw new ConcordError('NOT_READY', message, { retryable: true })
    }
    const { machine } = this.#node
    // A restore is running, and has taken data out of the machine. The node took a snapshot just before the restore
    // (restore-steps.ts), and has applied nothing since. So report that snapshot.
    if (machine.hashWithParts !== undefined)
      return { index: machine.appliedIndex, revision: machine.revision }
    const { meta, revision } = await (this.#running ?? this.#start())
    return { index: meta.index, revision }
  }

  /** Resolves when a snapshot covers all that is applied now. Rejects like `take`, and when the node stops. */
  async coverApplied(): Promise<void> {
    const { appliedIndex } = this.#node.machine
    await this.#running?.catch(() => undefined)
    if (this.#stopping) throw new ConcordError('STOPPED', 'the node stopped before the snapshot was taken')
    if (Math.max(this.#lastIndex, this.#node.snapshotIndex) < appliedIndex) await this.take()
  }

  async stop(): Promise<void> {
    this.#stopping = true
    await this.#running?.catch(() => undefined)
  }

  #start(): Promise<SnapshotDone> {
    this.advanced()
    this.#cost.mark()
    const peakBytes = this.#peakBytes
    this.#begunIndex = this.#node.machine.appliedIndex
    this.#peakBytes = memoryUse(this.#node.machine).bytes
    this.#running = this.#write().then(
      (written) => {
        const keptUs = longestReplayUs(this.#cost.loadUs(this.#node.machine))
        const done = { ...written, keepAfter: this.#coverThrough(written.meta.index, keptUs) }
        this.#running = undefined
        this.#lastAtMs = this.#clock.monotonicMs()
        this.#lastIndex = Math.max(this.#lastIndex, done.meta.index)
        this.#lastError = undefined
        this.advanced()
        this.#node.pacing.release()
        this.#node.snapshotTaken(done)
        return done
      },
      (error: Error) => {
        this.#running = undefined
        this.#notBeforeMs = this.#clock.monotonicMs() + RETRY_MS
        this.#peakBytes = Math.max(this.#peakBytes, peakBytes)
        this.#lastError = error
        this.#advancedMs = -Infinity
        this.#node.pacing.release()
        if (!isTransient(error)) this.#node.fail(error)
        throw error
      },
    )
    return this.#running
  }

  #throwIfStopping(): void {
    if (this.#stopping) throw new ConcordError('STOPPED', 'the node stopped while the snapshot was taken')
  }

  async #write(): Promise<Omit<SnapshotDone, 'keepAfter'>> {
    const startedMs = this.#clock.monotonicMs()
    const machine = this.#node.machine
    const { revision } = machine
    const dropThrough = Math.max(machine.retiredIndex, this.#failure.index)
    const meta = this.#node.snapshotMeta(machine.appliedIndex)
    const source = (this.#source = snapshotSource(machine, OLD_VERSIONS_BYTES))
    // The change log is the history of changes that watches read. This ends its open block, not the change log itself.
    this.#changeLog?.close()
    let sizeBytes = 0
    try {
      const writer = await this.#store.create(meta)
      try {
        const timeSlice = new CatchUpSlice(this.#clock, 0)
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
        await this.#changeLog?.flush()
        // Nor does a restart read these entries to find the index at which each term began. So store those indexes now.
        await this.#recordCommit?.()
        this.#throwIfStopping()
        await writer.commit()
      } catch (error) {
        // The first error is the one to report; a store that has failed repeats it here.
        await writer.abort().catch(() => undefined)
        throw error
      }
    } finally {
      source.close()
      this.#source = undefined
      this.#heldBytes = 0
    }
    await this.#store.prune()
    return { meta, revision, sizeBytes, dropThrough, durationMs: this.#clock.monotonicMs() - startedMs }
  }
}

/** The longest replay that is acceptable, if loading a snapshot takes `loadUs`. */
const longestReplayUs = (loadUs: number): number => Math.max(LEAST_REPLAY_US.running, loadUs)

const writeMsOf = (loadUs: number): number => (loadUs * WRITE_SHARE) / 1000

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
