/**
 * A view of one space, kept while the state changes (copy on write). Before a record changes or is removed for
 * the first time after the view was opened, it is saved for every view whose reader has not passed its key.
 *
 * A record whose revision is not above that of the view has not changed since; one that was created later did not
 * exist. So new keys cost nothing, and most changes need no map look-up. The saved bytes count against a budget that
 * readers share. When it is exceeded, the oldest view is dropped with everything that it holds, and its reader gets
 * an error when it continues: abandoned readers are dropped before active ones.
 */
import { addToHeap, removeFirst } from '../../base/heap.ts'
import { codeUnitAt } from '../../codec/index.ts'
import type { Columns } from './columns.ts'
import { keyAt, revisionAt } from './columns.ts'
import type { Keyspace } from './keyspace.ts'
import type { Order } from './order.ts'
import { isBefore } from './order.ts'
import type { RawRecord } from './values.ts'
import { rawAt } from './values.ts'

/** Memory of a saved record in addition to its key and value. */
const OVERHEAD_BYTES = 160

/** Cost of a view without saved records, so that the number of views is limited, too. */
const OPEN_BYTES = 1024

/** The memory limit that readers share. */
export interface Budget {
  readonly limitBytes: number
  heldBytes: number
  /** Oldest first. */
  readonly readers: Set<ViewReader>
}

/** Views that are read together, and are dropped together. */
export interface ViewReader {
  readonly budget: Budget
  readonly views: Set<CowView>
  /** How often records were requested. */
  reads: number
  /** Set if the reader works through pages in another process: it seems idle while it is in use. */
  pagedView: { readonly space: Keyspace | undefined } | undefined
  /** Why the reader cannot continue; undefined while it can. */
  lost: Loss | undefined
}

/** Too much has changed; nothing was read for this many ms; or the node has closed. */
export type Loss = 'limit' | { readonly idleMs: number } | 'closed'

interface Kept {
  readonly record: RawRecord
  readonly bytes: number
  /** The key has been removed from the space's order, and is in `gone`. */
  gone: boolean
}

export interface CowView {
  /** Revision of the store when the view was opened. */
  readonly revision: number
  readonly prefix: string
  readonly reader: ViewReader
  /** All open views of its space, including itself. */
  readonly siblings: Set<CowView>
  /** All keys up to this one have been read; if `inclusive`, the key itself has not. */
  bound: string
  inclusive: boolean
  /** Saved records by key; in several maps, because a large one takes long to grow. */
  kept: (Map<string, Kept> | undefined)[]
  keptCount: number
  /** Size of the saved records. */
  heldBytes: number
  /** Keys that were removed since the view was opened, as a heap that begins with the first one in key order. */
  gone: string[]
  /** Called once, when the view is closed. */
  readonly closed: () => void
}

export const createBudget = (limitBytes: number): Budget => ({
  limitBytes,
  heldBytes: 0,
  readers: new Set(),
})

export const createReader = (budget: Budget): ViewReader => ({
  budget,
  views: new Set(),
  reads: 0,
  pagedView: undefined,
  lost: undefined,
})

/** Opens a view of all keys of a space from `bound` on or, if not `inclusive`, after it. */
export function openCowView(
  reader: ViewReader,
  siblings: Set<CowView>,
  revision: number,
  prefix: string,
  bound: string,
  inclusive: boolean,
  closed: () => void,
): CowView {
  const past = { kept: [], keptCount: 0, heldBytes: 0, gone: [] }
  const view: CowView = { revision, prefix, reader, siblings, bound, inclusive, closed, ...past }
  const { budget, views } = reader
  siblings.add(view)
  views.add(view)
  budget.readers.add(reader)
  budget.heldBytes += OPEN_BYTES
  keepWithin(budget)
  return view
}

/** Releases all saved records immediately, whatever their number. */
export function closeCowView(view: CowView): void {
  const { reader, siblings } = view
  const { budget, views } = reader
  if (!views.delete(view)) return
  if (views.size === 0) budget.readers.delete(reader)
  siblings.delete(view)
  budget.heldBytes -= OPEN_BYTES + view.heldBytes
  view.heldBytes = 0
  view.kept = []
  view.keptCount = 0
  view.gone = []
  view.closed()
}

/** Frees the memory of a reader, which gets an error when it continues. */
export function dropReader(reader: ViewReader, why: Loss): void {
  reader.lost = why
  for (const view of reader.views) closeCowView(view)
}

function keepWithin(budget: Budget): void {
  for (const reader of budget.readers) {
    if (budget.heldBytes <= budget.limitBytes) return
    dropReader(reader, 'limit')
  }
}

const KEPT_MAPS = 64

/** Chosen by the end of the key, where keys differ most. */
function keptMap(view: CowView, key: string): Map<string, Kept> {
  const units = key.length
  const last = codeUnitAt(key, units - 1)
  const h = units < 3 ? last : last * 7 + codeUnitAt(key, units - 2) * 31 + codeUnitAt(key, units - 3)
  return (view.kept[h % KEPT_MAPS] ??= new Map())
}

/** The part of a space that this file needs. */
interface SpaceParts {
  readonly columns: Columns
  readonly order: Order
  /** A set, because one may close while the others are notified of a change. */
  readonly views: ReadonlySet<CowView>
}

export function keepBeforeChange(space: SpaceParts, slot: number): void {
  const key = keyAt(space.columns, slot)
  const revision = revisionAt(space.columns, slot)
  for (const view of space.views) {
    if (revision <= view.revision && isAhead(space, view, key)) keep(space, view, slot, false)
  }
}

export function keepBeforeRemoval(space: SpaceParts, slot: number): void {
  const key = keyAt(space.columns, slot)
  const revision = revisionAt(space.columns, slot)
  for (const view of space.views) {
    if (!isAhead(space, view, key)) continue
    if (revision <= view.revision) {
      keep(space, view, slot, true)
      continue
    }
    const kept = keptMap(view, key).get(key)
    if (kept !== undefined && !kept.gone) {
      kept.gone = true
      addToHeap(view.gone, key, beforeIn(space.order))
    }
  }
}

/** The first removed key that has not been read; undefined when there is none. */
export const firstGone = (view: CowView): string | undefined => view.gone[0]

export function dropFirstGone(order: Order, view: CowView): void {
  removeFirst(view.gone, beforeIn(order))
}

/** The saved record of a key, as it was when the view was opened, if there is one. It is then no longer kept. */
export function takeKept(view: CowView, key: string): RawRecord | undefined {
  if (view.keptCount === 0) return undefined
  const map = keptMap(view, key)
  const kept = map.get(key)
  if (kept === undefined) return undefined
  map.delete(key)
  view.keptCount--
  hold(view, -kept.bytes)
  return kept.record
}

function hold(view: CowView, bytes: number): void {
  view.heldBytes += bytes
  view.reader.budget.heldBytes += bytes
}

/** Whether the reader of the view has not reached this key yet. */
function isAhead(space: SpaceParts, view: CowView, key: string): boolean {
  if (!key.startsWith(view.prefix)) return false
  return isBefore(space.order, view.bound, key) || (view.inclusive && key === view.bound)
}

function keep(space: SpaceParts, view: CowView, slot: number, gone: boolean): void {
  const record = rawAt(space.columns, slot)
  const bytes = OVERHEAD_BYTES + record.key.length + record.envelope.content.length
  const map = keptMap(view, record.key)
  const { size } = map
  // A record is saved a second time if its first change was undone.
  if (map.set(record.key, { record, bytes, gone }).size > size) {
    hold(view, bytes)
    view.keptCount++
  }
  if (gone) addToHeap(view.gone, record.key, beforeIn(space.order))
  keepWithin(view.reader.budget)
}

const beforeIn =
  (order: Order) =>
  (a: string, b: string): boolean =>
    isBefore(order, a, b)
