/** Says when the next regular heartbeat of a process is due (processes.ts). */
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

  makeDue(): void {
    this.#intervalBeganMs = undefined
  }

  /** Shortens the current interval, and those that begin within `durationMs`. */
  hurryFor(durationMs: number): void {
    this.#hurryUntilMs = Math.max(this.#hurryUntilMs, this.#clock.monotonicMs() + durationMs + 1)
  }

  /** A new compaction is reported at once, because `compactHistory` waits until every live process reports it. */
  noteCompaction(revision: number): void {
    if (revision > this.#compactedRevision) this.makeDue()
    this.#compactedRevision = revision
  }
}
