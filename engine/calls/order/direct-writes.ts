/** The writes that had no call to wait for. They share one observer and one list of keys, so that a put allocates nothing. */
import type { Touched } from '../../../core/api/operations.ts'
import type { Key } from '../../../core/api/types.ts'
import type { Observer } from '../../node/waiters.ts'
import type { Touches } from './overlaps.ts'

/** From this many keys on, further writes go to a new `DirectWrites`, so that the list cannot grow for ever. */
const MAX_KEYS = 256

export class DirectWrites implements Observer {
  /** The number of writes that have begun and not ended. */
  #pending = 0
  /** What the writes have touched since `#pending` was last 0. Only the first `#count` items are valid: the array is reused. */
  readonly #keys: (Key | Touched)[] = []
  /** The number of valid `#keys`. */
  #count = 0
  /** See `whenEnded`. Invariant: no write begins once it is set. */
  #onIdle: (() => void) | undefined

  get isIdle(): boolean {
    return this.#pending === 0
  }

  get isFull(): boolean {
    return this.#count >= MAX_KEYS
  }

  get touches(): Touches {
    return this.#keys.slice(0, this.#count)
  }

  /** Adds a write. `done` or `failed` must follow, once. */
  begin(touches: Key | NonNullable<Touches>): void {
    if (this.#pending++ === 0) this.#count = 0
    if (typeof touches === 'string') this.#keys[this.#count++] = touches
    else for (const touch of touches) this.#keys[this.#count++] = touch
  }

  done(): void {
    if (--this.#pending === 0) this.#onIdle?.()
  }

  failed(): void {
    this.done()
  }

  /** Calls `onEnded` when the pending writes have ended. Call it at most once, and only while a write is pending. */
  whenEnded(onEnded: () => void): void {
    this.#onIdle = onEnded
  }
}
