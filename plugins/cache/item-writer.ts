/**
 * Stores and deletes items, by proposing changes to the slice, the cache's part of the state machine (slice.ts).
 *
 * A set is one command, unless wide items are involved. A wide item has more tags than the slice indexes, and is stored
 * beside the key's ordinary item (see wide-items.ts). The slice does not know that the two belong to one key.
 *
 * Invariant: once a set has ended, a read finds the newer of the key's two items or nothing. Reads prefer the ordinary
 * item, so the writer has to delete whichever item is older. Which one that is depends on the set:
 * - A set without a ticket is newer than all that came before it.
 * - A set with a ticket is only as new as its ticket, which names the revision at which the load of its value began.
 *   A newer item may arrive while the set waits for its command, so such a set looks again after its write.
 *
 * Example: a load begins at revision 10, and proposes an ordinary item. A wide item is set at revision 11, just before
 * the slice stores the ordinary one at 12. Reads would prefer the older value, so the writer deletes the key.
 */
import { whenCurrent } from '../../engine/private-interfaces/when-current.ts'
import { type Value, encodeBody, invalidArgument } from '../../engine/plugin.ts'
import type { Budget } from './budget.ts'
import { byteKindsOf } from './buffers.ts'
import { hasCode } from './error-kinds.ts'
import { type Call, type Input, type ItemReader, NO_TAGS, tagIds } from './item-reader.ts'
import { MAX_CACHED_TAGS, MAX_INDEXED_TAGS, MAX_PENDING, type UncachedReason, weightOf } from './limits.ts'
import { ITEM, OUTDATED_KEY, STATE_KEY, idOf } from './records.ts'
import { type Change, type Outcome, type SetChange, TICKET, type Ticket } from './slice.ts'
import { type WideValue, wideIdOf } from './wide-items.ts'

type SetResult = 'stored' | UncachedReason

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
  /** The total weight of the sets that are proposed and not finished. It is about their size: see `weightOf`. */
  #pendingWeight = 0

  constructor(budget: Budget, reader: ItemReader) {
    this.#budget = budget
    this.#reader = reader
  }

  /**
   * Stores a value. If the value is too large, has too many tags, or meets an overloaded or full node, the key's
   * earlier value is deleted instead.
   */
  async storeOrDelete(call: Call, input: Input<'set'>): Promise<SetResult> {
    const { name, key } = input
    const tags = tagIds(input.tags)
    let refusal: UncachedReason | undefined
    try {
      const change = setChangeOf(input, tags)
      refusal = this.#refusalOf(change, tags)
      if (refusal === undefined) return await this.#store(call, key, change, tags)
    } catch (error) {
      refusal = refusalOfError(error)
      if (refusal === undefined) throw error
    }
    if (input.ticket !== undefined) {
      // A set with a ticket normally follows a miss, so there is nothing to delete. A needless delete would record an
      // invalidation, which keeps other callers from sharing the running loads of this key.
      await whenCurrent(call.space)
      if (this.#reader.servedItem(name, key) === undefined) return refusal
    }
    await this.delete(call, { name, key })
    return refusal
  }

  /** Returns the reason not to propose a set, if there is one. */
  #refusalOf(change: SetChange, tags: readonly string[]): UncachedReason | undefined {
    if (tags.length > MAX_CACHED_TAGS) return 'too_many_tags'
    if (change.valueBytes > this.#budget.bytesForWrites / 2) return 'too_large'
    if (this.#pendingWeight >= MAX_PENDING.node) return 'burst'
    return undefined
  }

  #store(call: Call, key: string, change: SetChange, tags: readonly string[]): Promise<SetResult> {
    const { ticket } = change
    if (needsWideItem(tags))
      return ticket === null ? this.#storeWide(call, key, change) : this.#storeWideIfNewest(call, key, change)
    // The slice records a set without a ticket, which makes any wide item of the key invalid.
    if (ticket === null) return this.#proposeSet(call, change)
    return this.#storeOrdinaryIfNewest(call, key, change, ticket)
  }

  /** Gives way to a newer wide item, and deletes an older one. */
  async #storeOrdinaryIfNewest(
    call: Call,
    key: string,
    change: SetChange,
    ticket: Ticket,
  ): Promise<SetResult> {
    const { name, id } = change
    const hasNewerWide = (): boolean =>
      (this.#reader.storedItem(name, wideIdOf(key))?.[ITEM.loadedAt] ?? 0) > ticket[TICKET.revision]
    if (hasNewerWide()) return 'outdated'
    const result = await this.#proposeSet(call, change)
    if (result !== 'stored') return result
    if (hasNewerWide()) {
      // This is the example at the top of the file.
      if (this.#reader.storedItem(name, id) !== undefined) await this.delete(call, { name, key })
      return 'outdated'
    }
    // An item with a ticket leaves no invalidation behind when it expires or is evicted, so an older wide item would
    // then be served again.
    await this.#deleteWide(call, name, key)
    return 'stored'
  }

  /** Deletes the ordinary item, which is older. */
  async #storeWide(call: Call, key: string, change: SetChange): Promise<SetResult> {
    const deletion = this.#deleteById(call, change.name, idOf(key))
    const [, result] = await Promise.all([deletion, this.#proposeSet(call, change)])
    return result
  }

  /** The slice does not see the tags of a wide item, so the item counts as stored only if a read then serves it. */
  async #storeWideIfNewest(call: Call, key: string, change: SetChange): Promise<SetResult> {
    const { name } = change
    const result = await this.#proposeSet(call, change)
    if (result !== 'stored') return result
    if (this.#reader.servedItem(name, key)?.wide !== undefined) return 'stored'
    if (this.#reader.hasValidWideItem(name, key)) {
      // An older, ordinary item hides the new one. Deleting it invalidates the key, and so the wide item too.
      await this.delete(call, { name, key })
    } else if (this.#reader.storedItem(name, idOf(key)) !== undefined) {
      // The wide item is invalid. If a newer, ordinary item is the reason, it would look valid once that item is gone.
      await this.#deleteWide(call, name, key)
    }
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
    const hadWide = this.#reader.hasValidWideItem(name, key)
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
    return this.#reader.storedItem(name, id) === undefined ? undefined : this.#deleteById(call, name, id)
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

/** Returns why a value was not cached; undefined for an error that the caller must get. */
function refusalOfError(error: unknown): UncachedReason | undefined {
  if (hasCode(error, 'VALUE_TOO_LARGE')) return 'too_large'
  if (hasCode(error, 'OVERLOADED')) return 'burst'
  if (hasCode(error, 'STORAGE_FULL')) return 'no_room'
  return undefined
}

const needsWideItem = (tags: readonly string[]): boolean => tags.length > MAX_INDEXED_TAGS

function parseTicket(text: string): Ticket {
  const [, epoch, revision] = /^(\d+)\.(\d+)$/.exec(text) ?? []
  if (revision === undefined) throw invalidArgument('ticket', text, 'the ticket of a lookup')
  return [Number(epoch), Number(revision)]
}

/** Returns an upper bound of the encoded size of a value. Throws like `encodeBody`. */
const encodedBytes = (value: unknown): number =>
  typeof value === 'string' && value.isWellFormed() ? 6 + Buffer.byteLength(value) : encodeBody(value).length

/**
 * Builds the change that the slice needs for a set.
 *
 * @param tags the ids of the input's tags.
 * @throws like `encodeBody`.
 */
function setChangeOf(input: Input<'set'>, tags: readonly string[]): SetChange {
  const { name, key, value, ttl, ticket, writeId } = input
  const isWide = needsWideItem(tags)
  const id = isWide ? wideIdOf(key) : idOf(key)
  const stored = isWide ? ([tags, value as Value] satisfies WideValue) : (value as Value)
  return {
    op: 'set',
    name,
    id,
    key: key === id ? null : key,
    value: stored,
    valueBytes: encodedBytes(stored),
    byteKinds: byteKindsOf(value),
    ttlMs: Math.ceil((ttl ?? 0) * 1000),
    tags: isWide ? NO_TAGS : tags,
    ticket: ticket === undefined ? null : parseTicket(ticket),
    writeId: writeId === undefined ? null : idOf(writeId),
  }
}
