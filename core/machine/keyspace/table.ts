/**
 * Finds a key's slot, which is the number of its record in columns.ts. This is a hash table in typed arrays. One
 * position in it takes 8 bytes, where an entry of a `Map` takes 30.
 *
 * Each position holds a pair: the hash of a key, and its slot. The lower bits of the hash give the key's "home"
 * position. If that position is taken, the pair goes into the next free one (linear probing). So a search starts at the
 * home position, and ends at the key or at a free position. Because the hash is in the pair, a search reads a record
 * only if the hash matches, and growing reads no records. That matters because a look-up among millions of keys spends
 * most of its time waiting for memory.
 *
 * Doubling one array with a million keys takes tens of milliseconds, during which all writes would wait. So a large
 * table consists of 256 small ones, called shards. The upper bits of the hash choose the shard. A shard doubles when
 * its load (the fraction of its positions in use) exceeds a limit. Each shard has a different limit. The shards fill
 * evenly, so with a common limit they would all double at about the same time.
 */
import { type Columns, keyAt } from './columns.ts'

const SHARD_BITS = 8
/** A table has a single shard until it exceeds this many keys. It is then split, and stays split. */
const ONE_TABLE_KEYS = 4096
const FIRST_PLACES = 16
/** The shards double at loads that are spread evenly from `MIN_LOAD` up to just below `MAX_LOAD`. */
const MIN_LOAD = 0.55
const MAX_LOAD = 0.8

interface Shard {
  /**
   * Two elements for each position: the hash of a key, and its slot plus 1. If the second element is 0, the position is
   * free. The number of positions is a power of 2.
   */
  pairs: Int32Array
  count: number
  /** The shard doubles when its load exceeds this. */
  readonly full: number
}

export interface Table {
  /** Either a single shard, or 2^SHARD_BITS of them. */
  shards: Shard[]
  count: number
}

export const createTable = (): Table => ({ shards: [createShard(0)], count: 0 })

/** The slot of a key, or -1. */
export function findSlot(table: Table, columns: Columns, key: string, hash: number): number {
  const { pairs } = shardOf(table, hash)
  const mask = maskOf(pairs)
  for (let at = (hash << 1) & mask; ; at = (at + 2) & mask) {
    const slot = pairs[at + 1]! - 1
    if (slot < 0) return -1
    if (pairs[at] === hash && keyAt(columns, slot) === key) return slot
  }
}

/** Loads the home position of a hash into the processor's cache. The result has no meaning. See preload.ts. */
export function loadPlace(table: Table, hash: number): number {
  const { pairs } = shardOf(table, hash)
  return pairs[(hash << 1) & maskOf(pairs)]!
}

/** Returns the first slot with this hash, or -1. Keys are not compared, so in rare cases it is another key's slot. */
export function probableSlot(table: Table, hash: number): number {
  const { pairs } = shardOf(table, hash)
  const mask = maskOf(pairs)
  let at = (hash << 1) & mask
  while (pairs[at + 1] !== 0 && pairs[at] !== hash) at = (at + 2) & mask
  return pairs[at + 1]! - 1
}

/**
 * Returns the first slot with this hash for which `isIt` returns true, or -1. This is for a table that finds records by
 * something other than their key, as a unique index does.
 */
export function findUnder(table: Table, hash: number, isIt: (slot: number) => boolean): number {
  const { pairs } = shardOf(table, hash)
  const mask = maskOf(pairs)
  for (let at = (hash << 1) & mask; ; at = (at + 2) & mask) {
    const slot = pairs[at + 1]! - 1
    if (slot < 0) return -1
    if (pairs[at] === hash && isIt(slot)) return slot
  }
}

/** Adds a slot whose key is not in the table. */
export function addSlot(table: Table, slot: number, hash: number): void {
  if (++table.count > ONE_TABLE_KEYS && table.shards.length === 1) splitTable(table)
  place(shardOf(table, hash), slot, hash)
}

/**
 * Removes a slot, which must be in the table under this hash.
 *
 * Just freeing its position would leave a hole at which searches end too early. So later pairs are moved back into the
 * hole. For example, A and B both have the home position 3, and are at 3 and 4. When A is removed, B moves to 3.
 */
export function dropSlot(table: Table, slot: number, hash: number): void {
  const shard = shardOf(table, hash)
  const { pairs } = shard
  const mask = maskOf(pairs)
  let hole = (hash << 1) & mask
  // Find the pair. Compare the hash too, because a unique index may add one slot under several hashes.
  while (pairs[hole + 1] !== slot + 1 || pairs[hole] !== hash) hole = (hole + 2) & mask
  for (let at = (hole + 2) & mask; pairs[at + 1] !== 0; at = (at + 2) & mask) {
    const home = (pairs[at]! << 1) & mask
    // Leave the pair alone if its home is after the hole, because a search starts at the home and would never find it
    // in the hole. That is the case if the pair is closer to its home than to the hole. The mask makes both distances
    // wrap around the end of the array.
    if (((at - home) & mask) < ((at - hole) & mask)) continue
    pairs[hole] = pairs[at]!
    pairs[hole + 1] = pairs[at + 1]!
    hole = at
  }
  pairs[hole + 1] = 0
  shard.count--
  table.count--
}

/** @param part the shard's position among all shards, as a fraction from 0 to 1. */
const createShard = (part: number): Shard => ({
  pairs: new Int32Array(2 * FIRST_PLACES),
  count: 0,
  full: MIN_LOAD + part * (MAX_LOAD - MIN_LOAD),
})

const shardOf = ({ shards }: Table, hash: number): Shard =>
  shards.length === 1 ? shards[0]! : shards[hash >>> (32 - SHARD_BITS)]!

/** Returns a mask that wraps an index around the end of `pairs`, and keeps it even, so that it begins a pair. */
const maskOf = (pairs: Int32Array): number => pairs.length - 2

function place(shard: Shard, slot: number, hash: number): void {
  if (++shard.count > (shard.pairs.length / 2) * shard.full) grow(shard)
  settle(shard.pairs, slot + 1, hash)
}

/** Writes a pair into the first free position from its home on. `filled` is the slot plus 1. */
function settle(pairs: Int32Array, filled: number, hash: number): void {
  const mask = maskOf(pairs)
  let at = (hash << 1) & mask
  while (pairs[at + 1] !== 0) at = (at + 2) & mask
  pairs[at] = hash
  pairs[at + 1] = filled
}

function grow(shard: Shard): void {
  const { pairs } = shard
  shard.pairs = new Int32Array(pairs.length * 2)
  for (let at = 0; at < pairs.length; at += 2) {
    if (pairs[at + 1] !== 0) settle(shard.pairs, pairs[at + 1]!, pairs[at]!)
  }
}

function splitTable(table: Table): void {
  const { pairs } = table.shards[0]!
  table.shards = Array.from({ length: 1 << SHARD_BITS }, (_, at) => createShard(at / (1 << SHARD_BITS)))
  for (let at = 0; at < pairs.length; at += 2) {
    const hash = pairs[at]!
    if (pairs[at + 1] !== 0) place(shardOf(table, hash), pairs[at + 1]! - 1, hash)
  }
}
