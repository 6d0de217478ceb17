/**
 * The requests in flight on a connection, by id. A `Map` whose keys keep changing replaces its table again and again, and
 * the old tables keep finished requests alive until a full garbage collection. So consecutive ids use the slots of one array.
 */

/** A power of two, above the number of requests that a node runs for one client. */
const SLOTS = 512

export class RequestTable<Request extends { readonly id: number }> {
  readonly #slots = Array.from<Request | undefined>({ length: SLOTS })
  /** Requests whose slot was taken. */
  readonly #others = new Map<number, Request>()
  #size = 0

  get size(): number {
    return this.#size
  }

  get(id: number): Request | undefined {
    const request = this.#slots[id % SLOTS]
    return request?.id === id ? request : this.#others.get(id)
  }

  /** Its id must not be in the table. */
  add(request: Request): void {
    const slot = request.id % SLOTS
    if (this.#slots[slot] === undefined) this.#slots[slot] = request
    else this.#others.set(request.id, request)
    this.#size++
  }

  /** It must be in the table. */
  remove(request: Request): void {
    const slot = request.id % SLOTS
    if (this.#slots[slot] === request) this.#slots[slot] = undefined
    else this.#others.delete(request.id)
    this.#size--
  }

  /** A copy, in the order of the ids. */
  all(): Request[] {
    const inSlots = this.#slots.filter((request) => request !== undefined)
    return [...inSlots, ...this.#others.values()].sort((a, b) => a.id - b.id)
  }
}
