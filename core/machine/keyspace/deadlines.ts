/**
 * Finds the keys whose TTL has ended, without looking at all keys of a space (one set of keys). A deadline is the time
 * at which a key expires. From then on, the key is "due". A key is identified by its slot, which is the number of its
 * record in columns.ts.
 *
 * The keys that have a deadline form a min-heap, so the earliest deadline is at the root. "Node" here means a node of
 * that heap. Each record stores the index of its node (`placeAt`). When a key's deadline changes, its node can
 * therefore be found and moved, and no outdated node is left behind. So the heap has exactly one node for each key with
 * a deadline.
 *
 * Moving a node spends most of its time waiting for memory. To need fewer accesses, a node has four children instead of
 * two, and holds a copy of its key's deadline. The children of node `i` are the nodes `4i + 1` to `4i + 4`. Their
 * deadlines lie side by side, and can be compared without reading the records.
 */
import type { Columns } from './columns.ts'
import { expiresAt as deadlineOf, placeAt, revisionAt, setExpiresAt, setPlace } from './columns.ts'

const CHILDREN = 4
const PAGE_BITS = 10
const PAGE_NODES = 1 << PAGE_BITS
const PAGE_MASK = PAGE_NODES - 1

export interface Deadlines {
  /** The slot and the deadline of each node. Both lists are divided into pages, so that growing copies no nodes. */
  readonly slots: Int32Array[]
  readonly times: Float64Array[]
  /**
   * Whether keys with equal deadlines are ordered by the revision of their last change. All members of the cluster then
   * order them in the same way, however their heaps were built.
   */
  readonly ordersTies: boolean
  size: number
}

export const createDeadlines = (ordersTies: boolean): Deadlines => ({
  slots: [],
  times: [],
  ordersTies,
  size: 0,
})

/** Sets a key's deadline, both in its record and in the heap. An `expiresAt` of 0 removes the deadline. */
export function schedule(heap: Deadlines, columns: Columns, slot: number, expiresAt: number): void {
  const was = deadlineOf(columns, slot)
  if (was === 0 && expiresAt === 0) return
  setExpiresAt(columns, slot, expiresAt)
  if (expiresAt === 0) removeNode(heap, columns, placeAt(columns, slot))
  else settle(heap, columns, slot, was === 0 ? addNode(heap) : placeAt(columns, slot))
}

/** Returns the slot with the earliest deadline, or -1 if the heap is empty. */
export const earliest = (heap: Deadlines): number => (heap.size === 0 ? -1 : slotAt(heap, 0))

/**
 * Returns up to `limit` slots that are due at `time`, in no particular order. If a node is not due, no node below it is
 * due either. So the search visits only the root, the due nodes and their children.
 */
export function collectSlots(heap: Deadlines, time: number, limit: number): number[] {
  const dueSlots: number[] = []
  const open = [0]
  while (open.length > 0 && dueSlots.length < limit) {
    const at = open.pop()!
    if (at >= heap.size || timeAt(heap, at) > time) continue
    dueSlots.push(slotAt(heap, at))
    for (let child = CHILDREN; child > 0; child--) open.push(CHILDREN * at + child)
  }
  return dueSlots
}

/** Makes room for a node at the end of the heap, and returns its index. The caller must fill the node. */
function addNode(heap: Deadlines): number {
  if (heap.size >>> PAGE_BITS === heap.slots.length) {
    heap.slots.push(new Int32Array(PAGE_NODES))
    heap.times.push(new Float64Array(PAGE_NODES))
  }
  return heap.size++
}

/** Removes the node at index `at`, by moving the heap's last node into its place. */
function removeNode(heap: Deadlines, columns: Columns, at: number): void {
  const last = --heap.size
  if (at !== last) settle(heap, columns, slotAt(heap, last), at)
  const pages = (heap.size + PAGE_MASK) >>> PAGE_BITS
  // Drop the last page only if two pages are unused. Without a spare page, a heap whose size goes up and down at a page
  // boundary would create and drop a page each time.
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
