/**
 * The commands of the cache. Each carries the budget that its node has computed, so members may have different options and
 * quotas, and still evict the same items.
 */
import { MAX_TTL_SECONDS } from '../../core/base/time.ts'
import type { Revision, Slice, SliceSpace } from '../../core/plugin.ts'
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

/** The moment at which the load of a value began. */
export type Ticket = readonly [epoch: number, revision: Revision]
export const TICKET = { epoch: 0, revision: 1 } as const

export interface SetChange extends NewItem {
  readonly op: 'set'
  readonly ticket: Ticket | null
  /** The id of this set. A `delete` with the same id that is applied first cancels it. */
  readonly writeId: string | null
}

export type Change =
  | SetChange
  | { readonly op: 'delete'; readonly name: string; readonly id: string; readonly writeId: string | null }
  | { readonly op: 'deleteMany'; readonly name: string; readonly ids: readonly string[] }
  | { readonly op: 'invalidate'; readonly name: string; readonly tags: readonly string[] }
  | { readonly op: 'clear'; readonly name: string }
  | { readonly op: 'trim' }
  /** Makes all tickets invalid. */
  | { readonly op: 'newEpoch' }

export type Command = readonly [budget: number, change: Change]

/**
 * Whether an item was stored or deleted; the ticket for another attempt of a `set` that needs more room; or how many
 * keys an unfinished `deleteMany` has passed.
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
      const found = table.find(name, id)
      return (
        found !== undefined &&
        table.remove(found.ref, found.item) &&
        !awaitsSweep(space, found.generation, found.item)
      )
    }
    case 'deleteMany':
      // One invalidation of the whole cache replaces one for each key.
      table.recordInvalidation(invalidationKey(change.name, 'all'))
      for (const [at, id] of change.ids.entries()) {
        if (table.isStepOver && at > 0) return at
        const found = table.find(change.name, id)
        if (found !== undefined) table.remove(found.ref, found.item)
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
  const found = table.find(name, id)
  if (ticket !== null) {
    const [epoch, loadedAt] = ticket
    const changedAt = Math.max(
      found?.item[ITEM.loadedAt] ?? 0,
      latestOf(space, table.floor, invalidationsOf(name, id, tags)),
    )
    if (epoch !== table.epoch || loadedAt < changedAt || loadedAt >= table.revision) return false
    if (found !== undefined) table.rememberSet(found.ref, found.item)
  }
  const added = table.put(change, ticket?.[TICKET.revision], found)
  if (added === 'done') return true
  // No item shows that the key has changed, so an earlier load could store the old value.
  if (ticket === null) table.recordInvalidation(invalidationKey(name, 'key', id))
  return added === 'again' && (ticket ?? [table.epoch, table.revision])
}

const isCount = (found: unknown): boolean => Number.isSafeInteger(found) && (found as number) >= 0
const isId = (found: unknown): boolean =>
  typeof found === 'string' && found.length <= MAX_ID_LENGTH && found.isWellFormed()
const areIds = (found: unknown, max: number): boolean =>
  Array.isArray(found) && found.length <= max && found.every(isId)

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
