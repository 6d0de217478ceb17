/**
 * Answers the cache's reads from this node's copy of the records. A read never writes, not even to remove an expired
 * value. So a stored item may have expired, or have been invalidated and still await its removal (a "sweep").
 *
 * A key can have both an ordinary item and a wide item, which has too many tags to index (see wide-items.ts). Of the
 * "stored" items of a key, some are "valid", and one of those is "served": the ordinary item, or else the wide one.
 * The lookups are synchronous, so what they read belongs to one revision of the store.
 *
 * Each answer to `get` has a ticket, which names the store's current revision. After a miss, the caller loads the value
 * and passes the ticket to its set. That set is refused if the key was invalidated meanwhile.
 *
 * The cache is not always available. The first matching row says what `get` answers:
 *
 *   condition                                        cause                                  items   ticket
 *   `budget.isActive` is false                       no command yet, or the slice retired   none    `NO_TICKET`
 *   `View.state` is undefined                        an invalidation was missed             none    `NO_TICKET`
 *   `budget.isOutdated`                              PostgreSQL has lost writes             none    current
 *   otherwise                                                                               served  current
 */
import { HISTORY_KEY } from '../../engine/helpers/cache-tags.ts'
import { whenCurrent } from '../../engine/private-interfaces/when-current.ts'
import type { Counter, OperationCall, Revision } from '../../engine/plugin.ts'
import type { Budget, CacheContext } from './budget.ts'
import { restoreBuffers } from './buffers.ts'
import { MAX_CACHED_TAGS } from './limits.ts'
import {
  ITEM,
  type Item,
  KEPT_LENGTH,
  OUTDATED_KEY,
  PREFIX,
  SMALL_BYTES,
  STATE,
  STATE_KEY,
  type State,
  TOTALS,
  type Totals,
  awaitsSweep,
  idOf,
  invalidationKey,
  invalidationsOf,
  latestOf,
  refOf,
  valueKey,
} from './records.ts'
import type { Answer, Command } from './slice.ts'
import { readTagHistory } from './tag-history.ts'
import { SliceView } from './tag-invalidations.ts'
import type { CacheList, CacheOperations } from './types.ts'
import { type WideValue, wideIdOf } from './wide-items.ts'

export type Call<Service = unknown> = OperationCall<Service, Command, Answer>
export type Input<N extends keyof CacheOperations> = Parameters<CacheOperations[N]>[0]
export type Result<N extends keyof CacheOperations> = ReturnType<CacheOperations[N]>
type Read = Awaited<Result<'get'>>
/** A large value may have to wait for memory once. The read then starts again, and serves what it finds. */
type IfLarge = 'wait-for-memory' | 'serve'

/** A page of `keys` ends after this many items, or once its keys and wide items exceed this total length. */
const PAGE = { keys: 1000, length: 2 ** 18 } as const

/** The ticket of a read while the cache is unavailable. No value can be stored with it. */
export const NO_TICKET = ''
export const NO_TAGS: readonly string[] = []

export const tagIds = (tags = NO_TAGS): readonly string[] =>
  tags.length === 0 ? tags : [...new Set(tags)].map(idOf)

/** A stored item that has neither been invalidated nor expired. */
interface ValidItem {
  readonly item: Item
  /** The key of the record that has its value. */
  readonly valueKey: string
  /** The value of a wide item, which was decoded to check its tags. Absent for ordinary items. */
  readonly wide?: { readonly value: unknown }
}

/** The records that every read needs, decoded once for each revision of the store. */
interface View {
  readonly revision: Revision
  /** The state of all caches; undefined while no item may be served. */
  readonly state: State | undefined
  /** Names this revision. After a miss, the caller passes it to its set. */
  readonly ticket: string
  /** The generation of each cache that has been read and has items, by name. */
  readonly generations: Map<string, number>
}

export class ItemReader {
  readonly #ctx: CacheContext
  readonly #local: CacheContext['space']['local']
  readonly #budget: Budget
  readonly #hits: Counter<'cache'>
  readonly #misses: Counter<'cache'>
  #lastView: View | undefined

  constructor(ctx: CacheContext, budget: Budget) {
    this.#ctx = ctx
    this.#budget = budget
    this.#local = ctx.space.local
    const counter = (name: string, help: string) => ctx.metrics.counter({ name, help, labels: ['cache'] })
    this.#hits = counter('hits', 'Reads at this node that found a value.')
    this.#misses = counter('misses', 'Reads at this node that found no value.')
  }

  /**
   * Reads an item. If this node is known to be up to date and the value is small, the result is returned without a
   * promise. The call then needs no timer for its deadline.
   */
  get(call: Call, input: Input<'get'>): Read | Promise<Read> {
    const catchingUp = whenCurrent(call.space)
    if (catchingUp === undefined) return this.#read(call, input, 'wait-for-memory')
    return catchingUp.then(() => this.#read(call, input, 'wait-for-memory'))
  }

  #read(call: Call, input: Input<'get'>, ifLarge: IfLarge): Read | Promise<Read> {
    const { name, key } = input
    const tags = tagIds(input.tags)
    if (!this.#budget.isActive || tags.length > MAX_CACHED_TAGS) return this.#missWithoutLookup(name)
    if (key === HISTORY_KEY && tags[0] === key) return this.#readHistory(name, tags.slice(1))

    const id = idOf(key)
    const smallValue = tags.length === 0 ? this.#smallValue(name, id) : undefined
    if (smallValue !== undefined) return this.#hit(name, smallValue)

    const match = this.servedItem(name, key, tags)
    if (match === undefined) return this.#miss(name, id, tags)
    const bytes = match.item[ITEM.bytes]
    const isLarge = bytes > SMALL_BYTES
    const memoryWait = isLarge && ifLarge === 'wait-for-memory' ? call.memory.wait(bytes) : undefined
    if (memoryWait !== undefined) return memoryWait.then(() => this.#read(call, input, 'serve'))

    const value = match.wide === undefined ? this.#local.get(match.valueKey) : match.wide.value
    if (value === undefined) return this.#miss(name, id, tags)
    restoreBuffers(value, match.item[ITEM.byteKinds])
    const hit = this.#hit(name, value)
    if (!isLarge) return hit
    // The node limits the memory that the results of reads take at once. Returning a promise keeps this value counted
    // while the other reads of a burst start, so that they wait for room.
    return Promise.resolve({ ticket: hit.ticket, value: call.memory.keep(value, bytes) })
  }

  #hit(name: string, value: unknown): Read {
    this.#hits.add(1, { cache: name })
    return { ticket: this.currentTicket(), value }
  }

  /** `getOrSet` uses the `changedAt` of a miss to decide whether a load that is already running can be shared. */
  #miss(name: string, id: string, readTags: readonly string[]): Read {
    this.#misses.add(1, { cache: name })
    const { state, ticket } = this.#view()
    if (state === undefined) return { ticket }
    return { ticket, changedAt: this.#changedAt(state, name, id, readTags) }
  }

  #missWithoutLookup(name: string): Read {
    this.#misses.add(1, { cache: name })
    return { ticket: this.#budget.isActive ? this.currentTicket() : NO_TICKET }
  }

  /** Answers a read of the reserved key `HISTORY_KEY`, which asks when these tags were last invalidated. */
  #readHistory(name: string, tags: readonly string[]): Read {
    const { state, ticket } = this.#view()
    if (state === undefined || this.#budget.isOutdated) return { ticket }
    return { ticket, value: readTagHistory(new SliceView(this.#ctx, state), name, tags) }
  }

  async keys(call: Call, { name, prefix = '', after }: Input<'keys'>): Result<'keys'> {
    const generation = (await call.space.get<Totals>(PREFIX.totals + name))?.[TOTALS.generation]
    if (generation === undefined) return { keys: [], next: null }
    const start = PREFIX.item + refOf(generation, '')
    // The id of a long key keeps only the key's first characters, so scan for no more of the prefix than those. The cut
    // may split a surrogate pair, so drop a half that is left at the end.
    const idPrefix = prefix.slice(0, KEPT_LENGTH).replace(/\p{Surrogate}$/u, '')
    const records = this.#local.scan<Item>({
      prefix: start + idPrefix,
      after: after === undefined ? undefined : start + after,
    })
    const keys: string[] = []
    const scanned = { items: 0, length: 0 }
    for (const { key: recordKey, value: item } of records) {
      const id = recordKey.slice(start.length)
      const key = item[ITEM.key] ?? id
      const isServed = this.servedItem(name, key)?.item[ITEM.serial] === item[ITEM.serial]
      if (isServed && key.startsWith(prefix)) keys.push(key)
      // Checking a wide item reads its whole value, so count the item's size towards the end of the page.
      const isWide = id !== idOf(key)
      scanned.items++
      scanned.length += key.length + (isWide ? item[ITEM.bytes] : 0)
      if (scanned.items === PAGE.keys || scanned.length > PAGE.length) return { keys, next: id }
    }
    return { keys, next: null }
  }

  async list(call: Call): Promise<CacheList> {
    const caches = []
    for await (const { key, value: totals } of call.space.scan<Totals>({ prefix: PREFIX.totals })) {
      const name = key.slice(PREFIX.totals.length)
      if (call.mayRead({ key: `cache/${name}` }))
        caches.push({ name, items: totals[TOTALS.items], bytes: totals[TOTALS.bytes] })
    }
    return { caches, bytes: this.#budget.usedBytes, maxBytes: this.#budget.bytes }
  }

  // ------------------------------------------------------------------ what the writer asks, too

  currentTicket(): string {
    return this.#view().ticket
  }

  /** Returns the item that a read of the key would serve. `readTags` are the tags that the read has passed. */
  servedItem(name: string, key: string, readTags = NO_TAGS): ValidItem | undefined {
    return this.#validItem(name, idOf(key), readTags) ?? this.#validWideItem(name, key, readTags)
  }

  /** True even if an ordinary item hides the wide one. */
  hasValidWideItem(name: string, key: string): boolean {
    return this.#validWideItem(name, key, NO_TAGS) !== undefined
  }

  /** Returns the item with this id, even if it is invalid or has expired. */
  storedItem(name: string, id: string): Item | undefined {
    const generation = this.#generationOf(name)
    return generation === undefined ? undefined : this.#local.get<Item>(PREFIX.item + refOf(generation, id))
  }

  // ------------------------------------------------------------------ which items are valid

  /**
   * The fast path for most hits: reads a small value from its own record, without the `Item` that describes it. That is
   * safe while there is no sweep, because every item of the current generation is then valid. Returns undefined if the
   * caller has to look more closely.
   */
  #smallValue(name: string, id: string): unknown {
    const generation = this.#generationOf(name)
    if (generation === undefined || this.#view().state?.[STATE.sweeps] !== 0) return undefined
    return this.#local.get(PREFIX.smallValue + refOf(generation, id))
  }

  /** Returns the item with this id, unless it has expired, awaits a sweep, or is outdated by one of `readTags`. */
  #validItem(name: string, id: string, readTags: readonly string[]): ValidItem | undefined {
    const local = this.#local
    const { state } = this.#view()
    const generation = this.#generationOf(name)
    if (state === undefined || generation === undefined) return undefined
    const ref = refOf(generation, id)
    const item = local.get<Item>(PREFIX.item + ref)
    if (item === undefined) return undefined
    if (state[STATE.sweeps] > 0 && awaitsSweep(local, generation, item)) return undefined
    if (this.#isOutdatedByReadTags(state, name, item, readTags)) return undefined
    const key = valueKey(ref, item)
    const hasExpired = local.revision(key) === 0
    return hasExpired ? undefined : { item, valueKey: key }
  }

  /** Returns the key's wide item, unless its key, one of its tags or its cache has changed since it was loaded. */
  #validWideItem(name: string, key: string, readTags: readonly string[]): ValidItem | undefined {
    const { state } = this.#view()
    const match = this.#validItem(name, wideIdOf(key), readTags)
    if (state === undefined || match?.item[ITEM.key] !== key) return undefined
    const stored = this.#local.get<WideValue>(match.valueKey)
    if (stored === undefined) return undefined
    const [wideTags, value] = stored
    const changedAt = this.#changedAt(state, name, idOf(key), wideTags)
    return changedAt > match.item[ITEM.loadedAt] ? undefined : { ...match, wide: { value } }
  }

  /**
   * A reader may pass tags that the item was not stored with. Sweeps do not cover those tags, so this checks whether
   * one of them was invalidated after the item was loaded.
   */
  #isOutdatedByReadTags(state: State, name: string, item: Item, readTags: readonly string[]): boolean {
    const invalidationKeys = readTags
      .filter((tag) => !item[ITEM.tags].includes(tag))
      .map((tag) => invalidationKey(name, 'tag', tag))
    if (invalidationKeys.length === 0) return false
    return latestOf(this.#local, state[STATE.tagFloor], invalidationKeys) > item[ITEM.loadedAt]
  }

  /**
   * Returns the revision before which any load of the key is outdated. That is the latest at which the key, one of the
   * tags or the cache was invalidated, an invalidation was forgotten, or the key's stored item was loaded or set. The
   * stored item counts even if it has expired.
   */
  #changedAt(state: State, name: string, id: string, tags: readonly string[]): Revision {
    const floor = Math.max(state[STATE.floor], this.storedItem(name, id)?.[ITEM.loadedAt] ?? 0)
    return latestOf(this.#local, floor, invalidationsOf(name, id, tags))
  }

  /**
   * Returns the number in the record keys of a cache's items, which changes when the cache is cleared. Returns
   * undefined if the cache has no item to serve.
   */
  #generationOf(name: string): number | undefined {
    const { state, generations } = this.#view()
    if (state === undefined || this.#budget.isOutdated) return undefined
    const generation =
      generations.get(name) ?? this.#local.get<Totals>(PREFIX.totals + name)?.[TOTALS.generation]
    if (generation !== undefined) generations.set(name, generation)
    return generation
  }

  #view(): View {
    const revision = this.#local.storeRevision()
    if (this.#lastView?.revision === revision) return this.#lastView
    const isMarkedOutdated = this.#local.revision(OUTDATED_KEY) > 0
    const state = isMarkedOutdated ? undefined : this.#local.get<State>(STATE_KEY)
    const ticket = state === undefined ? NO_TICKET : `${state[STATE.epoch]}.${revision}`
    this.#lastView = { revision, state, ticket, generations: new Map() }
    return this.#lastView
  }
}
