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
/**
 * A further delay, as a multiple of the time of a small write. A slow disk or a busy event loop works in rounds, and a
 * command that has just missed them takes up to three times as long, however little is in flight.
 */
const DELAY_IN_SMALL_WRITES = 2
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
}

export class LogWindow {
  readonly #nowMs: () => number
  #measuredBytes = 0
  /** How long the last flight with `isLeast` has taken, or a later flight if that was quicker. */
  #leastMs = 0
  /** How long the last flight of at most `SMALL_BYTES` has taken. */
  #smallMs = 0

  constructor(nowMs: () => number) {
    this.#nowMs = nowMs
  }

  /** The size of the window, if it is not to be below `leastBytes`. */
  bytes(leastBytes: number): number {
    return Math.max(leastBytes, this.#measuredBytes)
  }

  started(bytes: number, isLeast: boolean): Flight {
    return { startedMs: this.#nowMs(), bytes, isLeast }
  }

  /** Called when the last command of a flight has been applied. */
  ended({ startedMs, bytes, isLeast }: Flight): void {
    const tookMs = this.#nowMs() - startedMs
    if (bytes <= SMALL_BYTES) this.#smallMs = tookMs
    if (isLeast || tookMs < this.#leastMs) this.#leastMs = tookMs
    const aimMs = this.#leastMs + DELAY_MS + DELAY_IN_SMALL_WRITES * Math.min(this.#smallMs, this.#leastMs)
    this.#measuredBytes = bytes * Math.min(GROWTH, aimMs / tookMs)
  }
}
