/** The calls of a `Cache`, which run in the caller's process. Clients load only this module and caller/. */
import { EVERY_TAG } from '../../core/base/cache-tags.ts'
import { limitsOf } from '../../core/base/private/call-limits.ts'
import { asFallback } from '../../core/base/private/fallback-methods.ts'
import { BACKLOG, BATCH, batchesOf } from '../../core/base/removal-backlog.ts'
import {
  AbortError,
  type MethodContext,
  callerKey,
  invalidArgument,
  withDeadline,
} from '../../core/plugin.ts'
import { type CacheCall, attempt, awaitRound, callerOf, repeated } from './caller/caller.ts'
import { type Input, checkDefaults, errorOfCall, escaped, inputOf, ttlOf, unescaped } from './caller/input.ts'
import { hasCode, isRefusalOfTags } from './error-kinds.ts'
import { removeItems, storeValue } from './caller/writes.ts'
import { MAX_CACHED_TAGS } from './limits.ts'
import type { Cache, CacheDefaults, CacheLookupResult, CacheOperations } from './types.ts'

type Read = Awaited<ReturnType<CacheOperations['get']>>

/** A miss after which nothing can be stored. */
const NO_TICKET: Read = { ticket: '' }
const NO_DEFAULTS: CacheDefaults = {}

/** Carries the error of a user's `load` past `errorOfCall`. */
class LoadFailure extends Error {}

const keyedInput = ({ name }: CacheCall, key: unknown, options: unknown): Input =>
  inputOf(name, escaped('key', key), options)

const ttlFor = ({ defaults }: CacheCall, given: unknown): number | undefined =>
  ttlOf(given === undefined ? defaults.ttl : given)

const kindOf = ({ consistency }: Input): 'reads' | 'localReads' =>
  consistency === 'eventual' ? 'localReads' : 'reads'

async function read(call: CacheCall, input: Input): Promise<Read> {
  if (input.tags !== undefined && input.tags.length > MAX_CACHED_TAGS) return missWithTicket(call, input)
  const { ctx, caller } = call
  const isStale = caller.removals.staleTest(input)
  try {
    const found = await ctx.store.caches.get(
      Object.assign(input, { consistency: input.consistency ?? 'leader' }),
    )
    caller.removals.lastTicket = found.ticket
    caller.uncached.report(ctx, input)
    return isStale?.(found.ticket) === true ? NO_TICKET : found
  } catch (error) {
    if (isRefusalOfTags(error)) return missWithTicket(call, input)
    throw error
  }
}

/** Returns a miss with a ticket, for a read that has more tags than the node can check. */
async function missWithTicket(call: CacheCall, input: Input): Promise<Read> {
  const found = await read(call, { ...input, tags: undefined })
  return found === NO_TICKET ? found : { ticket: found.ticket }
}

/** Like `read`, but an unreachable store is a miss, and a store without any item gives a ticket. */
async function readForLoad(call: CacheCall, input: Input): Promise<Read> {
  const found = (await attempt(call, kindOf(input), () => read(call, input))) ?? NO_TICKET
  if (found === NO_TICKET || found.ticket !== '') return found
  const { key: _key, tags: _tags, ...options } = input
  const begin = (): Promise<Read> => call.ctx.store.caches.begin(options)
  // A caller that may only read still gets its miss.
  return (await attempt(call, 'writes', begin).catch(() => undefined)) ?? NO_TICKET
}

/** Runs a read. In an outage it rejects, or resolves with undefined if the cache has `onError`. */
const reading = <R>(call: CacheCall, input: Input, work: () => Promise<R>): Promise<R | undefined> =>
  call.defaults.onError === undefined ? work() : attempt(call, kindOf(input), work)

async function get(call: CacheCall, key: unknown, options: unknown): Promise<unknown> {
  const input = keyedInput(call, key, options)
  return (await reading(call, input, () => read(call, input)))?.value
}

async function lookup(call: CacheCall, key: unknown, options: unknown): Promise<CacheLookupResult<unknown>> {
  const { value, ticket } = await readForLoad(call, keyedInput(call, key, options))
  return { value, ticket }
}

function set(call: CacheCall, key: unknown, value: unknown, options: unknown): Promise<boolean> {
  const input = keyedInput(call, key, options)
  return storeValue(call, Object.assign(input, { ttl: ttlFor(call, input.ttl) }), value)
}

async function getOrSet(call: CacheCall, key: unknown, load: unknown, options: unknown): Promise<unknown> {
  const { ctx, caller } = call
  const { ttl: givenTtl, ...input } = keyedInput(call, key, options)
  if (typeof load !== 'function') throw invalidArgument('load', load, 'a function')
  const ttl = ttlFor(call, givenTtl)
  const countAtCall = caller.loads.count
  const found = await readForLoad(call, input)
  if (found.value !== undefined) return found.value
  const { signal = limitsOf(ctx.store).signal, ...shared } = input
  const id = JSON.stringify([callerKey(ctx.store), input.token, input.name, input.key, input.tags])
  const loading = caller.loads.share(id, countAtCall, found, async () => {
    const value = await runLoad(load as () => unknown)
    try {
      if (value !== undefined) await storeValue(call, { ...shared, ttl, ticket: found.ticket }, value)
    } catch (error) {
      // The value is returned even if the first caller's store was aborted, which concerns no other caller, or if the token may only read.
      if (!(error instanceof AbortError) && !hasCode(error, 'FORBIDDEN')) throw error
    }
    return value
  })
  return signal === undefined
    ? loading
    : withDeadline(ctx.clock, 2 ** 31 - 1, loading, () => loading, { signal, keepAlive: false })
}

async function runLoad(load: () => unknown): Promise<unknown> {
  try {
    return await load()
  } catch (cause) {
    throw new LoadFailure('load has failed', { cause })
  }
}

async function deleteKey(call: CacheCall, key: unknown, options: unknown): Promise<boolean> {
  const input = keyedInput(call, key, options)
  const work = (): Promise<{ deleted: boolean }> =>
    repeated(call, input, (each) => call.ctx.store.caches.delete(each))
  return (await removeItems(call, input, { op: 'delete', keys: [input.key] }, work))?.deleted === true
}

async function invalidate(call: CacheCall, options: unknown): Promise<void> {
  const { tags, ...input } = inputOf(call.name, undefined, options)
  if (tags === undefined) throw invalidArgument('tags', tags, 'an array of strings')
  if (tags.length > BACKLOG.tags) {
    await Promise.all([invalidate(call, { ...input, tags: [EVERY_TAG] }), clear(call, input)])
    return
  }
  // COMPAT(wire, 610fec7c): a node of that build takes only one batch in a call.
  const batches = tags.length > BATCH.tags ? batchesOf(tags, BATCH.tags) : [tags]
  const send = (batch: readonly string[]): Promise<unknown> =>
    repeated(call, { ...input, tags: batch }, (each) => call.ctx.store.caches.invalidate(each))
  await removeItems(call, input, { op: 'invalidate', tags }, () => Promise.all(batches.map(send)))
}

async function clear(call: CacheCall, options: unknown): Promise<void> {
  const input = inputOf(call.name, undefined, options)
  for (const [field, meant] of [
    ['key', 'delete(key)'],
    ['tags', 'invalidate({ tags })'],
  ] as const) {
    const found = (options as Input | undefined)?.[field]
    if (found !== undefined)
      throw invalidArgument(field, found, 'none, because all items are deleted', { hint: ` Use ${meant}` })
  }
  const work = (): Promise<unknown> => repeated(call, input, (each) => call.ctx.store.caches.clear(each))
  await removeItems(call, input, { op: 'clear' }, work)
}

async function keys(call: CacheCall, options: unknown): Promise<string[]> {
  const input = inputOf(call.name, undefined, options)
  const prefix = escaped('prefix', input.prefix ?? '')
  const all: string[] = []
  for (let after: string | undefined; ;) {
    const range = { prefix, after, consistency: input.consistency ?? 'leader' }
    const readPage = async (each: Input): ReturnType<CacheOperations['keys']> => {
      // Waits for the backlog instead of omitting keys, because a caller may want to delete all that are listed.
      const round = call.caller.removals.flush(call.name)
      const list = (): ReturnType<CacheOperations['keys']> =>
        call.ctx.store.caches.keys({ ...each, ...range })
      // The first listing gives the store's own error at its own deadline.
      if (round !== undefined) await Promise.all([list(), awaitRound(call, each, round)])
      return list()
    }
    const page = await reading(call, input, () => repeated(call, input, readPage))
    if (page === undefined) return []
    all.push(...page.keys.map(unescaped))
    if (page.next === null) return all
    after = page.next
  }
}

const CALLS: Readonly<Record<keyof Cache, (call: CacheCall, ...given: unknown[]) => Promise<unknown>>> = {
  get,
  lookup,
  set,
  getOrSet,
  delete: deleteKey,
  invalidate,
  clear,
  keys,
}

/** `db.cache(name, defaults).get(key)` calls this as `cache(ctx, name, defaults, 'get', key)`. */
async function cache(
  ctx: MethodContext,
  name: string,
  defaults: CacheDefaults | undefined,
  method: keyof Cache,
  ...given: unknown[]
): Promise<unknown> {
  try {
    if (defaults !== undefined) checkDefaults(defaults)
    return await CALLS[method](
      { ctx, caller: callerOf(ctx), name, method, defaults: defaults ?? NO_DEFAULTS },
      ...given,
    )
  } catch (error) {
    throw error instanceof LoadFailure ? error.cause : errorOfCall(method, error)
  }
}

export const methods = { cache: asFallback(cache) }
