/**
 * The queues of all locks in the memory of a node, fed by one reader of the change log. Finding a ticket's place needs no
 * scan, and a change wakes only the callers whose state it changes. The table is loaded when it is first needed.
 */
import {
  Backoff,
  sleep,
  untraced,
  type ChangeBatch,
  type Context,
  type Key,
  type Revision,
} from '../../../core/plugin.ts'
import { isRepeatable } from '../renewal.ts'
import { LOCKS, nameOf, type Queue, queueFor, type Ticket, ticketIn, type TicketState } from './queue.ts'

type TableContext = Pick<Context, 'store' | 'changes' | 'clock' | 'log' | 'signal'>

/** A `read` tap that refuses an application's own key below `locks/` must not stop all locks (core/hooks/builtin-records.ts). */
const ONLY_RECORDS = { [Symbol.for('concord.onlyRecords')]: true }

/** The table needs no values. */
function bareTicketIn(entry: Parameters<typeof ticketIn>[0]): Ticket | undefined {
  const ticket = ticketIn(entry)
  return ticket && { ...ticket, value: undefined }
}

export class LockTable {
  readonly #ctx: TableContext
  readonly #listeners = new Map<Key, Set<() => void>>()
  #queues = new Map<string, Queue>()
  /** The queues have all changes up to this revision; -1 before they are loaded. */
  #revision = -1
  #isStarted = false

  constructor(ctx: TableContext) {
    this.#ctx = ctx
  }

  /** By the name of the lock; undefined until the table is loaded. */
  get queues(): ReadonlyMap<string, Queue> | undefined {
    this.#start()
    return this.#revision < 0 ? undefined : this.#queues
  }

  /** Undefined while the table has not reached the ticket's creation. */
  stateOf(key: Key, token: Revision): TicketState | undefined {
    const { queues } = this
    if (queues === undefined || this.#revision < token) return undefined
    return queues.get(nameOf(key))?.stateOf(key, token) ?? 'lost'
  }

  /** Calls `listener` when the state of this ticket may have changed, until the returned function is called. */
  listen(key: Key, listener: () => void): () => void {
    const listeners = this.#listeners.get(key) ?? new Set()
    this.#listeners.set(key, listeners.add(listener))
    return () => {
      if (listeners.delete(listener) && listeners.size === 0) this.#listeners.delete(key)
    }
  }

  #start(): void {
    if (this.#isStarted) return
    this.#isStarted = true
    untraced(() => void this.#follow())
  }

  async #follow(): Promise<void> {
    const { changes, clock, log, signal } = this.#ctx
    const backoff = new Backoff(10, 250)
    while (!signal.aborted) {
      try {
        await this.#load()
        for await (const batch of changes.read({ after: this.#revision, prefix: LOCKS, signal })) {
          this.#apply(batch)
          backoff.reset()
        }
      } catch (error) {
        const isExpected =
          signal.aborted || isRepeatable(error) || (error as { code?: string }).code === 'COMPACTED'
        if (!isExpected) log.warn({ err: error }, 'cannot read the queues of locks')
        await sleep(clock, isExpected ? backoff.next() : 5000, { signal, keepAlive: false }).catch(
          () => undefined,
        )
      }
    }
  }

  async #load(): Promise<void> {
    const { store, signal } = this.#ctx
    const queues = new Map<string, Queue>()
    // An eventual read would hide a holder that is overdue by this node's estimate, although its renewal is in the log.
    const entries = store.entries({ prefix: LOCKS, consistency: 'strong', signal, ...ONLY_RECORDS })
    for await (const entry of entries) {
      const ticket = bareTicketIn(entry)
      if (ticket !== undefined) queueFor(queues, ticket.key).set(ticket)
    }
    this.#queues = queues
    this.#revision = entries.revision!
    for (const key of this.#listeners.keys()) this.#wake(key)
  }

  #apply({ revision, changes }: ChangeBatch): void {
    const woken: Key[] = []
    /** The first ticket of each changed queue, before the batch. */
    const heads = new Map<Queue, Ticket | undefined>()
    for (const change of changes) {
      const { key, type } = change
      if (type === 'touch' || !key.startsWith(LOCKS)) continue
      const queue = queueFor(this.#queues, key)
      if (!heads.has(queue)) heads.set(queue, queue.tickets[0])
      const ticket = type === 'put' ? bareTicketIn(change) : undefined
      if (ticket === undefined) queue.delete(key)
      else queue.set(ticket)
      if (queue.tickets.length === 0) this.#queues.delete(nameOf(key))
      woken.push(key)
    }
    this.#revision = revision
    for (const [{ tickets, holding }, head] of heads) {
      const affected = head?.permits === tickets[0]?.permits ? holding : tickets.length
      for (let at = 0; at < affected; at++) woken.push(tickets[at]!.key)
    }
    for (const key of woken) this.#wake(key)
  }

  #wake(key: Key): void {
    for (const listener of this.#listeners.get(key) ?? []) listener()
  }
}
