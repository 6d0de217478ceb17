/**
 * The queue of a lock. Each caller has a ticket: the key `locks/NAME/ID` with a TTL, whose `createRevision` is its place
 * and its fencing token. A ticket only ever moves forward, so one that holds in any consistent view holds until it is
 * removed.
 */
import type { Key, Revision } from '../../../core/plugin.ts'

export const LOCKS = 'locks/'

export const prefixOf = (name: string): string => `${LOCKS}${name}/`
export const nameOf = (key: Key): string => key.slice(LOCKS.length, key.lastIndexOf('/'))
export const idOf = (key: Key): string => key.slice(key.lastIndexOf('/') + 1)

export interface Ticket {
  readonly key: Key
  readonly token: Revision
  readonly permits: number
  readonly value?: unknown
}

/** `mismatch`: the first ticket has another number of permits. */
export type TicketState = 'held' | 'waiting' | 'mismatch' | 'lost'

/** The ticket in a key below `locks/`; undefined for other keys that an application keeps there. */
export function ticketIn(entry: {
  readonly key: Key
  readonly createRevision: Revision
  readonly value?: unknown
}): Ticket | undefined {
  const { key, createRevision: token } = entry
  const { permits, value } = Object(entry.value) as Partial<Ticket>
  const isTicket = key.lastIndexOf('/') > LOCKS.length && Number.isInteger(permits) && permits! >= 1
  return isTicket ? { key, token, permits: permits!, value } : undefined
}

/** A restore gives all tickets one token. */
const isBefore = (a: Ticket, b: Ticket): boolean =>
  a.token < b.token || (a.token === b.token && a.key < b.key)

export class Queue<T extends Ticket = Ticket> {
  readonly #tickets: T[] = []
  readonly #byKey = new Map<Key, T>()
  #holding: number | undefined

  /** In the order of arrival. */
  get tickets(): readonly T[] {
    return this.#tickets
  }

  /**
   * How many of the first tickets hold the lock. None holds behind a ticket with other permits: that one could become the
   * first, and would count differently.
   */
  get holding(): number {
    if (this.#holding !== undefined) return this.#holding
    const permits = this.#tickets[0]?.permits ?? 0
    let count = 0
    while (count < permits && this.#tickets[count]?.permits === permits) count++
    return (this.#holding = count)
  }

  get(key: Key): T | undefined {
    return this.#byKey.get(key)
  }

  set(ticket: T): void {
    this.delete(ticket.key)
    this.#tickets.splice(this.placeOf(ticket), 0, ticket)
    this.#byKey.set(ticket.key, ticket)
    this.#holding = undefined
  }

  delete(key: Key): void {
    const ticket = this.#byKey.get(key)
    if (ticket === undefined) return
    this.#tickets.splice(this.placeOf(ticket), 1)
    this.#byKey.delete(key)
    this.#holding = undefined
  }

  /** The number of tickets before this one. */
  placeOf(ticket: Ticket): number {
    let [low, high] = [0, this.#tickets.length]
    while (low < high) {
      const middle = (low + high) >>> 1
      if (isBefore(this.#tickets[middle]!, ticket)) low = middle + 1
      else high = middle
    }
    return low
  }

  stateOf(key: Key, token: Revision): TicketState {
    const ticket = this.#byKey.get(key)
    if (ticket?.token !== token) return 'lost'
    if (ticket.permits !== this.#tickets[0]!.permits) return 'mismatch'
    return this.placeOf(ticket) < this.holding ? 'held' : 'waiting'
  }
}

/** The queue of the ticket's lock, which is added if it is missing. */
export function queueFor<T extends Ticket>(queues: Map<string, Queue<T>>, key: Key): Queue<T> {
  const name = nameOf(key)
  if (!queues.has(name)) queues.set(name, new Queue())
  return queues.get(name)!
}
