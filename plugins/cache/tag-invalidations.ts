/**
 * Reads the invalidations of tags that the cache's slice has recorded, and turns them into entries of the tag history.
 * The slice gives each invalidation a rising serial number, and the revision of its command, but no time.
 *
 * Nor does the slice know of "soft" invalidations, after which values may be served as stale for a while. So a soft
 * invalidation is sent with a marker as its last tag. A command with the tags `a`, `b` and `_concord/soft/60/ID` leaves
 * three records with one revision and consecutive serial numbers. The last of them makes all soft for 60 seconds.
 */
import { softSecondsIn } from '../../engine/helpers/cache-tags.ts'
import type { Revision } from '../../engine/plugin.ts'
import type { CacheContext } from './budget.ts'
import { wallMsOf } from './history-head.ts'
import { INVALIDATION, type Invalidation, PREFIX, sortable, tagIn } from './records.ts'
import { type Entry, hashOf } from './tag-buckets.ts'

/** The `key` of an invalidation's record, the `name` of its cache, and its `tag`. */
export type InvalidatedTag = Readonly<Record<'key' | 'name' | 'tag', string>>

/** An instance serves one synchronous pass over the records. */
export class TagInvalidations {
  readonly #ctx: CacheContext
  /** Remembered so that the records of each command are walked only once. */
  readonly #softSecondsByRevision = new Map<Revision, number>()

  constructor(ctx: CacheContext) {
    this.#ctx = ctx
  }

  /** Returns the tags that were invalidated after this serial number, oldest first. */
  tagsAfter(serial: number): InvalidatedTag[] {
    return Array.from(this.#indexAfter(serial)).flatMap(({ value: key }) => {
      const nameAndTag = tagIn(key)
      return nameAndTag === undefined ? [] : { key, ...nameAndTag }
    })
  }

  /** Returns the revision of the invalidation that is recorded under `key`; 0 if there is none. */
  revisionOf(key: string): Revision {
    return this.#ctx.space.local.get<Invalidation>(key)?.[INVALIDATION.revision] ?? 0
  }

  /** Builds the entry for the invalidation under `key`, which must exist. The entry gets the current time. */
  entryOf(key: string): Entry {
    const [revision, serial] = this.#ctx.space.local.get<Invalidation>(key)!
    let softSeconds = this.#softSecondsByRevision.get(revision)
    if (softSeconds === undefined) {
      softSeconds = this.#softSecondsOfCommand(key, revision, serial)
      this.#softSecondsByRevision.set(revision, softSeconds)
    }
    return [revision, wallMsOf(this.#ctx), softSeconds, hashOf(key)]
  }

  /** Walks from the invalidation under `key` to the last one with the same revision, and reads its marker, if any. */
  #softSecondsOfCommand(key: string, revision: Revision, serial: number): number {
    let lastKey = key
    for (const { value: nextKey } of this.#indexAfter(serial)) {
      if (this.revisionOf(nextKey) !== revision) break
      lastKey = nextKey
    }
    return softSecondsIn(tagIn(lastKey)?.tag ?? '')
  }

  /** Scans all invalidations after this serial number, oldest first. Each `value` is the key of a record. */
  #indexAfter(serial: number): Iterable<{ readonly value: string }> {
    const prefix = PREFIX.invalidationByAge
    return this.#ctx.space.local.scan<string>({ prefix, after: prefix + sortable(serial) })
  }
}
