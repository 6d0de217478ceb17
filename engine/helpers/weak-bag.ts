/**
 * Lists open streams without keeping them alive, because a reader may drop a stream without ending it.
 *
 * A weak reference is costly: V8 keeps its target, with all that the target refers to, until a full garbage collection.
 * Most streams are short. So an item is held strongly at first, and weakly only from the next pass of the event loop.
 */
import type { Clock } from '../../core/base/time.ts'
import { Bag } from './bag.ts'

interface Listed<T extends object, Data> {
  ref: T | WeakRef<T>
  readonly data: Data
  /** Removes this from the bag that it is in now. */
  leave: () => void
}

export class WeakBag<T extends object, Data> {
  readonly #clock: Clock
  readonly #strong = new Bag<Listed<T, Data>>()
  readonly #weak = new Bag<Listed<T, Data>>()
  readonly #collected: FinalizationRegistry<Listed<T, Data>>
  #willWeaken = false

  /** @param onCollected gets the data of an item that was garbage-collected without having been removed. */
  constructor(clock: Clock, onCollected: (data: Data) => void) {
    this.#clock = clock
    this.#collected = new FinalizationRegistry(({ data, leave }) => {
      leave()
      onCollected(data)
    })
  }

  get isEmpty(): boolean {
    return this.#strong.isEmpty && this.#weak.isEmpty
  }

  /** Returns the function that removes the item, which may be called again. `data` must not refer to the item. */
  add(item: T, data: Data): () => void {
    const listed: Listed<T, Data> = { ref: item, data, leave: () => undefined }
    listed.leave = this.#strong.add(listed)
    if (!this.#willWeaken) this.#clock.soon(this.#weaken)
    this.#willWeaken = true
    return () => {
      listed.leave()
      this.#collected.unregister(listed)
    }
  }

  readonly #weaken = (): void => {
    this.#willWeaken = false
    for (const listed of this.#strong) {
      const item = listed.ref as T
      listed.leave()
      listed.leave = this.#weak.add(listed)
      listed.ref = new WeakRef(item)
      this.#collected.register(item, listed, listed)
    }
  };

  /** Yields the items that still exist with their data, oldest first. */
  *[Symbol.iterator](): Generator<readonly [T, Data], void, undefined> {
    for (const bag of [this.#weak, this.#strong])
      for (const { ref, data } of bag) {
        const item = ref instanceof WeakRef ? ref.deref() : ref
        if (item !== undefined) yield [item, data]
      }
  }
}
