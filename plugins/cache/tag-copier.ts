/**
 * Keeps the tag history (see tag-history.ts) up to date. The cache's slice forgets old invalidations, so this file
 * copies those of tags into the history's hash table in the background, with the time at which it saw them.
 *
 * Only a cache that asks for a history gets one. It asks by invalidating the reserved tag `HISTORY_TAG`, which the
 * adapter for Next.js adds to its invalidations.
 *
 * The copying uses plain writes, not new commands of the slice, so that a cluster with a history can be rolled back to
 * a release that lacks this feature. Several nodes may copy at once, so each write requires that its record is
 * unchanged.
 *
 * Three numbers say how far the copying has got. The slice's `serial` counts its invalidations, and tells which are new.
 * The store's `revision` tells whether the slice has forgotten one too early. The `epoch` tells whether both still
 * apply. For example, let the head have the serial 40 and the revision 100. A copy then takes the invalidations from 41
 * on. If the slice has meanwhile forgotten those up to revision 120, the copy also raises each cache's floor to 120.
 */
import { HISTORY_TAG, softSecondsIn } from '../../engine/helpers/cache-tags.ts'
import { untraced } from '../../engine/helpers/untraced.ts'
import { type Revision, type Value, sleep } from '../../engine/plugin.ts'
import type { CacheContext } from './budget.ts'
import { STATE_KEY, type State } from './records.ts'
import { type Bucket, EMPTY_BUCKET, type Entry, bucketKey, packMoment, withEntries } from './tag-buckets.ts'
import { HEAD_KEY, type Head, cacheFloorOf } from './tag-history.ts'
import { type InvalidatedTag, SliceView } from './tag-invalidations.ts'

/** The maximum number of caches with a history. If one more gets a history, the oldest history is dropped. */
const MAX_CACHES = 64
/** The pause between two copies, which lets the invalidations of a burst share their writes. */
const PAUSE_MS = 20

export class TagCopier {
  readonly #ctx: CacheContext
  /**
   * How far the last scan that found no tag has got. The slice also records invalidations of single keys, which are not
   * copied and do not advance the head. If the head is at serial number 40, and 41 to 90 concern single keys, the next
   * scan starts after 90. This holds only while the head's key has the revision `headRevision`.
   */
  #emptyScan: { readonly headRevision: Revision; readonly serial: number } | undefined
  #isCopying = false
  /** Whether there may be something to copy that no running `#copy` covers. */
  #isDue = false

  constructor(ctx: CacheContext) {
    this.#ctx = ctx
  }

  /**
   * Starts copying new invalidations in the background. Does nothing until some cache has asked for a history. It is
   * called after an invalidation, and also each second on the leader (with PostgreSQL, on every node).
   *
   * @param tags the tags that this node has just invalidated.
   */
  update(tags: readonly string[] = []): void {
    const isWanted = this.#isDue || this.#ctx.space.local.revision(HEAD_KEY) > 0 || tags.includes(HISTORY_TAG)
    if (!isWanted) return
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
        const result = await this.#copy()
        if (result === 'conflict') this.#isDue = true
        if (result !== 'nothing-new') await sleep(clock, PAUSE_MS, { signal, keepAlive: false })
      }
    } catch (err) {
      this.#isDue = true
      log.debug({ err }, 'the tag history was not updated')
    }
    this.#isCopying = false
  }

  /**
   * Copies the new invalidations. It reads them all before its first `await`, so that it sees one consistent state. It
   * writes the buckets first and the head last, so that an interrupted copy is simply repeated. A conflict means that
   * another node has changed a bucket or the head first.
   */
  async #copy(): Promise<'nothing-new' | 'copied' | 'conflict'> {
    const { local } = this.#ctx.space
    const state = local.get<State>(STATE_KEY)
    if (state === undefined) return 'nothing-new'
    const head = local.get<Head>(HEAD_KEY)
    const headRevision = local.revision(HEAD_KEY)
    const slice = new SliceView(this.#ctx, state)
    const isSameEpoch = head?.epoch === slice.epoch
    const emptyScan = this.#emptyScan?.headRevision === headRevision ? this.#emptyScan : undefined
    // In a new epoch, the copying begins again.
    const newTags = slice.tagsAfter(isSameEpoch ? (emptyScan ?? head).serial : 0)
    const hasLostNothing = isSameEpoch && slice.forgottenThrough <= head.revision
    if (newTags.length === 0 && hasLostNothing) {
      this.#emptyScan = { headRevision, serial: slice.serial }
      return 'nothing-new'
    }

    const newCaches = newTags.filter(({ name, tag }) => tag === HISTORY_TAG && !head?.floors.has(name))
    // Earlier copies have skipped the invalidations of a new cache, so go through all that the slice still remembers.
    const tags = newCaches.length > 0 ? slice.tagsAfter(0) : newTags
    const nextHead = headAfterCopy(slice, head, newCaches)
    const entries = tags
      .filter((tag) => belongsInHistory(tag, nextHead))
      .flatMap(({ key }) => slice.entryAfter(key, 0) ?? [])

    if (!(await this.#addEntries(entries))) return 'conflict'
    return (await this.#replace(HEAD_KEY, headRevision, nextHead)) ? 'copied' : 'conflict'
  }

  /** Writes entries into their buckets. Resolves with false if another node has changed one of those buckets first. */
  async #addEntries(added: readonly Entry[]): Promise<boolean> {
    const { local } = this.#ctx.space
    const { quotaBytes } = local.memory().store
    const byBucket = Map.groupBy(added, (entry) => bucketKey(entry.hash))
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
}

/** Returns the head that says that all of `slice` is copied. Its floors cover what was lost since the old `head`. */
function headAfterCopy(slice: SliceView, head: Head | undefined, newCaches: readonly InvalidatedTag[]): Head {
  const names = [...(head?.floors.keys() ?? []), ...newCaches.map(({ name }) => name)].slice(-MAX_CACHES)
  const floors = new Map(names.map((name) => [name, packMoment(cacheFloorOf(slice, head, name))]))
  return { epoch: slice.epoch, serial: slice.serial, revision: slice.space.local.storeRevision(), floors }
}

/** Whether the cache has a history, and the tag is neither `HISTORY_TAG` nor the marker of a soft invalidation. */
const belongsInHistory = ({ name, tag }: InvalidatedTag, head: Head): boolean =>
  head.floors.has(name) && tag !== HISTORY_TAG && softSecondsIn(tag) === 0
