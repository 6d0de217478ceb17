/** A queue whose items can also be removed by their key, all in constant time. */
export class Fifo<Key, Item> {
  readonly #items = new Map<Key, Item>()
  /** Kept from one `shift` to the next: a new iterator would pass over all removed items again. */
  #cursor: MapIterator<[Key, Item]> | undefined

  get size(): number {
    return this.#items.size
  }

  has(key: Key): boolean {
    return this.#items.has(key)
  }

  get(key: Key): Item | undefined {
    return this.#items.get(key)
  }

  /** The key must not be in the queue. */
  push(key: Key, item: Item): void {
    this.#items.set(key, item)
  }

  /** Removes the oldest item. */
  shift(): Item | undefined {
    if (this.#items.size === 0) return undefined
    const [key, item] = (this.#cursor ??= this.#items.entries()).next().value!
    this.#items.delete(key)
    return item
  }

  remove(key: Key): Item | undefined {
    const item = this.#items.get(key)
    // An iterator that does not advance keeps every earlier table of its map alive.
    if (this.#items.delete(key)) this.#cursor = undefined
    return item
  }

  /** Oldest first. Items may be removed meanwhile. */
  values(): MapIterator<Item> {
    return this.#items.values()
  }

  clear(): void {
    this.#items.clear()
    this.#cursor = undefined
  }
}
