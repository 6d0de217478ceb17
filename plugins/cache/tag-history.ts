/**
 * Remembers when each tag of a cache was last invalidated. A tag is a label on cached items, and invalidating it
 * normally just removes those items. But the adapter for Next.js also serves values that are not removed: pages from
 * the build, and values that may be served as stale for a while. It asks this history whether such a value is outdated.
 * Neither evicting items nor clearing the cache changes the history.
 *
 * The history is a copy. The original is kept by the plugin's "slice", the code that applies the cache's commands on
 * every node. But the slice records no time, and forgets old invalidations to save room. So tag-copier.ts copies them
 * into a hash table in the background (tag-buckets.ts). A read consults both the table and the slice.
 *
 * An invalidation can still get lost: the slice may forget it before it is copied, or a full bucket of the table may
 * drop it. A "floor" stands in for the lost ones. It is a revision and a time, and every tag that may have lost an
 * invalidation counts as invalidated then. For example, if a bucket drops an invalidation of revision 70, its floor
 * rises to 70. Each tag that hashes to this bucket, but is not found in it, now counts as invalidated at 70. That may
 * cause a needless reload, but does not hide an invalidation.
 *
 * The history is stored in the plugin's private keys. `history` has the `Head` (history-head.ts), and each `h/NUMBER`
 * has a `Bucket` of the table, which all caches share.
 */
import { EVERY_TAG, type KnownInvalidations } from '../../engine/helpers/cache-tags.ts'
import type { CacheContext } from './budget.ts'
import { HEAD_KEY, type Head, floorOf, wallMsOf } from './history-head.ts'
import { type Records, type State, invalidationKey } from './records.ts'
import {
  type Bucket,
  EMPTY_BUCKET,
  ENTRY,
  type Entry,
  type Moment,
  NEVER,
  bucketKey,
  entriesIn,
  hashOf,
  later,
} from './tag-buckets.ts'
import { TagInvalidations } from './tag-invalidations.ts'

interface TagLookup {
  /** The tag's last invalidation, if one is known. */
  readonly entry: Entry | undefined
  /** Covers an entry of the tag that its bucket may have dropped. */
  readonly floor: Moment
}

/**
 * Looks up when each of these tags was last invalidated. A tag with no known invalidation is left out of the result.
 * The result also has a floor, which covers the lost invalidations.
 *
 * @param state the slice's summary record, with its epoch and its latest serial number.
 * @param name the name of the cache.
 * @param tags the ids of the tags. An id is the tag itself, shortened if it is very long.
 */
export function readTagHistory(
  ctx: CacheContext,
  state: State,
  name: string,
  tags: readonly string[],
): KnownInvalidations {
  const { local } = ctx.space
  const nowMs = wallMsOf(ctx)
  const cacheFloor = floorOf(ctx, state, local.get<Head>(HEAD_KEY), name)
  const recorded = new TagInvalidations(ctx)
  const everyTag = lookUp(local, recorded, invalidationKey(name, 'tag', EVERY_TAG))
  const lookups = tags.map((tag) => lookUp(local, recorded, invalidationKey(name, 'tag', tag)))

  // An invalidation of the reserved tag `EVERY_TAG` counts for all tags, just as a floor does.
  const commonFloor = later(cacheFloor, everyTag.entry ?? everyTag.floor)
  const floor = lookups.map((lookup) => lookup.floor).reduce(later, commonFloor)
  const entries = lookups.map(({ entry }) => entry).filter((entry) => entry !== undefined)
  return {
    floor: { revision: floor[ENTRY.revision], wallMs: floor[ENTRY.wallMs], isSoft: false },
    invalidations: entries.map((entry) => ({
      revision: entry[ENTRY.revision],
      wallMs: entry[ENTRY.wallMs],
      isSoft: isSoftAt(entry, nowMs),
    })),
  }
}

/** @param key the key under which the slice records the tag's invalidation. */
function lookUp(records: Records, recorded: TagInvalidations, key: string): TagLookup {
  const tagHash = hashOf(key)
  const bucket = records.get<Bucket>(bucketKey(tagHash)) ?? EMPTY_BUCKET
  const [copiedEntry] = entriesIn(bucket, tagHash)
  const copiedThrough = (copiedEntry ?? bucket.floor)[ENTRY.revision]
  const awaitsCopy = recorded.revisionOf(key) > copiedThrough
  if (awaitsCopy) return { entry: recorded.entryOf(key), floor: NEVER }
  if (copiedEntry !== undefined) return { entry: copiedEntry, floor: NEVER }
  return { entry: undefined, floor: bucket.floor }
}

/** Whether the values that this invalidation has outdated may still be served as stale. */
function isSoftAt(entry: Entry, nowMs: number): boolean {
  const softMs = entry[ENTRY.softSeconds] * 1000
  return softMs > 0 && nowMs < entry[ENTRY.wallMs] + softMs
}
