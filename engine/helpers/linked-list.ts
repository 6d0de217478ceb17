/** A doubly linked list whose items carry their own links, so that adding and removing one allocates nothing. */

export interface Linked<T> {
  earlier: T | undefined
  later: T | undefined
}

export class LinkedList<T extends Linked<T>> {
  first: T | undefined
  last: T | undefined

  push(item: T): void {
    item.earlier = this.last
    if (this.last === undefined) this.first = item
    else this.last.later = item
    this.last = item
  }

  /** Adds `item` right after `earlier`, which must be in the list. */
  insertAfter(earlier: T, item: T): void {
    item.earlier = earlier
    item.later = earlier.later
    if (earlier.later === undefined) this.last = item
    else earlier.later.earlier = item
    earlier.later = item
  }

  /** Does nothing if the item is in no list. */
  remove(item: T): void {
    const { earlier, later } = item
    if (earlier !== undefined) earlier.later = later
    else if (this.first === item) this.first = later
    else return
    if (later === undefined) this.last = earlier
    else later.earlier = earlier
    item.earlier = item.later = undefined
  }
}
