/**
 * Callers that do not wait (`waitMs: 0`), on the node. A try for a held lock only reads, and one for a free lock writes its
 * ticket. Tries at one node take turns, so a ticket lands behind others only in a race with another node or with a caller
 * that waits. The node then removes it before it answers.
 *
 * No command can count the tickets of a lock, and a new one would keep earlier versions from reading the log.
 */
// COMPAT(data, a02cb9ec): a try uses only the commands of that build.
import {
  ConcordError,
  type Entry,
  type Key,
  type OperationCall,
  type Revision,
} from '../../../engine/plugin.ts'
import type { Ticket, TicketState } from './queue.ts'
import type { LockTable } from './table.ts'

/** A renewal of a ticket in front also fails a conditional removal. After this many failures it is unconditional. */
const CONDITIONAL_REMOVALS = 3

type Call = Pick<OperationCall, 'store' | 'signal'>

export interface Try {
  readonly name: string
  readonly key: Key
  readonly permits: number
}

/** A ticket after its creation. */
export interface Placed {
  readonly token: Revision
  readonly state: TicketState
}

/** The tries for one lock whose tickets are being written. */
interface Writing {
  count: number
  oneEnded: PromiseWithResolvers<void>
}

export class Tries {
  readonly #table: LockTable
  readonly #writing = new Map<string, Writing>()
  /** The cluster's `limits.batch`, once a transaction has exceeded it. */
  #batchLimit = Infinity

  constructor(table: LockTable) {
    this.#table = table
  }

  /**
   * Undefined if the lock is held; the caller has no ticket then.
   *
   * @param place writes the ticket, or finds that of an earlier attempt.
   */
  async take(call: Call, wanted: Try, place: () => Promise<Placed>): Promise<Placed | undefined> {
    const table = this.#table
    const { name, key, permits } = wanted
    // The table may lag. From this revision on, it shows a state that the lock has had during this call.
    let currentFrom = Infinity
    for (;;) {
      const { queues } = table
      const queue = queues?.get(name)
      const room = queues === undefined ? undefined : (queue?.roomFor(permits) ?? permits)
      const writing = this.#writing.get(name)
      if (queue?.get(key) !== undefined || (room ?? 0) > (writing?.count ?? 0)) break
      if (room === 0 && table.revision >= currentFrom) return undefined
      if (room === 0 || currentFrom === Infinity) {
        const blockers = room === 0 ? queue!.blockersOf(permits) : []
        const { revision, own, confirmed } = await this.#read(call, key, blockers)
        if (own !== undefined) break
        if (room === 0 && confirmed !== undefined) return undefined
        currentFrom = Math.min(currentFrom, revision)
      } else if (room === undefined) await table.until(key, () => table.queues, call)
      else await writing!.oneEnded.promise
    }
    const end = this.#beginWriting(name)
    try {
      const placed = await place()
      return placed.state === 'waiting' ? await this.#withdraw(call, wanted, placed.token) : placed
    } finally {
      end()
    }
  }

  /** Returns the function that ends it. */
  #beginWriting(name: string): () => void {
    const writing = this.#writing.get(name) ?? { count: 0, oneEnded: Promise.withResolvers() }
    this.#writing.set(name, writing)
    writing.count++
    return () => {
      writing.oneEnded.resolve()
      if (--writing.count === 0) this.#writing.delete(name)
      else writing.oneEnded = Promise.withResolvers()
    }
  }

  /**
   * Removes a ticket only while it waits; one whose turn has come takes the lock. Otherwise it would count as the holder until
   * its removal, and other tries would be refused a lock that no caller gets.
   */
  async #withdraw(call: Call, { name, key, permits }: Try, token: Revision): Promise<Placed | undefined> {
    for (let failures = 0; ;) {
      const state = this.#table.stateOf(key, token)!
      if (state !== 'waiting') return { token, state }
      const blockers = this.#table.queues!.get(name)!.blockersOf(permits, key)
      const { confirmed } = await this.#read(call, key, blockers)
      if (confirmed === undefined) continue
      const compare = confirmed
        .slice(0, failures++ < CONDITIONAL_REMOVALS ? this.#batchLimit : 0)
        .map((entry) => ({ key: entry.key, revision: entry.revision }))
      if ((await call.store.txn({ compare, success: [{ op: 'delete', key }] })).succeeded) return undefined
    }
  }

  /**
   * Reads the caller's ticket and those in front of it, linearizably. If one of those is gone, `confirmed` is undefined, and
   * the table has seen its removal.
   */
  async #read(
    call: Call,
    key: Key,
    blockers: readonly Ticket[],
  ): Promise<{ revision: Revision; own: Entry | undefined; confirmed: Entry[] | undefined }> {
    const keys = [key, ...blockers.map((ticket) => ticket.key)]
    const { revision, entries } = await this.#entries(call, keys)
    const [own, ...found] = entries
    const gone = blockers.find(({ token }, at) => found[at]?.createRevision !== token)
    if (gone === undefined) return { revision, own, confirmed: found as Entry[] }
    const table = this.#table
    await table.until(gone.key, () => table.stateOf(gone.key, gone.token) === 'lost' || undefined, call)
    return { revision, own, confirmed: undefined }
  }

  /** Reads in several steps if it must: tickets that a later step finds have existed during the first, too. */
  async #entries(
    { store }: Call,
    keys: readonly Key[],
  ): Promise<{ revision: Revision; entries: (Entry | undefined)[] }> {
    const entries: (Entry | undefined)[] = []
    let revision: Revision | undefined
    while (entries.length < keys.length) {
      const part = keys.slice(entries.length, entries.length + this.#batchLimit)
      try {
        const read = await store.txn({ success: part.map((key) => ({ op: 'get' as const, key })) })
        revision ??= read.revision
        for (const result of read.results) entries.push((result as { readonly entry?: Entry }).entry)
      } catch (error) {
        const limit = ConcordError.is(error) && error.code === 'BATCH_TOO_LARGE' && error.details?.['limit']
        if (typeof limit !== 'number' || limit >= part.length) throw error
        this.#batchLimit = limit
      }
    }
    return { revision: revision!, entries }
  }
}
