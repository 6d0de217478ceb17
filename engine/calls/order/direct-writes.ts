/** The writes that had no call to wait for. They share one observer and one list of keys, so that a put allocates nothing. */
import type { Touched } from '../../../core/api/operations.ts'
import type { Key } from '../../../core/api/types.ts'
import type { Observer } from '../../node/waiters.ts'
import type { Touches } from './overlaps.ts'

/** More keys than this count as everything, so a call that reads first waits for one commit. */
const MAX_KEYS = 256

export class DirectWrites implements Observer {
  /** The number of writes that have begun and not ended. */
  #pending = 0
  /** What the writes have touched since `#pending` was last 0. Only the first `#count` items are valid: the array is reused. */
  readonly #keys: (Key | Touched)[] = []
  /** The number of valid `#keys`. Above `MAX_KEYS` it means that the writes touch everything. */
  #count = 0
  /** Resolves `ended`. Invariant: no write begins once it is set. */
  #onIdle: (() => void) | undefined

  get isIdle(): boolean {
    return this.#pending === 0
  }

  get touches(): Touches {
    return this.#count > MAX_KEYS ? undefined : this.#keys.slice(0, this.#count)
  }

  /** Adds a write. `done` or `failed` must follow, once. */
  begin(touches: Key | Touches): void {
    if (this.#pending++ === 0) this.#count = 0
    if (this.#count > MAX_KEYS) return
    if (typeof touches === 'string') this.#keys[this.#count++] = touches
    else if (touches === undefined || touches.length > MAX_KEYS) this.#count = MAX_KEYS + 1
    else for (const one of touches) this.#keys[this.#count++] = one
  }

  done(): void {
    if (--this.#pending === 0) this.#onIdle?.()
  }

  failed(): void {
    this.done()
  }

  /** Resolves when the pending writes have ended. Call it at most once, and only while a write is pending. */
  ended(): Promise<void> {
    return new Promise((resolve) => (this.#onIdle = resolve))
  }
}
