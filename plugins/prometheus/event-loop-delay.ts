/**
 * Measures the delay of the event loop without wake-ups of its own: by how late a timer fires that shares the beat of a resting
 * node. Such a sample misses the part of a stall before the timer was due, so the longest delay also takes in the stalls that
 * the node reports.
 *
 * Two windows last two minutes each and start a minute apart, and the older one is reported: every scraper sees each long
 * delay at least once, however many scrapers there are, and old delays disappear.
 */
import { createHistogram, type RecordableHistogram } from 'node:perf_hooks'
import { untilBeat } from '../../core/base/time.ts'
import type { Clock, Timer } from '../../engine/plugin.ts'

/** Time after which the older window is replaced. */
export const ROTATE_MS = 60_000

/** A resting node ticks this often. */
const SAMPLE_MS = 200

interface Window {
  /** In microseconds. */
  readonly samples: RecordableHistogram
  longestMs: number
}

const newWindow = (): Window => ({ samples: createHistogram(), longestMs: 0 })

export class EventLoopDelay {
  readonly #clock: Clock
  #older = newWindow()
  #newer = newWindow()
  #timer: Timer | undefined

  constructor(clock: Clock) {
    this.#clock = clock
    this.#sampleNext()
  }

  /** The event loop was blocked for this long. */
  noteDelay(delayMs: number): void {
    for (const window of [this.#older, this.#newer]) window.longestMs = Math.max(window.longestMs, delayMs)
  }

  rotate(): void {
    this.#older = this.#newer
    this.#newer = newWindow()
  }

  stop(): void {
    this.#clock.cancel(this.#timer)
  }

  /** In seconds; 0 before the first measurement. */
  get quantiles(): readonly (readonly [quantile: number, seconds: number])[] {
    const { samples, longestMs } = this.#older
    // The histogram rounds up.
    const secondsAt = (percent: number): number =>
      samples.count === 0 ? 0 : Math.min(samples.percentile(percent) / 1000, longestMs) / 1000
    return [
      [0.5, secondsAt(50)],
      [0.99, secondsAt(99)],
      [1, longestMs / 1000],
    ]
  }

  #sampleNext(): void {
    const clock = this.#clock
    const waitMs = untilBeat(clock, SAMPLE_MS)
    const dueMs = clock.monotonicMs() + waitMs
    this.#timer = clock.after(waitMs, () => {
      const lateMs = clock.monotonicMs() - dueMs
      // A histogram takes only positive integers.
      for (const { samples } of [this.#older, this.#newer])
        samples.record(Math.max(1, Math.round(lateMs * 1000)))
      this.noteDelay(lateMs)
      this.#sampleNext()
    })
  }
}
