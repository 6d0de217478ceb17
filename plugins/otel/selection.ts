/**
 * Selects which new traces are recorded: a share of them, up to a maximum per second. Recording a span takes the SDK
 * 30 to 50 us, several times as long as a put: a share that is suitable for a quiet hour must not slow down a busy
 * one.
 */
import type { Clock } from '../../engine/plugin.ts'

/** Interval between two checks whether more traces may be recorded, in milliseconds. */
const CHECK_MS = 10

export class TraceSelection {
  readonly #share: number
  readonly #maxPerSecond: number
  readonly #clock: Pick<Clock, 'monotonicMs' | 'after'>
  /** Number of traces to leave out before the next one. Drawn once, which takes less time than a draw for each call. */
  #skip: number
  /** Number of traces that may still be recorded now. */
  #budget: number
  #refilledMs: number
  /** Whether the maximum is reached. A timer ends it, because reading the clock for each call would slow down a put. */
  #isPaused = false

  constructor(
    { sampleRatio, tracesPerSecond }: { readonly sampleRatio: number; readonly tracesPerSecond: number },
    clock: Pick<Clock, 'monotonicMs' | 'after'>,
  ) {
    this.#share = sampleRatio
    this.#maxPerSecond = tracesPerSecond
    this.#clock = clock
    this.#skip = this.#nextSkip()
    this.#budget = tracesPerSecond
    this.#refilledMs = clock.monotonicMs()
  }

  /** Whether to record the next trace. */
  shouldRecord(): boolean {
    if (this.#isPaused) return false
    if (this.#skip > 0) {
      this.#skip--
      return false
    }
    this.#skip = this.#nextSkip()
    if (this.#budget < 1) this.#refill()
    if (this.#budget < 1) {
      this.#isPaused = true
      this.#clock.after(CHECK_MS, () => {
        this.#isPaused = false
      })
      return false
    }
    this.#budget--
    return true
  }

  /** Has the geometric distribution that separate draws with the same share would have. */
  #nextSkip(): number {
    if (this.#share === 0) return Infinity
    if (this.#share === 1) return 0
    return Math.floor(Math.log1p(-Math.random()) / Math.log1p(-this.#share))
  }

  #refill(): void {
    const nowMs = this.#clock.monotonicMs()
    const earned = ((nowMs - this.#refilledMs) / 1000) * this.#maxPerSecond
    if (earned < 1) return
    this.#budget = Math.min(this.#maxPerSecond, this.#budget + earned)
    this.#refilledMs = nowMs
  }
}
