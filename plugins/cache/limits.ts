/** The limits that both a caller and its node apply. */

/** In one `deleteMany`. */
export const MAX_DELETED_KEYS = 1024
/** In one command of the slice. An item with more is wide: see wide-items.ts. */
export const MAX_INDEXED_TAGS = 256
/** An item with more tags is not cached, and a read with more misses, because each read would have to check them all. */
export const MAX_CACHED_TAGS = 2048

/** Why a value was not cached: the label `reason` of the metric. */
export const UNCACHED_REASONS = [
  'too_large',
  'too_many_tags',
  'no_room',
  'outdated',
  'burst',
  'unavailable',
  'forbidden',
] as const
export type UncachedReason = (typeof UNCACHED_REASONS)[number]

/**
 * Further values are not cached while the unfinished sets of one caller, or of one node, have this weight: they share their
 * connection and the queue of the log with all other calls.
 */
export const MAX_PENDING = { caller: 8 * 2 ** 20, node: 16 * 2 ** 20 } as const

/** The size of a set's value in bytes, plus an allowance for the work on its records and tags. */
export function weightOf(valueBytes: number, tags: readonly string[] = []): number {
  // The tags of a wide item have no records.
  return valueBytes + 2048 + tags.length * (tags.length > MAX_INDEXED_TAGS ? 128 : 1024)
}
