import type { Clock } from '../../core/base/time.ts'

const MINUTE_MS = 60_000

/**
 * Keeps a problem that repeats from filling the log: counts how often it occurs, and says when a line is due.
 *
 * ```ts
 * const lost = new LogThrottle(ctx.clock)
 * // at each occurrence:
 * const count = lost.add()
 * if (count > 0) ctx.log.warn({ count }, 'messages are lost')
 * ```
 */
export class LogThrottle {
  readonly #clock: Pick<Clock, 'monotonicMs'>
  readonly #linesPerMinute: number
  #minuteStartMs = -Infinity
  #lines = 0
  #unlogged = 0

  /** @param linesPerMinute How many lines may be written within 60 seconds of the first of them; 1 by default. */
  constructor(clock: Pick<Clock, 'monotonicMs'>, linesPerMinute = 1) {
    this.#clock = clock
    this.#linesPerMinute = linesPerMinute
  }

  /**
   * Counts `count` more occurrences (default 1). Returns how many there have been since the last line when another one may be
   * written now: write it. Returns 0 when none may be written yet, or nothing has occurred.
   */
  add(count = 1): number {
    this.#unlogged += count
    if (this.#unlogged === 0) return 0
    const nowMs = this.#clock.monotonicMs()
    if (nowMs - this.#minuteStartMs >= MINUTE_MS) {
      this.#minuteStartMs = nowMs
      this.#lines = 0
    }
    if (this.#lines >= this.#linesPerMinute) return 0
    this.#lines++
    return this.#takeUnlogged()
  }

  /** The problem is over: the next line may be written immediately. Returns how many occurrences have not been logged. */
  reset(): number {
    this.#minuteStartMs = -Infinity
    return this.#takeUnlogged()
  }

  #takeUnlogged(): number {
    const count = this.#unlogged
    this.#unlogged = 0
    return count
  }
}
