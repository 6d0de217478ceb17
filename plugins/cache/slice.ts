/**
 * The cache's slice, which is its part of the replicated state machine. Every member of the cluster applies the same
 * commands from the log, in the same order, and must reach the same result. This file checks each command and decides
 * what it does. `Table` changes the records. The changes come from item-writer.ts and budget.ts.
 *
 * Each command carries the budget, the number of bytes that all caches together may take, as the proposing node has
 * computed it. So members may have different options and memory quotas, and still evict the same items.
 *
 * The main rule is that an outdated value must not be stored. A caller that misses gets a ticket with the store's
 * current revision, say 100, and begins to load the value. If the key is deleted at revision 105, the slice records
 * that revision as an invalidation. The caller's later set with the ticket 100 is then refused.
 *
 * To keep the event loop responsive, a command removes only a limited number of records, called one step. Invalidating
 * a tag or clearing a cache therefore only begins a sweep: it marks the items as invalid, and they are removed later.
 */
import { MAX_TTL_SECONDS } from '../../core/base/time.ts'
import type { Revision, Slice, SliceSpace } from '../../engine/plugin.ts'
import { MAX_DELETED_KEYS, MAX_INDEXED_TAGS } from './limits.ts'
import {
  ITEM,
  MAX_ID_LENGTH,
  MAX_NAME_LENGTH,
  awaitsSweep,
  invalidationKey,
  invalidationsOf,
  latestOf,
} from './records.ts'
import { type NewItem, Table } from './table.ts'

/** The moment at which the load of a value began. A ticket is valid only in its epoch, which `newEpoch` ends. */
export type Ticket = readonly [epoch: number, revision: Revision]
export const TICKET = { epoch: 0, revision: 1 } as const

export interface SetChange extends NewItem {
  readonly op: 'set'
  readonly ticket: Ticket | null
  /**
   * The id of this set. If a set without a ticket gets no answer, its caller sends a `delete` with the same id. If that
   * delete is applied first, the set is refused.
   */
  readonly writeId: string | null
}

export type Change =
  | SetChange
  | { readonly op: 'delete'; readonly name: string; readonly id: string; readonly writeId: string | null }
  | { readonly op: 'deleteMany'; readonly name: string; readonly ids: readonly string[] }
  | { readonly op: 'invalidate'; readonly name: string; readonly tags: readonly string[] }
  | { readonly op: 'clear'; readonly name: string }
  /** Removes one step of invalid and expired items. */
  | { readonly op: 'trim' }
  /** Makes all tickets invalid. */
  | { readonly op: 'newEpoch' }

export type Command = readonly [budget: number, change: Change]

/**
 * The result of a change.
 *
 * - A boolean tells whether a `set` has stored its item, or whether a `delete` has found a valid item. Other changes
 *   answer true when they are done. A malformed command answers false.
 * - A ticket means that a `set` needs more room than one step could free. The set can be repeated with this ticket.
 * - A number means that a `deleteMany` is unfinished, and tells how many of its ids it has dealt with.
 */
export type Outcome = boolean | Ticket | number
export type Answer = readonly [outcome: Outcome, evicted: number]

export const slice: Slice<Command, Answer> = {
  version: 1,
  applyVersion: 6,
  apply(space, command, meta) {
    if (!Array.isArray(command)) return [false, 0]
    const [budget, change] = command
    if (!isCount(budget) || !isChange(change)) return [false, 0]
    const table = new Table(space, meta, budget)
    const outcome = applyChange(space, table, change)
    // Evict if the caches exceed the budget, which may be lower than that of the previous command.
    table.makeRoom(0)
    table.save()
    return [outcome, table.evicted]
  },
}

function applyChange(space: SliceSpace, table: Table, change: Change): Outcome {
  switch (change.op) {
    case 'set':
      return set(space, table, change)
    case 'delete': {
      const { name, id, writeId } = change
      table.recordInvalidation(invalidationKey(name, 'key', id))
      if (writeId !== null) table.recordInvalidation(invalidationKey(name, 'write', writeId))
      const entry = table.find(name, id)
      return (
        entry !== undefined &&
        table.remove(entry.ref, entry.item) &&
        !awaitsSweep(space, entry.generation, entry.item)
      )
    }
    case 'deleteMany':
      // Record one invalidation for the whole cache instead of one for each key. This refuses the running loads of
      // other keys too. Their stored items stay valid, except for items with more than 256 tags (see wide-items.ts).
      table.recordInvalidation(invalidationKey(change.name, 'all'))
      for (const [at, id] of change.ids.entries()) {
        if (table.isStepOver && at > 0) return at
        const entry = table.find(change.name, id)
        if (entry !== undefined) table.remove(entry.ref, entry.item)
      }
      return true
    case 'invalidate':
      for (const tag of change.tags) {
        table.recordInvalidation(invalidationKey(change.name, 'tag', tag))
        table.beginSweep(change.name, tag)
      }
      return true
    case 'clear':
      table.recordInvalidation(invalidationKey(change.name, 'all'))
      table.beginSweep(change.name)
      return true
    case 'trim':
      table.removeUnusable(0)
      return true
    case 'newEpoch':
      table.beginEpoch()
      return true
  }
}

function set(space: SliceSpace, table: Table, change: SetChange): Outcome {
  const { name, id, tags, ticket, writeId } = change
  if (writeId !== null && space.get(invalidationKey(name, 'write', writeId)) !== undefined) return false
  const oldEntry = table.find(name, id)
  if (ticket !== null) {
    const [epoch, loadedAt] = ticket
    const changedAt = Math.max(
      oldEntry?.item[ITEM.loadedAt] ?? 0,
      latestOf(space, table.floor, invalidationsOf(name, id, tags)),
    )
    if (epoch !== table.epoch || loadedAt < changedAt || loadedAt >= table.revision) return false
    if (oldEntry !== undefined) table.rememberSet(oldEntry.ref, oldEntry.item)
  }
  const added = table.put(change, ticket?.[TICKET.revision], oldEntry)
  if (added === 'done') return true
  // The key has changed, but no item was stored whose revision would show that. Record an invalidation, or a load that
  // began earlier could store the old value.
  if (ticket === null) table.recordInvalidation(invalidationKey(name, 'key', id))
  return added === 'again' && (ticket ?? [table.epoch, table.revision])
}

const isCount = (value: unknown): boolean => Number.isSafeInteger(value) && (value as number) >= 0
const isId = (value: unknown): boolean =>
  typeof value === 'string' && value.length <= MAX_ID_LENGTH && value.isWellFormed()
const areIds = (value: unknown, max: number): boolean =>
  Array.isArray(value) && value.length <= max && value.every(isId)

/** Whether a change is well formed. A slice refuses a malformed command by its answer, and does not throw. */
function isChange(change: Change | undefined): boolean {
  if (change?.op === 'trim' || change?.op === 'newEpoch') return true
  if (!change || !isId(change.name) || change.name.length > MAX_NAME_LENGTH) return false
  if (change.op === 'clear') return true
  if (change.op === 'invalidate') return areIds(change.tags, MAX_INDEXED_TAGS)
  if (change.op === 'deleteMany') return areIds(change.ids, MAX_DELETED_KEYS)
  if (!isId(change.id) || (change.writeId !== null && !isId(change.writeId))) return false
  if (change.op !== 'set') return change.op === 'delete'
  const { key, value, valueBytes, ttlMs, tags, ticket } = change
  return (
    (key === null || typeof key === 'string') &&
    (ticket === null || isCount(ticket?.[TICKET.revision])) &&
    typeof change.byteKinds === 'string' &&
    value !== undefined &&
    isCount(valueBytes) &&
    isCount(ttlMs) &&
    ttlMs <= MAX_TTL_SECONDS * 1000 &&
    areIds(tags, MAX_INDEXED_TAGS)
  )
}
