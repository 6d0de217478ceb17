/**
 * When each tag of a cache was last invalidated, for callers that check their own values: those outside of the cache, and those
 * that are served as stale. Neither eviction nor a clear changes it.
 *
 * The slice remembers only recent invalidations, without their time, so nodes copy them into the records below. These are plain
 * writes, not commands, so that a cluster with a history can be rolled back. An invalidation that the slice forgets before it is
 * copied, or that a full bucket drops, raises a floor: every tag counts as invalidated then.
 *
 *   history      `Head`
 *   missed       a revalidation has arrived while the slice was not active
 *   h/NUMBER     a `Bucket` of the hash table of all tags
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
  readonly epoch: number
  /** The invalidations up to this serial number and revision have been copied. */
  readonly serial: number
  readonly revision: Revision
  /** The floor of each cache that keeps a history, by name. The oldest history comes first. */
  readonly floors: ReadonlyMap<string, Moment>
}

export const MISSED_KEY = 'missed'
const HEAD_KEY = 'history'
/** Maximum number of caches with a history. A further cache ends the oldest history. */
const MAX_CACHES = 64
/** The pause between two copies, which lets the invalidations of a burst share their writes. */
const PAUSE_MS = 20

export class TagHistory {
  readonly #ctx: CacheContext
  readonly #local: CacheContext['space']['local']
  /** The result of the last scan, which saves repeating it: no tag was invalidated between the head with `headRevision` and `serial`. */
  #scanned = { headRevision: 0, serial: 0 }
  #isCopying = false
  #isDue = false

  constructor(ctx: CacheContext) {
    this.#ctx = ctx
    this.#local = ctx.space.local
  }

  /**
   * Returns when these tags of a cache were last invalidated.
   *
   * @param tags the ids of the tags.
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
      if (revision > (copied ?? bucket.floor)[ENTRY.revision]) return this.#entryOf(key, softSeconds)
      if (copied === undefined) floor = later(floor, bucket.floor)
      return copied
    })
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

  /** Copies new invalidations in the background. @param tags those that this node has just invalidated. */
  update(tags: readonly string[] = []): void {
    if (!this.#isDue && this.#local.revision(HEAD_KEY) === 0 && !tags.includes(HISTORY_TAG)) return
    this.#isDue = true
    if (!this.#isCopying) void untraced(() => this.#copyWhileDue())
  }

  /** Copies invalidations until no more are due. Never rejects. */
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
   * Copies the new invalidations: reads them at one moment, writes the buckets, and then moves the head. Resolves with whether
   * there was anything to write.
   */
  async #copy(): Promise<boolean> {
    const local = this.#local
    const state = local.get<State>(STATE_KEY)
    if (state === undefined) return false
    const [head, headRevision] = [local.get<Head>(HEAD_KEY), local.revision(HEAD_KEY)]
    const isCurrent = head?.epoch === state[STATE.epoch]
    const { serial } = !isCurrent
      ? { serial: 0 }
      : this.#scanned.headRevision === headRevision
        ? this.#scanned
        : head
    let invalidated = this.#tagsAfter(serial)
    if (invalidated.length === 0 && isCurrent && state[STATE.tagFloor] <= head.revision) {
      this.#scanned = { headRevision, serial: state[STATE.serial] }
      return false
    }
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
    const entries = invalidated
      .filter(({ name, tag }) => next.floors.has(name) && tag !== HISTORY_TAG && softSecondsIn(tag) === 0)
      .map(({ key }) => this.#entryOf(key, softSeconds))
    const isDone = (await this.#addEntries(entries)) && (await this.#replace(HEAD_KEY, headRevision, next))
    // Another node has written first.
    this.#isDue ||= !isDone
    return true
  }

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

  async #replace(key: string, revision: Revision, record: Head | Bucket): Promise<boolean> {
    const { space, signal } = this.#ctx
    const put = { op: 'put', key, value: record as Value } as const
    return (await space.txn({ compare: [{ key, revision }], success: [put] }, { signal })).succeeded
  }

  /**
   * Returns the floor of a cache, which covers the invalidations that its history has missed. An epoch serves as a time, because
   * its number is the time at which it began.
   */
  #floorOf(state: State, head: Head | undefined, name: string): Moment {
    const { [STATE.epoch]: epoch, [STATE.tagFloor]: tagFloor } = state
    const kept = head?.floors.get(name)
    const hasLostPast =
      kept === undefined
        ? Reflect.get(this.#ctx.space, WAS_RESTORED) === true || this.#local.revision(MISSED_KEY) > 0
        : head!.epoch !== epoch
    const floor = later(kept ?? NEVER, hasLostPast ? [0, epoch] : NEVER)
    return tagFloor > (kept === undefined ? 0 : head!.revision)
      ? later(floor, [tagFloor, this.#nowMs()])
      : floor
  }

  /**
   * Builds the entry of an invalidation that the slice remembers.
   *
   * @param known the `softSeconds` of the commands examined so far, by revision.
   */
  #entryOf(key: string, known: Map<Revision, number>): Entry {
    const [revision, serial] = this.#local.get<Invalidation>(key)!
    if (!known.has(revision)) {
      let last = key
      for (const { value: next } of this.#invalidationsAfter(serial)) {
        if (this.#local.get<Invalidation>(next)![INVALIDATION.revision] !== revision) break
        last = next
      }
      known.set(revision, softSecondsIn(tagIn(last)?.tag ?? ''))
    }
    return [revision, this.#nowMs(), known.get(revision)!, hashOf(key)]
  }

  #tagsAfter(serial: number): Readonly<Record<'key' | 'name' | 'tag', string>>[] {
    return Array.from(this.#invalidationsAfter(serial)).flatMap(({ value: key }) => {
      const found = tagIn(key)
      return found === undefined ? [] : { key, ...found }
    })
  }

  #invalidationsAfter(serial: number): Iterable<{ readonly value: string }> {
    const prefix = PREFIX.invalidationByAge
    return this.#local.scan<string>({ prefix, after: prefix + sortable(serial) })
  }

  #nowMs(): number {
    return Math.ceil(this.#ctx.clock.wallMs())
  }
}
