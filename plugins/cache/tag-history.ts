/**
 * Remembers when each tag of a cache was last invalidated. A tag is a label on cached items, and invalidating it
 * normally just removes those items. But the adapter for Next.js also serves values that are not removed: pages from
 * the build, and values that may be served as stale for a while. It asks this history whether such a value is outdated.
 * Neither evicting items nor clearing the cache changes the history.
 *
 * The history is a copy. The original is kept by the plugin's "slice", the code that applies the cache's commands on
 * every node. The slice records each invalidation with a rising serial number, and with the revision, which is the
 * store's counter of writes. But it records no time, and forgets old invalidations to save room. So items.ts calls
 * `update`, which copies the invalidations of tags into a hash table in the background, and adds the time at which it
 * saw them. `read` consults both the table and the slice. The copying uses plain writes, not new commands of the slice,
 * so that a cluster with a history can be rolled back to a release that lacks this feature.
 *
 * An invalidation can still get lost: the slice may forget it before it is copied, or a full bucket of the table may
 * drop it. A "floor" stands in for the lost ones. It is a revision and a time, and every tag that may have lost an
 * invalidation counts as invalidated then. For example, if a bucket drops an invalidation of revision 70, its floor
 * rises to 70. Each tag that hashes to this bucket, but is not found in it, now counts as invalidated at 70. That may
 * cause a needless reload, but does not hide an invalidation.
 *
 * Only a cache that asks for a history gets one. It asks by invalidating the reserved tag `HISTORY_TAG`, which the
 * adapter for Next.js adds to its invalidations. The history is stored in `ctx.space`, the plugin's private keys.
 * (`space.local` is this node's copy of them.) It uses three kinds of key:
 *
 *   history      The `Head`: how far the copying has got, and the floor of each cache.
 *   missed       Present if a cache has asked for a history, but the slice did not apply that invalidation. It is
 *                then recorded nowhere, so a history that begins later must begin with a floor.
 *   h/NUMBER     A `Bucket` of the hash table, which all caches share. It has its own floor, and an `Entry` for each
 *                tag: `[revision, wallMs, softSeconds, hash]`.
 *
 * `softSeconds` is above 0 for a "soft" invalidation, after which values may be served as stale for that long.
 */
import { WAS_RESTORED } from '../../engine/private-interfaces/restored-state.ts'
import {
  EVERY_TAG,
  HISTORY_TAG,
  type KnownInvalidations,
  softSecondsIn,
} from '../../engine/helpers/cache-tags.ts'
import { untraced } from '../../engine/helpers/untraced.ts'
import { type Revision, type Value, sleep } from '../../engine/plugin.ts'
import type { CacheContext } from './budget.ts'
import {
  INVALIDATION,
  type Invalidation,
  PREFIX,
  STATE,
  STATE_KEY,
  type State,
  invalidationKey,
  sortable,
  tagIn,
} from './records.ts'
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
  withEntries,
} from './tag-buckets.ts'

interface Head {
  /**
   * The slice's epoch at the last copy. An epoch is a period of the slice's life, named by the wall time at which it
   * began. A new one begins when the slice starts without a state, and when budget.ts clears all caches as outdated.
   * If the slice now has another epoch, the history may have missed invalidations.
   */
  readonly epoch: number
  /** The slice's latest serial number at the last copy. The invalidations up to it have been copied. */
  readonly serial: number
  /** The store's revision at the last copy. */
  readonly revision: Revision
  /** The floor of each cache that keeps a history, by name. The oldest history comes first. */
  readonly floors: ReadonlyMap<string, Moment>
}

export const MISSED_KEY = 'missed'
const HEAD_KEY = 'history'
/** The maximum number of caches with a history. If one more gets a history, the oldest history is dropped. */
const MAX_CACHES = 64
/** The pause between two copies, which lets the invalidations of a burst share their writes. */
const PAUSE_MS = 20

export class TagHistory {
  readonly #ctx: CacheContext
  readonly #local: CacheContext['space']['local']
  /**
   * How far `#copy` has scanned without finding a tag. The slice also records invalidations of single keys, which are
   * not copied and do not advance the head. If the head is at serial number 40, and 41 to 90 concern single keys,
   * `serial` is 90 and the next scan starts there. It is valid only while the head's key has the revision
   * `headRevision`.
   */
  #scanned = { headRevision: 0, serial: 0 }
  #isCopying = false
  /** Whether there may be something to copy that no running `#copy` covers. */
  #isDue = false

  constructor(ctx: CacheContext) {
    this.#ctx = ctx
    this.#local = ctx.space.local
  }

  /**
   * Looks up when each of these tags was last invalidated. A tag with no known invalidation is left out of the result.
   * The result also has a floor, which covers the lost invalidations.
   *
   * @param state the slice's summary record, with its epoch and its latest serial number.
   * @param name the name of the cache.
   * @param tags the ids of the tags. An id is the tag itself, shortened if it is very long.
   */
  read(state: State, name: string, tags: readonly string[]): KnownInvalidations {
    const nowMs = this.#nowMs()
    const softSeconds = new Map<Revision, number>()
    let floor = this.#floorOf(state, this.#local.get<Head>(HEAD_KEY), name)
    const [every, ...entries] = [EVERY_TAG, ...tags].map((tag) => {
      const key = invalidationKey(name, 'tag', tag)
      const tagHash = hashOf(key)
      const bucket = this.#local.get<Bucket>(bucketKey(tagHash)) ?? EMPTY_BUCKET
      const [copied] = entriesIn(bucket, tagHash)
      const revision = this.#local.get<Invalidation>(key)?.[INVALIDATION.revision] ?? 0
      // The slice has a newer invalidation than the table, so it has not been copied yet. Date it to now.
      if (revision > (copied ?? bucket.floor)[ENTRY.revision]) return this.#entryOf(key, softSeconds)
      // The bucket may have dropped this tag's entry, so the bucket's floor applies.
      if (copied === undefined) floor = later(floor, bucket.floor)
      return copied
    })
    // An invalidation of the reserved tag `EVERY_TAG` counts for all tags, just as a floor does.
    floor = later(floor, every ?? NEVER)
    return {
      floor: { revision: floor[ENTRY.revision], wallMs: floor[ENTRY.wallMs], isSoft: false },
      invalidations: entries
        .filter((entry) => entry !== undefined)
        .map(([revision, wallMs, seconds]) => ({
          revision,
          wallMs,
          isSoft: seconds > 0 && nowMs < wallMs + seconds * 1000,
        })),
    }
  }

  /**
   * Starts copying new invalidations in the background. Does nothing until some cache has asked for a history. It is
   * called after an invalidation, and also each second on the leader (with PostgreSQL, on every node).
   *
   * @param tags the tags that this node has just invalidated.
   */
  update(tags: readonly string[] = []): void {
    if (!this.#isDue && this.#local.revision(HEAD_KEY) === 0 && !tags.includes(HISTORY_TAG)) return
    this.#isDue = true
    if (!this.#isCopying) void untraced(() => this.#copyWhileDue())
  }

  /** Copies invalidations until no more are due. Never rejects: after an error, the next `update` tries again. */
  async #copyWhileDue(): Promise<void> {
    const { clock, signal, log } = this.#ctx
    this.#isCopying = true
    try {
      while (this.#isDue) {
        this.#isDue = false
        if (await this.#copy()) await sleep(clock, PAUSE_MS, { signal, keepAlive: false })
      }
    } catch (err) {
      this.#isDue = true
      log.debug({ err }, 'the tag history was not updated')
    }
    this.#isCopying = false
  }

  /**
   * Copies the new invalidations, and resolves with whether there was anything to write. It reads all invalidations
   * before its first `await`, so that it sees one consistent state. It writes the buckets first and the head last, so
   * that an interrupted copy is simply repeated.
   */
  async #copy(): Promise<boolean> {
    const local = this.#local
    const state = local.get<State>(STATE_KEY)
    if (state === undefined) return false
    const [head, headRevision] = [local.get<Head>(HEAD_KEY), local.revision(HEAD_KEY)]
    const isCurrent = head?.epoch === state[STATE.epoch]
    // Continue after the last invalidation that was copied or scanned. In a new epoch, begin again from the start.
    const { serial } = !isCurrent
      ? { serial: 0 }
      : this.#scanned.headRevision === headRevision
        ? this.#scanned
        : head
    let invalidated = this.#tagsAfter(serial)
    // There is nothing to write if all of these hold:
    // - No tag was invalidated since the last copy.
    // - The epoch is the same.
    // - The slice has forgotten only invalidations that were copied. It has forgotten them up to the revision
    //   `tagFloor`.
    if (invalidated.length === 0 && isCurrent && state[STATE.tagFloor] <= head.revision) {
      this.#scanned = { headRevision, serial: state[STATE.serial] }
      return false
    }
    // Find the caches that ask for a history for the first time. Earlier copies skipped their invalidations, so go
    // through everything that the slice still remembers.
    const added = invalidated.flatMap(({ name, tag }) =>
      tag === HISTORY_TAG && !head?.floors.has(name) ? name : [],
    )
    if (added.length > 0) invalidated = this.#tagsAfter(0)
    const names = [...(head?.floors.keys() ?? []), ...added].slice(-MAX_CACHES)
    const next: Head = {
      epoch: state[STATE.epoch],
      serial: state[STATE.serial],
      revision: local.storeRevision(),
      floors: new Map(names.map((name) => [name, this.#floorOf(state, head, name)])),
    }
    const softSeconds = new Map<Revision, number>()
    // Copy only the tags of caches with a history. Leave out `HISTORY_TAG`, and the extra tag that marks an
    // invalidation as soft (see `#entryOf`).
    const entries = invalidated
      .filter(({ name, tag }) => next.floors.has(name) && tag !== HISTORY_TAG && softSecondsIn(tag) === 0)
      .map(({ key }) => this.#entryOf(key, softSeconds))
    const isDone = (await this.#addEntries(entries)) && (await this.#replace(HEAD_KEY, headRevision, next))
    // If another node has changed a bucket or the head first, our write was refused, so copy again.
    this.#isDue ||= !isDone
    return true
  }

  /** Writes entries into their buckets. Resolves with false if another node has changed one of those buckets first. */
  async #addEntries(added: readonly Entry[]): Promise<boolean> {
    const local = this.#local
    const { quotaBytes } = local.memory().store
    const byBucket = Map.groupBy(added, (entry) => bucketKey(entry[ENTRY.hash]))
    const writes = [...byBucket].map(async ([key, entries]) => {
      const bucket = withEntries(local.get<Bucket>(key) ?? EMPTY_BUCKET, entries, quotaBytes)
      return bucket === undefined || this.#replace(key, local.revision(key), bucket)
    })
    return (await Promise.all(writes)).every(Boolean)
  }

  /** Writes a record only if its key still has this revision. Resolves with whether it did. */
  async #replace(key: string, revision: Revision, record: Head | Bucket): Promise<boolean> {
    const { space, signal } = this.#ctx
    const put = { op: 'put', key, value: record as Value } as const
    return (await space.txn({ compare: [{ key, revision }], success: [put] }, { signal })).succeeded
  }

  /**
   * Returns the floor of a cache, as `[revision, wallMs]`. Starts with the floor that the head has stored for the
   * cache, and raises it if invalidations may have been lost since.
   */
  #floorOf(state: State, head: Head | undefined, name: string): Moment {
    const { [STATE.epoch]: epoch, [STATE.tagFloor]: tagFloor } = state
    const storedFloor = head?.floors.get(name)
    // Find out whether invalidations may have been lost without a trace:
    // - A cache with a history (`storedFloor`) may have lost some if the epoch has changed.
    // - A cache without one may have lost some if a backup was restored, which empties the plugin's keys, or if the
    //   slice did not apply an invalidation (`MISSED_KEY`).
    const hasLostPast =
      storedFloor === undefined
        ? Reflect.get(this.#ctx.space, WAS_RESTORED) === true || this.#local.revision(MISSED_KEY) > 0
        : head!.epoch !== epoch
    // If so, raise the floor to the start of the epoch. The epoch is taken from the clock, so it serves as that time.
    const floor = later(storedFloor ?? NEVER, hasLostPast ? [0, epoch] : NEVER)
    // The slice has forgotten the invalidations of tags up to the revision `tagFloor`. If the copying had not got that
    // far, raise the floor to `tagFloor`. The time of those invalidations is unknown, so use the current time.
    return tagFloor > (storedFloor === undefined ? 0 : head!.revision)
      ? later(floor, [tagFloor, this.#nowMs()])
      : floor
  }

  /**
   * Builds the entry for the invalidation that the slice has recorded under `key`, with the current time.
   *
   * A soft invalidation is sent with a marker as its last tag, such as `_concord/soft/60/ID` for 60 seconds. The tags
   * of one command share a revision, and have consecutive serial numbers. So this method walks on to the last
   * invalidation of the same revision, and reads the seconds from it. They are 0 if it is not a marker.
   *
   * @param secondsByRevision the seconds found so far, by revision, so that each command is walked only once.
   */
  #entryOf(key: string, secondsByRevision: Map<Revision, number>): Entry {
    const [revision, serial] = this.#local.get<Invalidation>(key)!
    if (!secondsByRevision.has(revision)) {
      let last = key
      for (const { value: next } of this.#invalidationsAfter(serial)) {
        if (this.#local.get<Invalidation>(next)![INVALIDATION.revision] !== revision) break
        last = next
      }
      secondsByRevision.set(revision, softSecondsIn(tagIn(last)?.tag ?? ''))
    }
    return [revision, this.#nowMs(), secondsByRevision.get(revision)!, hashOf(key)]
  }

  /** Returns the invalidations of tags after this serial number, each with its record's key, its cache and its tag. */
  #tagsAfter(serial: number): Readonly<Record<'key' | 'name' | 'tag', string>>[] {
    return Array.from(this.#invalidationsAfter(serial)).flatMap(({ value: key }) => {
      const nameAndTag = tagIn(key)
      return nameAndTag === undefined ? [] : { key, ...nameAndTag }
    })
  }

  /** Scans the slice's invalidations after this serial number, oldest first. Each `value` is the key of a record. */
  #invalidationsAfter(serial: number): Iterable<{ readonly value: string }> {
    const prefix = PREFIX.invalidationByAge
    return this.#local.scan<string>({ prefix, after: prefix + sortable(serial) })
  }

  #nowMs(): number {
    return Math.ceil(this.#ctx.clock.wallMs())
  }
}
