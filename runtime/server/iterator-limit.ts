/**
 * Limits the iterators and streams that clients have open. Their pages count against the read budget; this bounds what each
 * of them takes even when it is idle. A request takes a place before it opens one, and may wait for that.
 */
import { within } from '../../core/base/deadline.ts'
import type { Clock, Deadline } from '../../core/base/time.ts'
import { ConcordError } from '../../core/errors.ts'

/** Memory of an idle stream, with a page that is too small for the read budget to count. */
const ITERATOR_BYTES = 16 * 1024
const MAX_PER_CONNECTION = 16_384
/** A connection may open this many, whatever the others have open. */
const MIN_PER_CONNECTION = 128

/** The holders of the places of one connection. */
export type Places = Set<object>

interface Waiter {
  readonly places: Places
  readonly holder: object
  readonly resolve: () => void
}

export class IteratorLimit {
  readonly #clock: Clock
  readonly #max: number
  readonly #waiting = new Set<Waiter>()
  #taken = 0
  /** When a request last found no place. */
  wantedAtMs = -Infinity

  /** @param limitBytes for the iterators of all connections. */
  constructor(clock: Clock, limitBytes: number) {
    this.#clock = clock
    this.#max = Math.floor(limitBytes / ITERATOR_BYTES)
  }

  /**
   * Takes a place, which must be released even if the wait for it fails.
   *
   * @param waitMs 0: it does not wait.
   * @returns undefined if a place was free. The promise rejects with `OVERLOADED`, or `AbortError`.
   */
  take(
    places: Places,
    holder: object,
    waitMs: number,
    signal: Deadline['signal'],
  ): Promise<void> | undefined {
    if (this.#hasRoom(places)) {
      this.#give(places, holder)
      return undefined
    }
    this.wantedAtMs = this.#clock.monotonicMs()
    if (!(waitMs > 0)) return Promise.reject(this.#refusal(places))
    const { promise, resolve } = Promise.withResolvers<void>()
    const waiter = { places, holder, resolve }
    this.#waiting.add(waiter)
    const deadline = { deadlineMs: this.wantedAtMs + waitMs, signal }
    return within(this.#clock, deadline, promise, () => this.#refusal(places)).catch((error: unknown) => {
      this.#waiting.delete(waiter)
      throw error
    })
  }

  /** Passes the place of the holder, if it has one, to the first request that may have it. */
  release(places: Places, holder: object): void {
    if (!places.delete(holder)) return
    this.#taken--
    for (const waiter of this.#waiting) {
      if (!this.#hasRoom(waiter.places)) continue
      this.#waiting.delete(waiter)
      this.#give(waiter.places, waiter.holder)
      waiter.resolve()
      // Otherwise its own connection may have room, too.
      if (waiter.places === places || !this.#hasRoom(places)) return
    }
  }

  #hasRoom({ size }: Places): boolean {
    return size < MIN_PER_CONNECTION || (size < MAX_PER_CONNECTION && this.#taken < this.#max)
  }

  #give(places: Places, holder: object): void {
    places.add(holder)
    this.#taken++
  }

  #refusal({ size }: Places): ConcordError {
    const most =
      size >= MAX_PER_CONNECTION ? 'the maximum' : `and the node has memory for ${this.#max} in all`
    const text = `${size} iterators and streams are open on this connection, ${most}; close those that are no longer needed`
    return new ConcordError('OVERLOADED', text, { details: { count: size } })
  }
}
