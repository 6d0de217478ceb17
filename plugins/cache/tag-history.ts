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
 * Invariant: for a cache that keeps a history, each invalidation of a tag is in at least one of these places:
 *
 *   the slice            until the slice forgets it
 *   the tag's bucket     from its copy until the bucket drops it
 *   the bucket's floor   if the bucket has dropped it
 *   the cache's floor    if it may have been lost before its copy (`cacheFloorOf`)
 */
import { EVERY_TAG, type KnownInvalidations } from '../../engine/helpers/cache-tags.ts'
import { wasRestored } from '../../engine/private-interfaces/restored-state.ts'
import type { Revision } from '../../engine/plugin.ts'
import { invalidationKey } from './records.ts'
import type { Bucket, Entry, Moment, StoredMoment } from './tag-buckets.ts'
import { EMPTY_BUCKET, NEVER, bucketKey, entriesIn, hashOf, later, unpackMoment } from './tag-buckets.ts'
import type { SliceView } from './tag-invalidations.ts'

export const HEAD_KEY = 'history'
/**
 * This key is present if a cache has asked for a history, but the slice did not apply that invalidation. It is then
 * recorded nowhere, so a history that begins later must begin with a floor.
 */
export const MISSED_KEY = 'missed'

/** The record under `HEAD_KEY`, which says how far the copying has got. It is a stored format. */
export interface Head {
  /** The slice's epoch at the last copy. If it has changed since, the history may have missed invalidations. */
  readonly epoch: number
  /** The slice's latest serial number at the last copy. The invalidations up to it have been copied. */
  readonly serial: number
  /** The store's revision at the last copy. */
  readonly revision: Revision
  /** The floor of each cache that keeps a history, by name. The oldest history comes first. */
  readonly floors: ReadonlyMap<string, StoredMoment>
}

/**
 * Looks up when each of these tags was last invalidated. A tag with no known invalidation is left out of the result.
 * The result also has a floor, which covers the lost invalidations.
 *
 * @param name the name of the cache.
 * @param tags the ids of the tags. An id is the tag itself, shortened if it is very long.
 */
export function readTagHistory(slice: SliceView, name: string, tags: readonly string[]): KnownInvalidations {
  const cacheFloor = cacheFloorOf(slice, slice.space.local.get<Head>(HEAD_KEY), name)
  // An invalidation of the reserved tag `EVERY_TAG` counts for all tags, just as a floor does.
  const everyTag = lookUp(slice, name, EVERY_TAG)
  const lookups = tags.map((tag) => lookUp(slice, name, tag))
  const floor = lookups.filter((lookup) => !isEntry(lookup)).reduce(later, later(cacheFloor, everyTag))
  const invalidations = lookups.filter(isEntry).map(({ revision, wallMs, softSeconds }) => {
    // `abs`, because a wrong clock may have dated it in the future. Values must not be served as stale until then.
    const isSoft = Math.abs(slice.nowMs - wallMs) < softSeconds * 1000
    return { revision, wallMs, isSoft }
  })
  return { floor: { ...floor, isSoft: false }, invalidations }
}

/** Returns the tag's last invalidation if one is known, and otherwise the floor of the tag's bucket. */
function lookUp(slice: SliceView, name: string, tag: string): Entry | Moment {
  const key = invalidationKey(name, 'tag', tag)
  const tagHash = hashOf(key)
  const bucket = slice.space.local.get<Bucket>(bucketKey(tagHash)) ?? EMPTY_BUCKET
  const copied = entriesIn(bucket, tagHash)[0] ?? unpackMoment(bucket.floor)
  return slice.entryAfter(key, copied.revision) ?? copied
}

const isEntry = (lookup: Entry | Moment): lookup is Entry => 'hash' in lookup

/** Returns the stored floor of a cache, raised if invalidations may have been lost since it was stored. */
export function cacheFloorOf(slice: SliceView, head: Head | undefined, name: string): Moment {
  const { space, epoch, forgottenThrough } = slice
  const storedFloor = head?.floors.get(name)
  const hasHistory = head !== undefined && storedFloor !== undefined
  let floor = hasHistory ? unpackMoment(storedFloor) : NEVER

  // Loss 1: what came before this epoch. A cache without a history may have had one before a backup was restored.
  const hasLostPast = hasHistory
    ? head.epoch !== epoch
    : wasRestored(space) || space.local.revision(MISSED_KEY) > 0
  if (hasLostPast) floor = later(floor, { revision: 0, wallMs: epoch })

  // Loss 2: what the slice has forgotten before it was copied. Its time is unknown, so use the current time.
  const copiedThrough = hasHistory ? head.revision : 0
  if (forgottenThrough > copiedThrough)
    floor = later(floor, { revision: forgottenThrough, wallMs: slice.nowMs })
  return floor
}
