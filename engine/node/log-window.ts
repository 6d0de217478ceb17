/**
 * Decides how many bytes of its callers' commands a node may have "in flight": handed to the log, but not yet applied.
 * Nothing can pass a command that is in the log. So if a node handed over an import of 15 MB at once on links of 10
 * Mbit/s, the renewal of every lock would wait for 12 seconds. With the "window", the rest of the import stays in the
 * node's queue (proposals.ts), where a renewal can pass it.
 *
 * The window follows the time that commands take. Some of that time does not depend on the amount, as with a distant
 * leader or a busy event loop, and a smaller window would only cost throughput. So the window aims at the time that the
 * least amount takes, plus a tolerated delay.
 */

/** How much longer a command may take because others are in flight before it. */
const DELAY_MS = 750
/** That delay is not granted beyond this time, which leaves a margin for a lock with the default TTL of 10 s. */
const MAX_AIM_MS = 2000
/**
 * A slow disk or a busy event loop works in rounds. A command that has just missed them takes up to this many times as
 * long as a small write, however little is in flight. So that time is always granted.
 */
const SMALL_WRITES = 3
const SMALL_BYTES = 16 * 1024
/** The window is at most this many times the amount that was measured last. */
const GROWTH = 8
/** The least window, with which a burst begins. */
export const LEAST_WINDOW_BYTES = 256 * 1024
/** The least window of a cluster's only voter, whose commands cross no link. */
export const LEAST_LOCAL_WINDOW_BYTES = 4 * 1024 * 1024

/** Commands that were handed to the log together. */
export interface Flight {
  readonly startedMs: number
  /** All that was in flight then, these commands included. */
  readonly bytes: number
  /** The least window would have let them through too. */
  readonly isLeast: boolean
  /** Nothing else was in flight. */
  readonly isAlone: boolean
}

export class LogWindow {
  readonly nowMs: () => number
  #measuredBytes = 0
  /** How long the last flight with `isLeast` has taken, or a later flight if that was quicker. */
  #leastMs = 0
  /** How long the last flight of at most `SMALL_BYTES` has taken, or a later flight if that was quicker. */
  #smallMs = 0

  constructor(nowMs: () => number) {
    this.nowMs = nowMs
  }

  /** The size of the window, if it is not to be below `leastBytes`. */
  bytes(leastBytes: number): number {
    return Math.max(leastBytes, this.#measuredBytes)
  }

  /** Called when the last command of a flight has been applied. */
  ended({ startedMs, bytes, isLeast, isAlone }: Flight): void {
    const tookMs = this.nowMs() - startedMs
    if (isLeast || tookMs < this.#leastMs) this.#leastMs = tookMs
    if (bytes <= SMALL_BYTES || tookMs < this.#smallMs) this.#smallMs = tookMs
    const unavoidableMs = SMALL_WRITES * this.#smallMs
    const aimMs = Math.max(unavoidableMs + DELAY_MS, Math.min(this.#leastMs + DELAY_MS, MAX_AIM_MS))
    const estimatedBytes = bytes * Math.min(GROWTH, aimMs / tookMs)
    // An estimate is too high if the commands before the flight had nearly arrived, so it counts only half.
    this.#measuredBytes = isAlone ? estimatedBytes : (estimatedBytes + this.#measuredBytes) / 2
  }
}
