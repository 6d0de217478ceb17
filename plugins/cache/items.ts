/** Reads and writes the items of caches for the operations. */
import {
  ConcordError,
  type Counter,
  type OperationCall,
  type Revision,
  type Value,
  encodeBody,
  invalidArgument,
} from '../../core/plugin.ts'
import { Budget, type CacheContext } from './budget.ts'
import { byteKindsOf, restoreBuffers } from './buffers.ts'
import { MAX_PENDING, weightOf } from './limits.ts'
import {
  ITEM,
  type Item,
  KEPT_LENGTH,
  MAX_TAGS,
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
import type { Answer, Change, Command, Outcome, SetChange, Ticket } from './slice.ts'
import type { CacheList, CacheOperations } from './types.ts'

export type Call = OperationCall<Items, Command, Answer>
type Input<N extends keyof CacheOperations> = Parameters<CacheOperations[N]>[0]
type Result<N extends keyof CacheOperations> = ReturnType<CacheOperations[N]>

/** Enough steps of eviction for a value of 1 MiB among the smallest items. */
const MAX_ATTEMPTS = 8
const PAGE = { keys: 1000, length: 2 ** 18 } as const
const NO_TAGS: readonly string[] = []

export function tagIds(tags = NO_TAGS): readonly string[] {
  if (tags.length > MAX_TAGS) throw invalidArgument('tags.length', tags.length, `at most ${MAX_TAGS}`)
  return tags.length === 0 ? tags : [...new Set(tags)].map(idOf)
}

function parseTicket(text: string): Ticket {
  const [, epoch, revision] = /^(\d+)\.(\d+)$/.exec(text) ?? []
  if (revision === undefined) throw invalidArgument('ticket', text, 'the ticket of a lookup')
  return [Number(epoch), Number(revision)]
}

/** At least the size of a value. Throws like `encodeBody`. */
const encodedBytes = (value: unknown): number =>
  typeof value === 'string' && value.isWellFormed() ? 6 + Buffer.byteLength(value) : encodeBody(value).length

const hasCode = (error: unknown, ...codes: string[]): boolean =>
  ConcordError.is(error) && codes.includes(error.code)

/** The records that every read needs, decoded once for each revision of the store. */
interface View {
  readonly revision: Revision
  /** Undefined while no item may be served. */
  readonly state: State | undefined
  readonly ticket: string
  /** Of the caches that have been read, and have items. */
  readonly generations: Map<string, number>
}

export class Items {
  readonly #local: CacheContext['space']['local']
  readonly #budget: Budget
  readonly #hits: Counter<'cache'>
  readonly #misses: Counter<'cache'>
  /** Total weight of the sets that wait for the log. */
  #weight = 0
  #lastView: View | undefined

  constructor(ctx: CacheContext, maxBytes: number | undefined) {
    this.#local = ctx.space.local
    this.#budget = new Budget(ctx, maxBytes)
    const labels = ['cache'] as const
    this.#hits = ctx.metrics.counter({ name: 'hits', help: 'Reads at this node that found a value.', labels })
    this.#misses = ctx.metrics.counter({
      name: 'misses',
      help: 'Reads at this node that found no value.',
      labels,
    })
  }

  async get(call: Call, { name, key, tags }: Input<'get'>): Result<'get'> {
    const local = this.#local
    const [id, readTags] = [idOf(key), tagIds(tags)]
    // Makes this node current. The rest is read locally, at one moment, and writes no expiry.
    await call.space.get('none')
    if (!this.#budget.isActive) {
      this.#misses.add(1, { cache: name })
      return { ticket: '' }
    }
    const small = readTags.length === 0 ? this.#smallValue(name, id) : undefined
    if (small !== undefined) {
      this.#hits.add(1, { cache: name })
      return { ticket: this.#view().ticket, value: small }
    }
    let found = this.#find(name, id, readTags)
    const room = found !== undefined && found.bytes > SMALL_BYTES ? call.memory.wait(found.bytes) : undefined
    if (room !== undefined) {
      await room
      found = this.#find(name, id, readTags)
    }
    const { state, ticket } = this.#view()
    const value = found && local.get(found.key)
    ;(value === undefined ? this.#misses : this.#hits).add(1, { cache: name })
    if (state === undefined) return { ticket }
    if (value === undefined) {
      // An expired item may have been set after a running load began.
      const floor = Math.max(state[STATE.floor], found?.loadedAt ?? 0)
      return { ticket, changedAt: latestOf(local, floor, invalidationsOf(name, id, readTags)) }
    }
    restoreBuffers(value, found!.byteKinds)
    return { ticket, value: found!.bytes > SMALL_BYTES ? call.memory.keep(value, found!.bytes) : value }
  }

  async begin(call: Call): Result<'begin'> {
    await this.change(call, { op: 'trim' })
    return { ticket: this.#view().ticket }
  }

  #view(): View {
    const revision = this.#local.storeRevision()
    if (this.#lastView?.revision === revision) return this.#lastView
    const state = this.#local.revision(OUTDATED_KEY) > 0 ? undefined : this.#local.get<State>(STATE_KEY)
    const ticket = state === undefined ? '' : `${state[STATE.epoch]}.${revision}`
    return (this.#lastView = { revision, state, ticket, generations: new Map() })
  }

  /** Undefined if the cache has no item to serve. */
  #generationOf(name: string): number | undefined {
    const { state, generations } = this.#view()
    if (state === undefined || this.#budget.isOutdated) return undefined
    const generation =
      generations.get(name) ?? this.#local.get<Totals>(PREFIX.totals + name)?.[TOTALS.generation]
    if (generation !== undefined) generations.set(name, generation)
    return generation
  }

  /** Most hits need one record: without a sweep, every item of the current generation is valid. */
  #smallValue(name: string, id: string): unknown {
    const generation = this.#generationOf(name)
    if (generation === undefined) return undefined
    const sweeps = this.#view().state![STATE.sweeps]
    return sweeps === 0 ? this.#local.get(PREFIX.smallValue + refOf(generation, id)) : undefined
  }

  /** The record of a value that is not invalid. It may have expired. */
  #find(
    name: string,
    id: string,
    readTags: readonly string[],
  ): { key: string; bytes: number; byteKinds: string; loadedAt: Revision } | undefined {
    const local = this.#local
    const generation = this.#generationOf(name)
    if (generation === undefined) return undefined
    const item = local.get<Item>(PREFIX.item + refOf(generation, id))
    if (item === undefined) return undefined
    const state = this.#view().state!
    if (state[STATE.sweeps] > 0 && awaitsSweep(local, generation, item)) return undefined
    const {
      [ITEM.loadedAt]: loadedAt,
      [ITEM.bytes]: bytes,
      [ITEM.tags]: tags,
      [ITEM.byteKinds]: byteKinds,
    } = item
    const others = readTags
      .filter((tag) => !tags.includes(tag))
      .map((tag) => invalidationKey(name, 'tag', tag))
    if (others.length > 0 && latestOf(local, state[STATE.tagFloor], others) > loadedAt) return undefined
    return { key: valueKey(refOf(generation, id), item), bytes, byteKinds, loadedAt }
  }

  async keys(call: Call, { name, prefix = '', after }: Input<'keys'>): Result<'keys'> {
    const generation = (await call.space.get<Totals>(PREFIX.totals + name))?.[TOTALS.generation]
    if (generation === undefined) return { keys: [], next: null }
    const start = PREFIX.item + refOf(generation, '')
    // Without half of a surrogate pair at its end.
    const kept = prefix.slice(0, KEPT_LENGTH).replace(/\p{Surrogate}$/u, '')
    const keys: string[] = []
    let [count, length] = [0, 0]
    for (const record of this.#local.scan<Item>({
      prefix: start + kept,
      after: after === undefined ? undefined : start + after,
    })) {
      const id = record.key.slice(start.length)
      const key = record.value[ITEM.key] ?? id
      const found = this.#find(name, id, NO_TAGS)
      if (found !== undefined && this.#local.revision(found.key) > 0 && key.startsWith(prefix)) keys.push(key)
      if (++count === PAGE.keys || (length += key.length) > PAGE.length) return { keys, next: id }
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

  /** Resolves with whether the value was stored. */
  async set(call: Call, input: Input<'set'>): Promise<boolean> {
    const { name, key, value, ttl = 0 } = input
    if (input.ticket === '') return false
    const [id, tags] = [idOf(key), tagIds(input.tags)]
    const ticket = input.ticket === undefined ? null : parseTicket(input.ticket)
    const writeId = input.writeId === undefined ? null : idOf(input.writeId)
    try {
      const valueBytes = encodedBytes(value)
      if (this.#weight < MAX_PENDING.node && valueBytes <= this.#budget.bytes / 2) {
        const ttlMs = Math.ceil(ttl * 1000)
        return await this.#store(call, {
          op: 'set',
          name,
          id,
          key: key === id ? null : key,
          value: value as Value,
          valueBytes,
          byteKinds: byteKindsOf(value),
          ttlMs,
          tags,
          ticket,
          writeId,
        })
      }
    } catch (error) {
      if (!hasCode(error, 'VALUE_TOO_LARGE', 'OVERLOADED', 'STORAGE_FULL')) throw error
    }
    if (ticket !== null) {
      // After a miss there is nothing to delete, and an invalidation would keep running loads from being shared.
      await call.space.get('none')
      if (this.#find(name, id, NO_TAGS) === undefined) return false
    }
    await this.change(call, { op: 'delete', name, id, writeId: null })
    return false
  }

  async #store(call: Call, change: SetChange): Promise<boolean> {
    const weight = weightOf(change.valueBytes, change.tags.length)
    this.#weight += weight
    try {
      let outcome = await this.change(call, change)
      for (let attempts = 1; typeof outcome === 'object' && attempts < MAX_ATTEMPTS; attempts++)
        outcome = await this.change(call, { ...change, ticket: outcome })
      return outcome === true
    } finally {
      this.#weight -= weight
    }
  }

  /** Resolves with false while a member lacks the plugin, and once the slice is retired. */
  async change(call: Call, change: Change): Promise<Outcome> {
    try {
      if (!this.#budget.wasRetired) return await this.#budget.propose(call, change)
    } catch (error) {
      if (!hasCode(error, 'SLICE_MISSING', 'NOT_READY') || this.#budget.isActive) throw error
    }
    const invalidates = change.op === 'set' ? change.ticket === null : change.op !== 'trim'
    // Items and tickets exist only after the first command, which creates the state.
    if (invalidates && (await call.space.get(STATE_KEY)) !== undefined)
      await call.space.put(OUTDATED_KEY, true)
    return false
  }
}
