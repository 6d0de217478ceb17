/**
 * Stores and deletes items, by proposing changes to the slice, the cache's part of the state machine (slice.ts).
 *
 * A key can have two items: an ordinary one, and a wide one with more tags than the slice indexes (see wide-items.ts).
 * The slice does not know that the two belong to one key, and reads prefer the ordinary item. So each way to store an
 * item has to make sure that the older of the two is not served. A "loaded" item is one whose set has a ticket, which
 * names the revision at which the load of its value began.
 *
 * Invariant: once a set has ended, a read finds the newer of the two items or nothing. Other sets may be applied while
 * a set waits for its command, so the loaded cases look again afterwards.
 *
 *   ordinary           Nothing to do. The slice records the set, which makes any wide item invalid.
 *   ordinary, loaded   Gives way to a newer wide item, and deletes an older one.
 *   wide               Deletes the ordinary item.
 *   wide, loaded       Counts as stored only if it is valid after the write, and the key has no valid ordinary item.
 */
import type { Budget } from './budget.ts'
import { hasCode } from './error-kinds.ts'
import type { Call, Input, ItemReader } from './item-reader.ts'
import { type UncachedReason, weightOf } from './limits.ts'
import { ITEM, OUTDATED_KEY, STATE_KEY, idOf } from './records.ts'
import { type Change, type Outcome, type SetChange, TICKET, type Ticket } from './slice.ts'
import { wideIdOf } from './wide-items.ts'

export type ItemKind = 'ordinary' | 'wide'
export type SetResult = 'stored' | UncachedReason

/**
 * How often a set is proposed at most. One command evicts only a limited number of items, so a large value may need
 * several attempts. Together they make room for 1 MiB, even among the smallest items.
 */
const MAX_ATTEMPTS = 8

/** If a set needs more room than one command can free, the slice answers with a ticket for the next attempt. */
const isRetryTicket = (outcome: Outcome): outcome is Ticket => typeof outcome === 'object'

export class ItemWriter {
  readonly #budget: Budget
  readonly #reader: ItemReader
  #pendingWeight = 0

  constructor(budget: Budget, reader: ItemReader) {
    this.#budget = budget
    this.#reader = reader
  }

  /** The total weight of the sets that are proposed and not finished. It is about their size: see `weightOf`. */
  get pendingWeight(): number {
    return this.#pendingWeight
  }

  /** Stores an item in one of the four ways that the table above lists. */
  store(call: Call, key: string, change: SetChange, kind: ItemKind): Promise<SetResult> {
    const { ticket } = change
    if (kind === 'wide')
      return ticket === null ? this.#storeWide(call, key, change) : this.#storeLoadedWide(call, key, change)
    if (ticket === null) return this.#proposeSet(call, change)
    return this.#storeLoadedOrdinary(call, key, change, ticket)
  }

  async #storeLoadedOrdinary(call: Call, key: string, change: SetChange, ticket: Ticket): Promise<SetResult> {
    const { name, id } = change
    const hasNewerWide = (): boolean =>
      (this.#reader.stored(name, wideIdOf(key))?.[ITEM.loadedAt] ?? 0) > ticket[TICKET.revision]
    if (hasNewerWide()) return 'outdated'
    const result = await this.#proposeSet(call, change)
    if (result !== 'stored') return result
    if (hasNewerWide()) {
      // A newer wide item was stored during the write. Reads would prefer the older, ordinary item, so delete the key.
      if (this.#reader.stored(name, id) !== undefined) await this.delete(call, { name, key })
      return 'outdated'
    }
    // A loaded item leaves no invalidation behind when it expires or is evicted, so an older wide item would then be
    // served again.
    await this.#deleteWide(call, name, key)
    return 'stored'
  }

  async #storeWide(call: Call, key: string, change: SetChange): Promise<SetResult> {
    const deletion = this.#deleteById(call, change.name, idOf(key))
    const [, result] = await Promise.all([deletion, this.#proposeSet(call, change)])
    return result
  }

  /** The slice does not see the tags of a wide item, so only a check after the write shows whether it is outdated. */
  async #storeLoadedWide(call: Call, key: string, change: SetChange): Promise<SetResult> {
    const { name } = change
    const ordinaryId = idOf(key)
    const result = await this.#proposeSet(call, change)
    if (result !== 'stored') return result
    if (this.#reader.findWide(name, key) === undefined) {
      // The new item is outdated. If a newer ordinary item is the reason, the wide item would look valid once that item
      // is gone, so delete the wide item now.
      if (this.#reader.stored(name, ordinaryId) !== undefined) await this.#deleteWide(call, name, key)
      return 'outdated'
    }
    if (this.#reader.findById(name, ordinaryId) === undefined) return 'stored'
    // The key still has an older, ordinary item, which reads would prefer. Deleting it invalidates the key, and so the
    // new wide item too.
    await this.delete(call, { name, key })
    return 'outdated'
  }

  /** Proposes a set, and repeats it while the slice must evict more. Gives up after `MAX_ATTEMPTS`. */
  async #proposeSet(call: Call, change: SetChange): Promise<SetResult> {
    const weight = weightOf(change.valueBytes, change.tags)
    this.#pendingWeight += weight
    try {
      let outcome = await this.change(call, change)
      for (let attempts = 1; isRetryTicket(outcome) && attempts < MAX_ATTEMPTS; attempts++)
        outcome = await this.change(call, { ...change, ticket: outcome })
      if (outcome === true) return 'stored'
      if (!this.#budget.isActive) return 'unavailable'
      const isTicketRefused = outcome === false && change.ticket !== null
      return isTicketRefused ? 'outdated' : 'no_room'
    } finally {
      this.#pendingWeight -= weight
    }
  }

  /** Deletes both the ordinary and the wide item of a key. Resolves with whether the key had a value. */
  async delete(call: Call, { name, key, writeId }: Input<'delete'>): Promise<boolean> {
    const hadWide = this.#reader.findWide(name, key) !== undefined
    const [deleted, deletedWide] = await Promise.all([
      this.#deleteById(call, name, idOf(key), writeId === undefined ? null : idOf(writeId)),
      this.#deleteWide(call, name, key),
    ])
    return deleted === true || (hadWide && deletedWide === true)
  }

  #deleteById(call: Call, name: string, id: string, writeId: string | null = null): Promise<Outcome> {
    return this.change(call, { op: 'delete', name, id, writeId })
  }

  /** Deletes the wide item of a key; returns undefined if this node has none. */
  #deleteWide(call: Call, name: string, key: string): Promise<Outcome> | undefined {
    const id = wideIdOf(key)
    return this.#reader.stored(name, id) === undefined ? undefined : this.#deleteById(call, name, id)
  }

  /**
   * Proposes a change to the slice, and resolves with its outcome.
   *
   * Resolves with false if the slice is not active and cannot be used, for example because a member lacks the plugin or
   * an operator has retired the slice. If the lost change would have made something invalid, an ordinary write marks
   * all caches as outdated instead. Nothing is then served until the caches have been cleared.
   */
  async change(call: Call, change: Change): Promise<Outcome> {
    try {
      if (!this.#budget.wasRetired) return await this.#budget.propose(call, change)
    } catch (error) {
      if (!hasCode(error, 'SLICE_MISSING', 'NOT_READY') || this.#budget.isActive) throw error
    }
    const invalidates = change.op === 'set' ? change.ticket === null : change.op !== 'trim'
    // Items and tickets exist only after the first command, which creates the state.
    if (invalidates && (await call.space.get(STATE_KEY)) !== undefined)
      await call.space.put(OUTDATED_KEY, true)
    return false
  }
}
