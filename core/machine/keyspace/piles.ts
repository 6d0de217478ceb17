/**
 * Changes of the key order that a replay has left unsorted. They are only distributed over piles, each for a range of
 * keys, which takes a fraction of the time. A reader sorts the piles that it reaches, so it never waits for all keys.
 */
import { type Order, countBetween, countIn, heapBytesOf, isBefore, mergeKeys } from './order.ts'

/** A pile with so many added keys is split; sorting it takes a few milliseconds. */
const PILE_KEYS = 4096
/** A pile with so many removed keys is sorted: a reader passes over any number of piles whose keys are gone. */
const REMOVED_KEYS = 256
/** A pile is split at the median of this many keys. */
const SAMPLE_KEYS = 15

type Exists = (key: string) => boolean

/** All changes of the keys from `from` on and before the next pile that the chunks of the order lack. */
interface Pile {
  readonly from: string
  added: string[]
  removed: string[]
}

export interface Piles {
  /** Never empty; ascending, and the first begins at the empty key. */
  readonly list: Pile[]
  /** Where the last pile ends; undefined if it has no end. */
  end: string | undefined
}

export const createPiles = (): Piles => ({ list: [{ from: '', added: [], removed: [] }], end: undefined })

/** Whether changes of this key belong on a pile. */
export const isPiled = (order: Order, key: string): boolean =>
  order.piles !== undefined && (order.piles.end === undefined || isBefore(order, key, order.piles.end))

/** Notes a change of a key that `isPiled`. Returns true when the caller should call `relieve`. */
export function addToPile(order: Order, key: string, isAdded: boolean): boolean {
  if (isAdded) countIn(order, key)
  else order.heapBytes -= heapBytesOf(key)
  const pile = order.piles!.list[pileOf(order, key)]!
  return isAdded ? pile.added.push(key) >= PILE_KEYS : pile.removed.push(key) >= REMOVED_KEYS
}

/** Splits or sorts the full pile of this key. */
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

/** Sorts piles until the chunks have the first `count` keys from `bound` on. */
export function sortFrom(order: Order, bound: string, count: number, exists: Exists): void {
  if (!isPiled(order, bound)) return
  const { list } = order.piles!
  for (let at = pileOf(order, bound); at < list.length; at++) {
    sortPile(order, list[at]!, exists)
    const next = list[at + 1]
    if (next !== undefined && countBetween(order, bound, next.from) >= count) return
  }
}

/** Sorts piles until the chunks have the last `count` keys before `bound`, or of all keys if it is undefined. */
export function sortBefore(order: Order, bound: string | undefined, count: number, exists: Exists): void {
  if (order.piles === undefined) return
  const { list } = order.piles
  for (let at = bound === undefined ? list.length - 1 : pileOf(order, bound); at >= 0; at--) {
    sortPile(order, list[at]!, exists)
    const end = bound ?? `${order.chunks.at(-1)?.at(-1) ?? ''}\0`
    if (countBetween(order, list[at]!.from, end) >= count) return
  }
}

/** What the piles add to the number of keys that the chunks have from one bound on and before another. */
export function countPiled(order: Order, from: string, to: string, exists: Exists): number {
  if (!isPiled(order, from)) return 0
  const { list } = order.piles!
  const first = pileOf(order, from)
  const last = pileOf(order, to)
  sortPile(order, list[first]!, exists)
  sortPile(order, list[last]!, exists)
  return list.slice(first, last).reduce((sum, { added, removed }) => sum + added.length - removed.length, 0)
}

/** The last pile that does not begin after this key. */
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
