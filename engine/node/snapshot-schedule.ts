/**
 * Decides when a snapshot of the machine (the replicated state in memory) is due. snapshots.ts then takes it.
 *
 * A snapshot is due in these cases:
 * - Replaying the log would take longer than loading a snapshot, as recovery-cost.ts estimates them. So the time of a
 *   restart depends on the amount of data, not on the number of past writes. `LEAST_REPLAY_US` and `TIME_SHARE` keep
 *   these snapshots from being too frequent.
 * - The log has grown by the option `snapshot.logBytes`, or by less if disk space is short. This bounds the memory and
 *   the disk space of the log. See log-backlog.ts.
 * - The data has shrunk a lot, or other code has asked for a snapshot with `cover`.
 * - The log has entries that only the present code of a plugin applies correctly. A slice is a plugin's part of the
 *   machine. If a slice was retired (taken out of use), its code may be gone at the next start. If a slice has failed
 *   on a command, its next release might accept that command. A snapshot removes such entries.
 */
import { memoryUse } from '../../core/machine/index.ts'
import type { Clock } from '../ports.ts'
import type { LogBacklog } from './log-backlog.ts'
import type { NodeState } from './node-state.ts'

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
/** A lack of disk space makes a snapshot due only after this much log. With less to drop, it would free no space. */
const WORTHWHILE_BYTES = 1024 * 1024
/** A snapshot is due when the data has shrunk by this factor, and by at least `SHRUNK_BYTES`. */
const SHRUNK_FACTOR = 4
const SHRUNK_BYTES = 16 * 1024 * 1024
/** The delay between the failure of a slice and its snapshot. It lets the voters compare their states first. */
const AFTER_FAILURE_MS = 5000
/** The least time between two snapshots that are due to failures of slices. Any client may cause such failures. */
const BETWEEN_FAILURES_MS = 60_000

export type ScheduledNode = Pick<NodeState, 'machine' | 'lacksSpace' | 'earlySnapshotBytes'>

export class SnapshotSchedule {
  readonly #clock: Clock
  readonly #backlog: LogBacklog
  readonly #node: ScheduledNode
  /**
   * The last snapshot that this node has taken or installed. Before the first, `atMs` is the node's start. On
   * PostgreSQL, a snapshot of another process counts too, once this node has applied the log up to it.
   */
  #last: { readonly index: number; readonly atMs: number }
  /** The snapshot that was begun last, and `#peakBytes` as it was before. */
  #begun = { index: 0, earlierPeakBytes: 0 }
  /** The largest size of the data that `pollDue` has seen since the last snapshot began. */
  #peakBytes = 0
  /** The last entry in which a slice has failed, and when a snapshot is due for it. */
  #sliceFailure: { readonly index: number; readonly dueMs: number } | undefined
  /** The highest index that was passed to `cover`. */
  #wantedIndex = 0

  constructor(clock: Clock, backlog: LogBacklog, node: ScheduledNode) {
    this.#clock = clock
    this.#backlog = backlog
    this.#node = node
    this.#last = { index: 0, atMs: clock.monotonicMs() }
  }

  get lastIndex(): number {
    return this.#last.index
  }

  /** The last entry that may involve a slice that was retired or has failed. */
  get dropThrough(): number {
    return Math.max(this.#node.machine.retiredIndex, this.#sliceFailure?.index ?? 0)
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
    const earliestMs = this.#clock.monotonicMs() + AFTER_FAILURE_MS
    const earlier = this.#sliceFailure
    if (earlier === undefined) {
      this.#sliceFailure = { index, dueMs: earliestMs }
      return
    }
    // If the earlier failure still waits for its snapshot to begin, that snapshot will cover this entry too, so keep its
    // time. A snapshot that has already begun does not contain this entry, so a new one is needed.
    const isScheduled = earlier.index > Math.max(this.#last.index, this.#begun.index)
    const nextMs = Math.max(earliestMs, earlier.dueMs + BETWEEN_FAILURES_MS)
    this.#sliceFailure = { index, dueMs: isScheduled ? earlier.dueMs : nextMs }
  }

  snapshotBegan(): void {
    this.#begun = { index: this.#node.machine.appliedIndex, earlierPeakBytes: this.#peakBytes }
    this.#peakBytes = memoryUse(this.#node.machine).bytes
  }

  snapshotFailed(): void {
    this.#peakBytes = Math.max(this.#peakBytes, this.#begun.earlierPeakBytes)
  }

  snapshotTaken(index: number): void {
    this.#last = { index: Math.max(this.#last.index, index), atMs: this.#clock.monotonicMs() }
  }

  snapshotInstalled(index: number): void {
    this.#last = { index, atMs: this.#clock.monotonicMs() }
    this.#peakBytes = 0
  }

  /** Returns whether a snapshot is due. Call it regularly, because it also samples the size of the data. */
  pollDue(): boolean {
    const { machine } = this.#node
    if (this.#isLogTooLong) return true
    if (Math.max(machine.retiredIndex, this.#wantedIndex) > this.#last.index) return true
    const dataBytes = memoryUse(machine).bytes
    this.#peakBytes = Math.max(this.#peakBytes, dataBytes)
    return hasShrunk(this.#peakBytes, dataBytes) || this.#isReplayTooLong || this.#isSliceFailureDue
  }

  /**
   * Whether a closing node should take a snapshot. It should if that takes less time than the replay at the next start,
   * within the limits `LEAST_REPLAY_US` and `LONGEST_CLOSING_MS`.
   */
  get isDueAtClose(): boolean {
    // On a full volume, the space that is left is needed to record that the node has stopped cleanly.
    if (this.#node.lacksSpace) return false
    const { replayUs } = this.#backlog.cost
    const writeMs = writeMsOf(this.#backlog.cost.loadUs(this.#node.machine))
    return replayUs >= Math.max(LEAST_REPLAY_US.closing, writeMs * 1000) && writeMs <= LONGEST_CLOSING_MS
  }

  /** A log below its threshold is too long as well, if disk space is short (H37 in docs/internals/hazards.md). */
  get #isLogTooLong(): boolean {
    if (this.#backlog.hasReachedThreshold) return true
    return this.#backlog.cost.logBytes >= Math.max(WORTHWHILE_BYTES, this.#node.earlySnapshotBytes)
  }

  get #isReplayTooLong(): boolean {
    const { replayUs } = this.#backlog.cost
    if (replayUs < LEAST_REPLAY_US.running) return false
    const loadUs = this.#backlog.cost.loadUs(this.#node.machine)
    const pauseMs = (writeMsOf(loadUs) * BESIDE_WRITES_FACTOR) / TIME_SHARE
    const hasPaused = this.#clock.monotonicMs() - this.#last.atMs >= pauseMs
    return replayUs >= longestReplayUs(loadUs) * (hasPaused ? 1 : OVERDUE_FACTOR)
  }

  get #isSliceFailureDue(): boolean {
    const failure = this.#sliceFailure
    return (
      failure !== undefined && failure.index > this.#last.index && this.#clock.monotonicMs() >= failure.dueMs
    )
  }
}

/**
 * Whether the data has become much smaller. Deletions add little to the log, so they may never make a snapshot due by
 * size. The old snapshot and the log, which contain the deleted data, could then stay on disk for ever.
 */
const hasShrunk = (peakBytes: number, dataBytes: number): boolean =>
  peakBytes >= Math.max(dataBytes * SHRUNK_FACTOR, dataBytes + SHRUNK_BYTES)

/** The longest replay that is acceptable, if loading a snapshot takes `loadUs`. */
export const longestReplayUs = (loadUs: number): number => Math.max(LEAST_REPLAY_US.running, loadUs)

const writeMsOf = (loadUs: number): number => (loadUs * WRITE_SHARE) / 1000
