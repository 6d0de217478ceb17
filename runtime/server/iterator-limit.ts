/**
 * Limits the number of iterators that clients have open on a node. An iterator is a result that a client reads page by
 * page, such as `entries` or a watch. Large pages count against the node's memory budget for reads. But even an idle
 * iterator takes some memory, and this limit bounds that memory.
 *
 * A "place" is the permission to have one iterator open. A request takes a place before it opens an iterator, and may
 * wait for one. All connections share one `IteratorLimit`, through their `Iterators` (iterators.ts).
 *
 * With `limitBytes` of 16 MiB, for example, there are 1,024 places. If one connection has taken them all, it must wait
 * for more. A second connection can still take 128 places, which every connection is guaranteed.
 */
import { within } from '../../engine/helpers/deadline.ts'
import type { Clock, Deadline } from '../../core/base/time.ts'
import { ConcordError } from '../../core/errors.ts'

/** The assumed memory of an idle iterator, including a page that is too small to count against the budget for reads. */
const ITERATOR_BYTES = 16 * 1024
const MAX_PER_CONNECTION = 16_384
/** A connection may open this many, whatever the others have open. */
const MIN_PER_CONNECTION = 128

/**
 * The places that one connection has taken. Each is represented by its "holder", an object that identifies the request.
 */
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
  /** The number of places taken by all connections. It can exceed `#max` because of `MIN_PER_CONNECTION`. */
  #taken = 0
  /**
   * When a request last found no free place. The idle timer of `Iterators` closes an iterator only if a place was
   * wanted meanwhile.
   */
  wantedAtMs = -Infinity

  /** @param limitBytes the memory that the iterators of all connections may take together. */
  constructor(clock: Clock, limitBytes: number) {
    this.#clock = clock
    this.#max = Math.floor(limitBytes / ITERATOR_BYTES)
  }

  /**
   * Takes a place for `holder`, and waits for one if necessary. The caller must call `release` even if the wait fails,
   * because the place may have been granted at the same moment.
   *
   * @param waitMs how long to wait. With 0, the request is refused at once if no place is free.
   * @returns undefined if a place was free. Otherwise a promise, which may reject with `OVERLOADED` or `AbortError`.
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

  /** Frees the holder's place, if it has one, and passes it to the first waiting request whose connection has room. */
  release(places: Places, holder: object): void {
    if (!places.delete(holder)) return
    this.#taken--
    for (const waiter of this.#waiting) {
      if (!this.#hasRoom(waiter.places)) continue
      this.#waiting.delete(waiter)
      this.#give(waiter.places, waiter.holder)
      waiter.resolve()
      // One release can admit a second request. If the place went to another connection, the releasing connection may
      // still have room, because it has fallen below one of the limits per connection. Go on looking in that case.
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
