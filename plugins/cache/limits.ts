/** The limits that both a caller and its node apply. */

/** Maximum number of keys in one `deleteMany`. */
export const MAX_DELETED_KEYS = 1024
/** Maximum number of tags in one command of the slice. An item with more is wide: see wide-items.ts. */
export const MAX_INDEXED_TAGS = 256
/** Maximum number of tags of an item or a read, because a read has to check them all. With more, an item is not cached, and a read misses. */
export const MAX_CACHED_TAGS = 2048

/**
 * Why a value was not cached: the label `reason` of the metric.
 *
 * - `too_large`: it exceeds `limits.valueBytes`, or half of the memory that caches may use.
 * - `too_many_tags`: it has more than `MAX_CACHED_TAGS`.
 * - `no_room`: eviction did not free enough memory, or the disk is full.
 * - `outdated`: it may be stale, usually because the item was invalidated while the value was being loaded.
 * - `burst`: too many calls of `set` were in progress.
 * - `unavailable`: the store was unreachable, or a member lacks the plugin.
 * - `forbidden`: the caller's token has no permission to write.
 */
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
 * Maximum weight of the unfinished sets of one caller, and of one node. At it, further values are not cached, because sets share their
 * connection and the queue of the log with all other calls.
 */
export const MAX_PENDING = { caller: 8 * 2 ** 20, node: 16 * 2 ** 20 } as const

/** The size of a set's value in bytes, plus an allowance for the work on its records and tags. */
export function weightOf(valueBytes: number, tags: readonly string[] = []): number {
  // The tags of a wide item have no records.
  return valueBytes + 2048 + tags.length * (tags.length > MAX_INDEXED_TAGS ? 128 : 1024)
}
