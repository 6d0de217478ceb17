/**
 * Reads the invalidations of tags that the cache's slice has recorded, and turns them into entries of the tag history.
 * The slice gives each invalidation a rising serial number, and the revision of its command, but no time.
 *
 * Nor does the slice know of "soft" invalidations, after which values may be served as stale for a while. So a soft
 * invalidation is sent with a marker as its last tag. A command with the tags `a`, `b` and `_concord/soft/60/ID` leaves
 * three records with one revision and consecutive serial numbers. The last of them makes all soft for 60 seconds.
 * Softness cannot be a field of the command, because a release without the history must be able to apply it.
 */
import { softSecondsIn } from '../../engine/helpers/cache-tags.ts'
import type { Revision } from '../../engine/plugin.ts'
import type { CacheContext } from './budget.ts'
import { INVALIDATION, type Invalidation, PREFIX, STATE, type State, sortable, tagIn } from './records.ts'
import { type Entry, hashOf } from './tag-buckets.ts'

/** The `key` of an invalidation's record, the `name` of its cache, and its `tag`. */
export type InvalidatedTag = Readonly<Record<'key' | 'name' | 'tag', string>>

/** The slice at one revision of the store. An instance must not be used after an `await`. */
export class SliceView {
  readonly space: CacheContext['space']
  /** The wall time that is given to invalidations which are seen for the first time. */
  readonly nowMs: number
  /**
   * The current period of the slice's life, named by the wall time at which it began. A new one begins when the slice
   * starts without a state, and when all caches are cleared as outdated.
   */
  readonly epoch: number
  /** The latest serial number that the slice has given out. */
  readonly serial: number
  /** The revision up to which the slice may have forgotten invalidations of tags. */
  readonly forgottenThrough: Revision
  /** Remembered so that the records of each command are walked only once. */
  readonly #softSecondsByRevision = new Map<Revision, number>()

  constructor({ space, clock }: CacheContext, state: State) {
    this.space = space
    this.nowMs = Math.ceil(clock.wallMs())
    this.epoch = state[STATE.epoch]
    this.serial = state[STATE.serial]
    this.forgottenThrough = state[STATE.tagFloor]
  }

  /** Returns the tags that were invalidated after this serial number, oldest first. */
  tagsAfter(serial: number): InvalidatedTag[] {
    return Array.from(this.#indexAfter(serial)).flatMap(({ value: key }) => {
      const nameAndTag = tagIn(key)
      return nameAndTag === undefined ? [] : { key, ...nameAndTag }
    })
  }

  /** Returns the invalidation that is recorded under `key`, if there is one and it is later than `knownRevision`. */
  entryAfter(key: string, knownRevision: Revision): Entry | undefined {
    const [revision, serial] = this.space.local.get<Invalidation>(key) ?? [0, 0]
    if (revision <= knownRevision) return undefined
    const softSeconds = this.#softSecondsByRevision.getOrInsertComputed(revision, () =>
      this.#softSecondsOfCommand(key, revision, serial),
    )
    return { revision, wallMs: this.nowMs, softSeconds, hash: hashOf(key) }
  }

  /** Walks from the invalidation under `key` to the last one with the same revision, and reads its marker, if any. */
  #softSecondsOfCommand(key: string, revision: Revision, serial: number): number {
    let lastKey = key
    for (const { value: nextKey } of this.#indexAfter(serial)) {
      if (this.space.local.get<Invalidation>(nextKey)?.[INVALIDATION.revision] !== revision) break
      lastKey = nextKey
    }
    return softSecondsIn(tagIn(lastKey)?.tag ?? '')
  }

  /** Scans all invalidations after this serial number, oldest first. Each `value` is the key of a record. */
  #indexAfter(serial: number): Iterable<{ readonly value: string }> {
    const prefix = PREFIX.invalidationByAge
    return this.space.local.scan<string>({ prefix, after: prefix + sortable(serial) })
  }
}
