/**
 * Converts between the two clocks of a mirror. Batches and the deadlines of keys are in "cluster time", the
 * milliseconds since the cluster was created. Timers use this process's monotonic clock. An "offset" is cluster time
 * minus monotonic time.
 *
 * Each batch yields an offset, which is too low by the time that the batch was on its way. So the highest offset is the
 * best, and a heartbeat with a much lower one is "late". That can have two causes, which look the same:
 *
 * - The mirror lags, for example behind a narrow link or a slow schema. The highest offset must then stay, because a
 *   lower one would hide the lag.
 * - Cluster time has gone back, as after a restart of the node, or the two clocks have drifted apart. The offset must
 *   then come down, or the mirror would be stale for ever.
 *
 * A "probe" tells them apart by asking for the cluster time. If the question left at 1000 and the answer is 5000, the
 * offset is at most 4000, however long the answer was on its way. A mirror whose batches arrive in time sends no probes.
 */
import type { Clock } from '../../../engine/plugin.ts'
import type { WatchBatch } from '../methods.ts'

/** A batch is late if it has been on its way for longer than this. For a heartbeat, a lower `heartbeatMs` is the limit. */
const LATE_MS = 1000
/** The pause between the end of a probe and the next one. */
const PROBE_PAUSE_MS = 2000

export class MirrorClock {
  readonly #clock: Clock
  readonly #lateMs: number
  readonly #askClusterTime: () => Promise<number>
  /** The offset by which keys expire. Each heartbeat replaces it, so keys expire late rather than early. */
  #expiryOffsetMs = -Infinity
  /** The offset by which the age of a batch is measured. Only a probe or `reset` lowers it. */
  #highestOffsetMs = -Infinity
  /** When `reset` was called. Undefined once a batch has arrived. */
  #resetAtMs: number | undefined
  /** False if even the first batch was late, until a probe has succeeded. All offsets may then be too low. */
  #isConfirmed = false
  /** The earliest time for the next probe. Infinity while one is in progress. */
  #nextProbeMs = -Infinity

  constructor(clock: Clock, heartbeatMs: number, askClusterTime: () => Promise<number>) {
    this.#clock = clock
    this.#lateMs = Math.min(heartbeatMs, LATE_MS)
    this.#askClusterTime = askClusterTime
    this.reset()
  }

  get expiryOffsetMs(): number {
    return this.#expiryOffsetMs
  }

  /** Returns the monotonic time at which a batch with this cluster time was made. */
  madeAtMs(clusterTime: number): number {
    return clusterTime - this.#highestOffsetMs
  }

  /** Lets the next batch replace the offsets. Call it before opening a watch whose cluster time may have gone back. */
  reset(): void {
    this.#resetAtMs = this.#clock.monotonicMs()
  }

  /** Updates the offsets from a batch that has just been read. */
  note({ clusterTime, leaderlessMs, disconnectedMs = 0 }: WatchBatch): void {
    // A batch that reports a lost connection only repeats an old time.
    if (disconnectedMs > 0) return
    const nowMs = this.#clock.monotonicMs()
    const offsetMs = clusterTime - nowMs
    if (this.#resetAtMs !== undefined) {
      this.#isConfirmed = nowMs - this.#resetAtMs <= LATE_MS
      this.#resetAtMs = undefined
      this.#expiryOffsetMs = offsetMs
      this.#highestOffsetMs = offsetMs
    }
    this.#highestOffsetMs = Math.max(this.#highestOffsetMs, offsetMs)
    // Only a heartbeat is sent with the current cluster time. Other batches have the time of their commit.
    const isHeartbeat = leaderlessMs !== undefined
    const isLate = isHeartbeat && this.#highestOffsetMs - offsetMs > this.#lateMs
    this.#expiryOffsetMs = isHeartbeat ? offsetMs : Math.max(this.#expiryOffsetMs, offsetMs)
    if ((isLate || !this.#isConfirmed) && nowMs >= this.#nextProbeMs) void this.#probe()
  }

  async #probe(): Promise<void> {
    const askedAtMs = this.#clock.monotonicMs()
    this.#nextProbeMs = Infinity
    // A failure needs no report, because the watch of the mirror meets the same trouble.
    const clusterTime = await this.#askClusterTime().catch(() => undefined)
    this.#nextProbeMs = this.#clock.monotonicMs() + PROBE_PAUSE_MS
    if (clusterTime === undefined) return
    const maxOffsetMs = clusterTime - askedAtMs
    this.#highestOffsetMs = this.#isConfirmed ? Math.min(this.#highestOffsetMs, maxOffsetMs) : maxOffsetMs
    this.#isConfirmed = true
  }
}
