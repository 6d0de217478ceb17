/**
 * Lets an iterator or a snapshot read the keys as they were at one moment, while writes go on. Copying all keys would
 * cost too much, so a view copies a record only just before a write changes or removes it ("copy on write").
 * keyspace.ts calls `keepBeforeChange` and `keepBeforeRemoval` for that. view.ts does the reading.
 *
 * A view covers one space (a set of keys), and is read in key order. It remembers the store's revision, the counter of
 * writes, at which it was opened. A record is saved only if the view has not read its key yet, and the record's
 * revision is not above the view's. A higher revision means that the key is new, or that its old record is already
 * saved. So new keys cost nothing, and most changes need no look-up in a map.
 *
 * For example, a view was opened at revision 100 and has read up to the key `m`. A write to `c` saves nothing. The
 * first write to `x` saves its record of revision 90, and later writes to `x` save nothing.
 *
 * A reader is a group of views that are read together, such as the views of all spaces for a snapshot. The saved
 * records count against a budget that several readers can share. When the budget is exceeded, the oldest reader is
 * dropped, because it is the most likely to be abandoned. It gets an error when it continues.
 *
 * A slot is the number under which a space stores a key's record.
 */
import { addToHeap, removeFirst } from '../../base/heap.ts'
import { codeUnitAt } from '../../codec/index.ts'
import { type Columns, keyAt, revisionAt } from './columns.ts'
import type { Keyspace } from './keyspace.ts'
import { type Order, isBefore } from './order.ts'
import { type RawRecord, rawAt } from './values.ts'

/** Memory of a saved record in addition to its key and value. */
const OVERHEAD_BYTES = 160

/** What each open view is charged even without saved records, so that the budget also limits the number of views. */
const OPEN_BYTES = 1024

/** The memory limit that readers share. */
export interface Budget {
  readonly limitBytes: number
  heldBytes: number
  /** The readers that have an open view, oldest first. */
  readonly readers: Set<ViewReader>
}

/** Views that are read together, and are dropped together. */
export interface ViewReader {
  readonly budget: Budget
  readonly views: Set<CowView>
  /** Counts the uses of the reader. If the number stops rising, the reader is taken to be idle. */
  reads: number
  /**
   * Set if the records are sent in pages to another process. While that process works through a page, `reads` does not
   * rise, so the reader may seem idle although it is in use.
   */
  pagedView: { readonly space: Keyspace | undefined } | undefined
  /** Why the reader cannot continue; undefined while it can. */
  lost: Loss | undefined
}

/**
 * Why a reader was dropped: the budget was exceeded, nothing was read for `idleMs`, the node has freed its data to load
 * a snapshot, or the node has closed.
 */
export type Loss = 'limit' | { readonly idleMs: number } | 'freed' | 'closed'

/** A saved record, as it was when the view was opened. */
interface Kept {
  readonly record: RawRecord
  readonly bytes: number
  /** True if the key has been removed from the space, and was therefore added to the view's heap `gone`. */
  gone: boolean
}

/**
 * An open view. `keptCount` is the number of records in `kept`, and `heldBytes` is the sum of their `bytes`. The
 * budget's `heldBytes` is the sum of `OPEN_BYTES` and `heldBytes` over all of its open views.
 */
export interface CowView {
  /** Revision of the store when the view was opened. */
  readonly revision: number
  readonly prefix: string
  readonly reader: ViewReader
  /** All open views of its space, including itself. */
  readonly siblings: Set<CowView>
  /** The reading position. The keys after `bound` are still to be read, and so is `bound` itself if `inclusive`. */
  bound: string
  inclusive: boolean
  /** The saved records by key. They are spread over several maps, because one large map takes long to grow. */
  kept: (Map<string, Kept> | undefined)[]
  keptCount: number
  /** Size of the saved records. */
  heldBytes: number
  /**
   * The keys of saved records that have been removed from the space. Reading walks through the space's present keys,
   * and would otherwise miss them. This is a heap, with the first key in key order on top.
   */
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

/** Opens a view of the keys with `prefix`, from `bound` on. The key `bound` itself is included only if `inclusive`. */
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

/** Closes a view, and releases all of its saved records at once. Does nothing if the view is already closed. */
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
export function dropReader(reader: ViewReader, loss: Loss): void {
  reader.lost = loss
  for (const view of reader.views) closeCowView(view)
}

/** Drops readers, oldest first, until the budget is no longer exceeded. */
function keepWithin(budget: Budget): void {
  for (const reader of budget.readers) {
    if (budget.heldBytes <= budget.limitBytes) return
    dropReader(reader, 'limit')
  }
}

const KEPT_MAPS = 64

/**
 * Returns the map in which a key's record is saved. The map is chosen by the end of the key, where keys differ most.
 */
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
  /** The open views. This is a set, because a view may be closed and removed during a loop over the views. */
  readonly views: ReadonlySet<CowView>
}

/** Saves the record in `slot` for each view that still needs it. Call this before the record changes. */
export function keepBeforeChange(space: SpaceParts, slot: number): void {
  const key = keyAt(space.columns, slot)
  const revision = revisionAt(space.columns, slot)
  for (const view of space.views) {
    if (revision <= view.revision && isAhead(space, view, key)) keep(space, view, slot, false)
  }
}

/**
 * Like `keepBeforeChange`, before a key is removed. Also adds the key to `gone`, even if an earlier change has already
 * saved the record.
 */
export function keepBeforeRemoval(space: SpaceParts, slot: number): void {
  const key = keyAt(space.columns, slot)
  const revision = revisionAt(space.columns, slot)
  for (const view of space.views) {
    if (!isAhead(space, view, key)) continue
    if (revision <= view.revision) {
      keep(space, view, slot, true)
      continue
    }
    const keptEntry = keptMap(view, key).get(key)
    if (keptEntry !== undefined && !keptEntry.gone) {
      keptEntry.gone = true
      addToHeap(view.gone, key, beforeIn(space.order))
    }
  }
}

/** The first removed key that has not been read; undefined when there is none. */
export const firstGone = (view: CowView): string | undefined => view.gone[0]

export function dropFirstGone(order: Order, view: CowView): void {
  removeFirst(view.gone, beforeIn(order))
}

/** Removes the saved record of a key from the view, and returns it. Returns undefined if there is none. */
export function takeKept(view: CowView, key: string): RawRecord | undefined {
  if (view.keptCount === 0) return undefined
  const map = keptMap(view, key)
  const keptEntry = map.get(key)
  if (keptEntry === undefined) return undefined
  map.delete(key)
  view.keptCount--
  hold(view, -keptEntry.bytes)
  return keptEntry.record
}

/** Charges bytes to the view and its budget. A negative number gives them back. */
function hold(view: CowView, bytes: number): void {
  view.heldBytes += bytes
  view.reader.budget.heldBytes += bytes
}

/** Whether the key has the view's prefix, and is still to be read. */
function isAhead(space: SpaceParts, view: CowView, key: string): boolean {
  if (!key.startsWith(view.prefix)) return false
  return isBefore(space.order, view.bound, key) || (view.inclusive && key === view.bound)
}

function keep(space: SpaceParts, view: CowView, slot: number, gone: boolean): void {
  const record = rawAt(space.columns, slot)
  const bytes = OVERHEAD_BYTES + record.key.length + record.envelope.content.length
  const map = keptMap(view, record.key)
  const { size } = map
  // Count the record only if it is new to the map. A failed command's change may have been undone, which gives the
  // record its old revision back. The next change then saves the record a second time.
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
