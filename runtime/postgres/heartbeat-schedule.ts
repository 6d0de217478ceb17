/**
 * Says when the next heartbeat of a process is due, and whether it follows an outage (processes.ts).
 *
 * For example, an interval begins at 0 s, so a heartbeat is due at 5 s. After `hurryFor(2000)` at 0.5 s, heartbeats
 * are due at 1, 2 and 3 s, and then at 8 s.
 */
import type { Clock } from '../../engine/ports.ts'
import { HEARTBEAT_MS } from './process-sql.ts'

/**
 * The short interval of heartbeats. It is used for a while after events such as joining, an announcement or a failed
 * heartbeat.
 */
export const SOON_MS = 1000

export class HeartbeatSchedule {
  readonly #clock: Clock
  /** When the current interval began. Undefined if a heartbeat is due at once. */
  #intervalBeganMs: number | undefined
  /** An interval that begins before this time is a short one. */
  #hurryUntilMs: number
  #compactedRevision = 0
  /** Set while this process tries in vain to reach the database. */
  #disconnectedAtMs: number | undefined
  /** The database is back after an outage, and no heartbeat has told it so yet. */
  #hasUnreportedOutage = false

  constructor(clock: Clock) {
    this.#clock = clock
    this.#hurryUntilMs = clock.monotonicMs()
  }

  get isDue(): boolean {
    if (this.#intervalBeganMs === undefined) return true
    const intervalMs = this.#intervalBeganMs < this.#hurryUntilMs ? SOON_MS : HEARTBEAT_MS
    return this.#clock.monotonicMs() >= this.#intervalBeganMs + intervalMs
  }

  beginInterval(): void {
    this.#intervalBeganMs = this.#clock.monotonicMs()
  }

  /** Shortens the current interval, and those that begin within `durationMs`. */
  hurryFor(durationMs: number): void {
    this.#hurryUntilMs = Math.max(this.#hurryUntilMs, this.#clock.monotonicMs() + durationMs + 1)
  }

  /** A new compaction is reported at once, because `compactHistory` waits until every live process reports it. */
  noteCompaction(revision: number): void {
    if (revision > this.#compactedRevision) this.#intervalBeganMs = undefined
    this.#compactedRevision = revision
  }

  disconnected(): void {
    this.#disconnectedAtMs = this.#clock.monotonicMs()
  }

  /** Makes a heartbeat due at once after an outage or a failover, because the server may have lost the last one. */
  reconnected(): void {
    this.#hasUnreportedOutage = this.isAfterOutage
    this.#disconnectedAtMs = undefined
    this.#intervalBeganMs = undefined
  }

  /**
   * Whether the database was out of reach for longer than the interval of heartbeats. The other processes may then have
   * missed their heartbeats, too, so the next heartbeat gives them more time before they are removed. Only failed
   * attempts count. A mere gap in this process's heartbeats may mean that the process itself was frozen.
   */
  get isAfterOutage(): boolean {
    if (this.#hasUnreportedOutage) return true
    if (this.#disconnectedAtMs === undefined) return false
    return this.#clock.monotonicMs() - this.#disconnectedAtMs > HEARTBEAT_MS
  }

  outageReported(): void {
    this.#hasUnreportedOutage = false
  }
}
