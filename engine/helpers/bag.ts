/**
 * A collection for items that come and go with each call.
 *
 * A long-lived `Set` is costly for these: it often moves to a new table, and V8 keeps the items of each old table, with all that
 * they refer to, until a full garbage collection.
 */
import { type Linked, LinkedList } from './linked-list.ts'

interface Place<T> extends Linked<Place<T>> {
  item: T | undefined
}

export class Bag<T extends object> {
  readonly #places = new LinkedList<Place<T>>()

  get isEmpty(): boolean {
    return this.#places.first === undefined
  }

  /** Returns the function that removes the item. Further calls of that function do nothing. */
  add(item: T): () => void {
    const place: Place<T> = { earlier: undefined, later: undefined, item }
    this.#places.push(place)
    return () => {
      this.#places.remove(place)
      place.item = undefined
    }
  }

  /** Yields the items in the order of `add`, except those that are added or removed meanwhile. */
  *[Symbol.iterator](): Generator<T, void, undefined> {
    const places: Place<T>[] = []
    for (let place = this.#places.first; place !== undefined; place = place.later) places.push(place)
    for (const { item } of places) if (item !== undefined) yield item
  }
}
