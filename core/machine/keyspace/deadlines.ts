/**
 * The deadlines of the keys of a space: a heap of slots. Each slot knows its index, so a key that is touched moves
 * instead of leaving a stale node behind: the heap is as large as the number of keys that expire, and finding due keys
 * costs only as much as there are.
 *
 * Moving a node mostly waits for memory. So a node has four children, and holds a copy of its deadline: a level is read
 * in one access, and no row is.
 */
import type { Columns } from './columns.ts'
import { expiresAt as deadlineOf, placeAt, revisionAt, setExpiresAt, setPlace } from './columns.ts'

const CHILDREN = 4
const PAGE_BITS = 10
const PAGE_NODES = 1 << PAGE_BITS
const PAGE_MASK = PAGE_NODES - 1

export interface Deadlines {
  /** The nodes in heap order, in pages, so that growth copies nothing. */
  readonly slots: Int32Array[]
  readonly times: Float64Array[]
  /** Whether keys with equal deadlines are ordered by revision, and therefore in the same way on every node. */
  readonly ordersTies: boolean
  size: number
}

export const createDeadlines = (ordersTies: boolean): Deadlines => ({
  slots: [],
  times: [],
  ordersTies,
  size: 0,
})

/** Sets when a slot is due; 0: never. */
export function schedule(heap: Deadlines, columns: Columns, slot: number, expiresAt: number): void {
  const was = deadlineOf(columns, slot)
  if (was === 0 && expiresAt === 0) return
  setExpiresAt(columns, slot, expiresAt)
  if (expiresAt === 0) removeNode(heap, columns, placeAt(columns, slot))
  else settle(heap, columns, slot, was === 0 ? addNode(heap) : placeAt(columns, slot))
}

/** The slot due first, or -1. */
export const earliest = (heap: Deadlines): number => (heap.size === 0 ? -1 : slotAt(heap, 0))

/** Up to `limit` slots that are due at `time`, in no particular order; visits only those and their children. */
export function collectSlots(heap: Deadlines, time: number, limit: number): number[] {
  const found: number[] = []
  const open = [0]
  while (open.length > 0 && found.length < limit) {
    const at = open.pop()!
    if (at >= heap.size || timeAt(heap, at) > time) continue
    found.push(slotAt(heap, at))
    for (let child = CHILDREN; child > 0; child--) open.push(CHILDREN * at + child)
  }
  return found
}

/** Returns the index of a new last node. */
function addNode(heap: Deadlines): number {
  if (heap.size >>> PAGE_BITS === heap.slots.length) {
    heap.slots.push(new Int32Array(PAGE_NODES))
    heap.times.push(new Float64Array(PAGE_NODES))
  }
  return heap.size++
}

function removeNode(heap: Deadlines, columns: Columns, at: number): void {
  const last = --heap.size
  if (at !== last) settle(heap, columns, slotAt(heap, last), at)
  const pages = (heap.size + PAGE_MASK) >>> PAGE_BITS
  // One spare page is kept, so that a heap at the boundary of a page does not create and drop it each time.
  if (heap.slots.length <= pages + 1) return
  heap.slots.pop()
  heap.times.pop()
}

/** Puts a slot into the node at `from`, and moves it up or down to where its deadline belongs. */
function settle(heap: Deadlines, columns: Columns, slot: number, from: number): void {
  let at = from
  put(heap, columns, at, slot, deadlineOf(columns, slot))
  while (at > 0) {
    const parent = ((at - 1) / CHILDREN) | 0
    if (!isBefore(heap, columns, at, parent)) break
    swap(heap, columns, at, parent)
    at = parent
  }
  for (let first = CHILDREN * at + 1; first < heap.size; first = CHILDREN * at + 1) {
    const end = Math.min(first + CHILDREN, heap.size)
    let least = at
    for (let child = first; child < end; child++) if (isBefore(heap, columns, child, least)) least = child
    if (least === at) break
    swap(heap, columns, at, least)
    at = least
  }
}

function isBefore(heap: Deadlines, columns: Columns, a: number, b: number): boolean {
  const timeA = timeAt(heap, a)
  const timeB = timeAt(heap, b)
  if (timeA !== timeB || !heap.ordersTies) return timeA < timeB
  return revisionAt(columns, slotAt(heap, a)) < revisionAt(columns, slotAt(heap, b))
}

const slotAt = (heap: Deadlines, at: number): number => heap.slots[at >>> PAGE_BITS]![at & PAGE_MASK]!

const timeAt = (heap: Deadlines, at: number): number => heap.times[at >>> PAGE_BITS]![at & PAGE_MASK]!

function swap(heap: Deadlines, columns: Columns, a: number, b: number): void {
  const slot = slotAt(heap, a)
  const time = timeAt(heap, a)
  put(heap, columns, a, slotAt(heap, b), timeAt(heap, b))
  put(heap, columns, b, slot, time)
}

function put(heap: Deadlines, columns: Columns, at: number, slot: number, time: number): void {
  heap.slots[at >>> PAGE_BITS]![at & PAGE_MASK] = slot
  heap.times[at >>> PAGE_BITS]![at & PAGE_MASK] = time
  setPlace(columns, slot, at)
}
