/**
 * Defers the same work for many objects with one callback. A write may reach thousands of streams and sockets, and a
 * microtask or a tick for each of them would cost as much as the work.
 */
export class TaskBatch<T> {
  readonly #defer: (fn: () => void) => void
  readonly #work: (item: T) => void
  #items: T[] = []

  /** @param defer schedules one call of its argument. */
  constructor(defer: (fn: () => void) => void, work: (item: T) => void) {
    this.#defer = defer
    this.#work = work
  }

  /** Items are worked on in this order. One that is added during the work gets a later callback. */
  add(item: T): void {
    if (this.#items.push(item) === 1) this.#defer(this.#run)
  }

  readonly #run = (): void => {
    const items = this.#items
    this.#items = []
    let at = 0
    try {
      while (at < items.length) this.#work(items[at++]!)
    } finally {
      // An error of one item must not drop the others.
      while (at < items.length) this.add(items[at++]!)
    }
  }
}
