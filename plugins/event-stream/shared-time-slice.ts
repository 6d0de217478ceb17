/** Bounds the time that the watches of a node take from one pass of the event loop. */
import { earnTime, hasEarnedTime } from '../../core/base/pause-job.ts'
import type { Clock } from '../../engine/plugin.ts'

const SLICE_MS = 5

const slicesByClock = new WeakMap<Clock, SharedTimeSlice>()

/**
 * The time that all watches of a node together spend on matching changes in one pass of the event loop. The change log
 * limits only the number of batches, but a batch may have any number of changes, and a regular expression may take
 * milliseconds for one key.
 *
 * In a busy application, a few milliseconds in each pass are too little to keep up with the writes. So watches earn
 * more time by waiting, as long jobs do (core/base/pause-job.ts).
 */
export class SharedTimeSlice {
  readonly #clock: Clock
  /** Undefined: no slice has begun in this pass. */
  #untilMs: number | undefined
  /** When the first watch in `#waiting` began to wait. */
  #waitingSinceMs = 0
  readonly #waiting = new Set<() => void>()

  private constructor(clock: Clock) {
    this.#clock = clock
  }

  static of(clock: Clock): SharedTimeSlice {
    return slicesByClock.getOrInsertComputed(clock, () => new SharedTimeSlice(clock))
  }

  /** Whether the time of this pass is used up. The first call in a pass begins the slice. */
  isOver(): boolean {
    if (this.#untilMs !== undefined)
      return this.#clock.monotonicMs() >= this.#untilMs && !hasEarnedTime(this.#clock)
    this.#begin()
    return false
  }

  /** Calls `fn` once, in the next pass. Returns a function that cancels this. */
  whenRenewed(fn: () => void): () => void {
    if (this.#untilMs === undefined) this.#begin()
    if (this.#waiting.size === 0) this.#waitingSinceMs = this.#clock.monotonicMs()
    this.#waiting.add(fn)
    return () => void this.#waiting.delete(fn)
  }

  #begin(): void {
    this.#untilMs = this.#clock.monotonicMs() + SLICE_MS
    this.#clock.soon(() => {
      this.#untilMs = undefined
      if (this.#waiting.size > 0) earnTime(this.#clock, this.#waitingSinceMs)
      // The order rotates: otherwise the first watch would use up every slice, and starve the others.
      const [first, ...others] = this.#waiting
      this.#waiting.clear()
      for (const fn of others) fn()
      first?.()
    })
  }
}
