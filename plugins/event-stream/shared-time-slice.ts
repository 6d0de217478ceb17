/** Bounds the time that the watches of a node take from one turn of the event loop. */
import type { Clock } from '../../engine/plugin.ts'

const SLICE_MS = 5

const known = new WeakMap<Clock, SharedTimeSlice>()

/**
 * The time that all watches of a node together spend on matching changes in one turn of the event loop. The change log
 * limits only the number of batches, but a batch may have any number of changes, and a regular expression may take
 * milliseconds for one key.
 */
export class SharedTimeSlice {
  readonly #clock: Clock
  /** Undefined: no slice has begun in this turn. */
  #untilMs: number | undefined
  readonly #waiting = new Set<() => void>()

  private constructor(clock: Clock) {
    this.#clock = clock
  }

  static of(clock: Clock): SharedTimeSlice {
    const slice = known.get(clock) ?? new SharedTimeSlice(clock)
    known.set(clock, slice)
    return slice
  }

  /** Whether the time of this turn is used up. The first call in a turn begins the slice. */
  isOver(): boolean {
    if (this.#untilMs !== undefined) return this.#clock.monotonicMs() >= this.#untilMs
    this.#begin()
    return false
  }

  /** Calls `fn` once, in the next turn. Returns a function that cancels this. */
  whenRenewed(fn: () => void): () => void {
    if (this.#untilMs === undefined) this.#begin()
    this.#waiting.add(fn)
    return () => void this.#waiting.delete(fn)
  }

  #begin(): void {
    this.#untilMs = this.#clock.monotonicMs() + SLICE_MS
    this.#clock.soon(() => {
      this.#untilMs = undefined
      // The order rotates: otherwise the first watch would use up every slice, and starve the others.
      const [first, ...others] = this.#waiting
      this.#waiting.clear()
      for (const fn of others) fn()
      first?.()
    })
  }
}
