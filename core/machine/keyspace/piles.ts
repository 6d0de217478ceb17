/**
 * Speeds up the replay of a long log at a node's start, by putting off the sorting of keys.
 *
 * To be read in key order, a set of keys has an `Order`, which is a list of sorted arrays called chunks. Normally,
 * added and removed keys are soon merged into the chunks. During a long replay they are instead only put on piles,
 * which takes a fraction of the time. A pile is an unsorted list of the changes in one range of keys. To "sort a pile"
 * means to merge its changes into the chunks, which leaves the pile empty.
 *
 * A reader sorts only the piles that it reaches, so it does not have to wait for all keys. For example, if the piles
 * begin at '', 'g' and 'p', a scan of ten keys from 'h' on sorts the second pile. It sorts the third pile only if it
 * has not found enough keys by then.
 *
 * After the replay, the node calls `dropPile` (through `sortDeferred` in keyspace.ts) until no pile is left.
 */
import { type Order, countBetween, countIn, heapBytesOf, isBefore, mergeKeys } from './order.ts'

/** A pile is split when it has this many added keys. Sorting a pile of this size takes a few milliseconds. */
const PILE_KEYS = 4096
/**
 * A pile is sorted when it has this many removed keys. The limit is low because a reader that finds no keys left in a
 * pile's range goes on to the next pile, and so may have to sort any number of such piles.
 */
const REMOVED_KEYS = 256
/** A pile is split at the median of a sample of this many keys. */
const SAMPLE_KEYS = 15

/** Tells whether a key exists now. A pile cannot tell, because it does not keep the sequence of adds and removals. */
type Exists = (key: string) => boolean

/** The changes that are not in the chunks yet, for the keys from `from` up to the `from` of the next pile. */
interface Pile {
  readonly from: string
  added: string[]
  removed: string[]
}

export interface Piles {
  /** The piles, in ascending order of `from`. The list is never empty, and its first pile begins at the empty key. */
  readonly list: Pile[]
  /**
   * Where the range of the last pile ends. Keys from here on are sorted in the normal way. Undefined until `dropPile`
   * has dropped a pile.
   */
  end: string | undefined
}

export const createPiles = (): Piles => ({ list: [{ from: '', added: [], removed: [] }], end: undefined })

/** Whether changes of this key belong on a pile. */
export const isPiled = (order: Order, key: string): boolean =>
  order.piles !== undefined && (order.piles.end === undefined || isBefore(order, key, order.piles.end))

/**
 * Puts an added or removed key on its pile. `isPiled` must be true for the key. Returns true if the pile is now full,
 * and the caller should then call `relieve`.
 */
export function addToPile(order: Order, key: string, isAdded: boolean): boolean {
  if (isAdded) countIn(order, key)
  else order.heapBytes -= heapBytesOf(key)
  const pile = order.piles!.list[pileOf(order, key)]!
  return isAdded ? pile.added.push(key) >= PILE_KEYS : pile.removed.push(key) >= REMOVED_KEYS
}

/**
 * Makes room in the full pile of this key. Splits the pile in two, or sorts it if it has too many removed keys or
 * cannot be split.
 */
export function relieve(order: Order, key: string, exists: Exists): void {
  const { list } = order.piles!
  const at = pileOf(order, key)
  const pile = list[at]!
  if (pile.removed.length >= REMOVED_KEYS) return sortPile(order, pile, exists)
  const from = medianOf(order, pile.added)
  if (from === pile.from) return sortPile(order, pile, exists)
  const [added, addedAfter] = split(order, pile.added, from)
  const [removed, removedAfter] = split(order, pile.removed, from)
  list.splice(at, 1, { from: pile.from, added, removed }, { from, added: addedAfter, removed: removedAfter })
}

/** Sorts the last pile, and drops it. Returns false if there was none. */
export function dropPile(order: Order, exists: Exists): boolean {
  const { piles } = order
  if (piles === undefined) return false
  const pile = piles.list.pop()!
  sortPile(order, pile, exists)
  piles.end = pile.from
  if (piles.list.length === 0) order.piles = undefined
  return true
}

/** Sorts piles, from `bound` upwards, until the first `count` keys from `bound` on can be read from the chunks. */
export function sortFrom(order: Order, bound: string, count: number, exists: Exists): void {
  if (!isPiled(order, bound)) return
  const { list } = order.piles!
  for (let at = pileOf(order, bound); at < list.length; at++) {
    sortPile(order, list[at]!, exists)
    const next = list[at + 1]
    if (next !== undefined && countBetween(order, bound, next.from) >= count) return
  }
}

/**
 * Sorts piles, from `bound` downwards, until the last `count` keys before `bound` can be read from the chunks. If
 * `bound` is undefined, begins at the end of all keys.
 */
export function sortBefore(order: Order, bound: string | undefined, count: number, exists: Exists): void {
  if (order.piles === undefined) return
  const { list } = order.piles
  for (let at = bound === undefined ? list.length - 1 : pileOf(order, bound); at >= 0; at--) {
    sortPile(order, list[at]!, exists)
    const end = bound ?? `${order.chunks.at(-1)?.at(-1) ?? ''}\0`
    if (countBetween(order, list[at]!.from, end) >= count) return
  }
}

/**
 * Helps to count the keys from `from` up to, but not including, `to`. Returns the added minus the removed keys on the
 * piles in that range. The piles at both ends may reach beyond the range, so they are sorted first. The caller must
 * therefore count the keys in the chunks after this call.
 */
export function countPiled(order: Order, from: string, to: string, exists: Exists): number {
  if (!isPiled(order, from)) return 0
  const { list } = order.piles!
  const first = pileOf(order, from)
  const last = pileOf(order, to)
  sortPile(order, list[first]!, exists)
  sortPile(order, list[last]!, exists)
  return list.slice(first, last).reduce((sum, { added, removed }) => sum + added.length - removed.length, 0)
}

/** Returns the position in the list of the last pile that begins at or before this key. */
function pileOf(order: Order, key: string): number {
  const { list } = order.piles!
  let low = 0
  let high = list.length
  while (high - low > 1) {
    const middle = (low + high) >>> 1
    if (isBefore(order, key, list[middle]!.from)) high = middle
    else low = middle
  }
  return low
}

function sortPile(order: Order, pile: Pile, exists: Exists): void {
  const { added, removed } = pile
  if (added.length + removed.length === 0) return
  pile.added = []
  pile.removed = []
  mergeKeys(order, added.concat(removed), removed.length > 0 ? exists : undefined)
}

function medianOf(order: Order, keys: readonly string[]): string {
  const step = Math.floor(keys.length / SAMPLE_KEYS)
  const sample = Array.from({ length: SAMPLE_KEYS }, (_, at) => keys[at * step]!)
  return sample.sort((a, b) => (isBefore(order, a, b) ? -1 : 1))[SAMPLE_KEYS >> 1]!
}

function split(order: Order, keys: readonly string[], bound: string): [before: string[], rest: string[]] {
  const before: string[] = []
  const rest: string[] = []
  for (const key of keys) (isBefore(order, key, bound) ? before : rest).push(key)
  return [before, rest]
}
