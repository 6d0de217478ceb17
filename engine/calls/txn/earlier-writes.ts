/**
 * Tells whether a transaction function has to care about the writes that its caller began before it. Most of them
 * belong to other requests, and name other keys.
 */
import type { Key } from '../../../core/api/types.ts'
import { Overlaps, type Touches } from '../order/overlaps.ts'

/** The keys of some writes, with one item for each write. */
export type EarlierWrites = readonly Touches[]

const NO_WRITES: EarlierWrites = []
const MAX_LISTED_WRITES = 256

/** Lists the writes in progress. Very many count as one write to all keys, so that a transaction stays cheap. */
export function listWrites(writes: IteratorObject<Touches> | undefined): EarlierWrites {
  const list = writes?.take(MAX_LISTED_WRITES + 1).toArray() ?? NO_WRITES
  return list.length > MAX_LISTED_WRITES ? [undefined] : list
}

export function overlapsAny(writes: EarlierWrites, touches: NonNullable<Touches>): boolean {
  if (writes.length === 0 || touches.length === 0) return false
  const holds = new Overlaps()
  for (const write of writes) holds.hold(write)
  return holds.overlaps(touches)
}

export function mayWriteAny(writes: EarlierWrites, keys: readonly Key[]): boolean {
  const reads = keys.map((key) => ({ key, isRead: true }))
  return overlapsAny(writes, reads)
}
