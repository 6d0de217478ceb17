/**
 * Serves "tries" on the node. A try is a call for a lock with `waitMs: 0`: it takes the lock if that is free, and is
 * refused otherwise.
 *
 * Each caller of a lock has a ticket, which is a key in the store. The tickets form a queue in the order of their
 * creation. A lock with N "permits" is held by the first N tickets, which are the "blockers" of the tickets behind
 * them. The node follows these queues in memory, in a `LockTable`. That table may lag behind the store.
 *
 * A try for a held lock only reads, to confirm that the tickets which block it still exist. A try for a free lock
 * writes its ticket. The tries at one node write one after the other: if ten arrive for a free lock with one permit,
 * one writes its ticket, and nine wait to see the result. A try can still lose a race against another node, or against
 * a caller that is willing to wait. Its ticket then lands behind others, and the node removes it before it answers.
 *
 * It would be simpler to write the ticket only if the lock has room. But no command in the replicated log can count the
 * tickets of a lock.
 */
import {
  ConcordError,
  type Entry,
  type Key,
  type OperationCall,
  type Revision,
} from '../../../engine/plugin.ts'
import type { Ticket, TicketState } from './queue.ts'
import type { LockTable } from './table.ts'

/**
 * How often `#withdraw` tries to remove a ticket on the condition that its blockers are unchanged. After that, it
 * removes the ticket without the condition, because even the renewal of a blocker's TTL makes the condition fail.
 */
const CONDITIONAL_REMOVALS = 3

type Call = Pick<OperationCall, 'store' | 'signal'>

export interface Try {
  /** The name of the lock. */
  readonly name: string
  /** The key of the caller's ticket. */
  readonly key: Key
  /** How many holders the caller accepts at once, itself included. */
  readonly permits: number
}

/** A ticket that has been written. `token` is the revision at which its key was created. */
export interface Placed {
  readonly token: Revision
  readonly state: TicketState
}

/** The tries for one lock whose tickets are being written. */
interface Writing {
  count: number
  /** Resolves when the next of these tries ends, and is then replaced. */
  oneEnded: PromiseWithResolvers<void>
}

export class Tries {
  readonly #table: LockTable
  /** By the name of the lock. */
  readonly #writing = new Map<string, Writing>()
  /** The maximum number of operations in a transaction (`limits.batch`), once a `BATCH_TOO_LARGE` has revealed it. */
  #batchLimit = Infinity

  constructor(table: LockTable) {
    this.#table = table
  }

  /**
   * Tries to take the lock. Returns the caller's ticket, or undefined if others hold the lock. In that case the caller
   * is left without a ticket.
   *
   * @param place writes the ticket, or finds the ticket that an earlier attempt of the same call has written.
   */
  async take(call: Call, wanted: Try, place: () => Promise<Placed>): Promise<Placed | undefined> {
    const table = this.#table
    const { name, key, permits } = wanted
    // The store's revision (its counter of writes) at this call's first read. Once the table has reached this revision,
    // it shows a state that the lock has had during this call. So the try can be refused without another read.
    let firstReadRevision = Infinity
    // Each pass decides from the table, or else reads or waits and then looks again. `break` goes on to `place`.
    for (;;) {
      const { queues } = table
      const queue = queues?.get(name)
      // How many more callers could take the lock without waiting. Undefined while the table is loading.
      const room = queues === undefined ? undefined : (queue?.roomFor(permits) ?? permits)
      const writing = this.#writing.get(name)
      // Go on if the caller's ticket exists already, or if the other tries at this node leave room for it.
      if (queue?.get(key) !== undefined || (room ?? 0) > (writing?.count ?? 0)) break
      // The lock is full, and the table is recent enough to be believed.
      if (room === 0 && table.revision >= firstReadRevision) return undefined
      // The table may show blockers that are gone, or lack the caller's own ticket. So read the store if the lock looks
      // full, or if this call has not read it yet.
      if (room === 0 || firstReadRevision === Infinity) {
        const blockers = room === 0 ? queue!.blockersOf(permits) : []
        const { revision, own, confirmed } = await this.#read(call, key, blockers)
        // An earlier attempt of this call has written the ticket.
        if (own !== undefined) break
        // All blockers still exist, so the lock really is full.
        if (room === 0 && confirmed !== undefined) return undefined
        firstReadRevision = Math.min(firstReadRevision, revision)
      }
      // The table is still loading. Wait until it has its queues.
      else if (room === undefined) await table.until(key, () => table.queues, call)
      // The lock has room, but other tries are about to take all of it. Wait until one of them has ended.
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

  /** Counts a try as writing its ticket. Returns a function to call when the try has ended. */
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
   * Removes a ticket that has landed behind others, and returns undefined. If the ticket stops waiting first, normally
   * because it has got the lock, returns the ticket with its new state instead.
   *
   * A ticket that has got the lock should not be removed. It counts as a holder until its removal, so other tries would
   * be refused a lock that no caller gets. That is why the removal checks that the blocking tickets are still there.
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
   * Reads the caller's ticket (`own`) and its blockers from the store, linearizably.
   *
   * - If all blockers still exist, `confirmed` has their entries.
   * - If a blocker is gone, `confirmed` is undefined. The method first waits until the table has seen the removal, so
   *   that `take` or `#withdraw` can look at the table again.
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

  /**
   * Reads the keys, in several transactions if they are too many for one. Returns the revision of the first
   * transaction. Several reads are as good as one here: the blockers were created before the first read, so a blocker
   * that a later read finds has existed during the first read, too.
   */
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
