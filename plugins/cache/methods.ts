/** The calls of a `Cache`, which run in the caller's process. Clients load only this module. */
import { limitsOf } from '../../core/base/call-limits.ts'
import { asFallback } from '../../core/base/fallback-methods.ts'
import { MAX_TTL_SECONDS } from '../../core/base/time.ts'
import { heldBytes } from '../../core/base/to-array.ts'
import {
  AbortError,
  Backoff,
  type CallOptions,
  ConcordError,
  type MethodContext,
  callerKey,
  invalidArgument,
  sleep,
  withDeadline,
} from '../../core/plugin.ts'
import { MAX_PENDING, weightOf } from './limits.ts'
import { Outage, isUnavailable } from './outage.ts'
import { SharedLoads } from './shared-loads.ts'
import type { Cache, CacheOperations, CacheReadOptions, CacheSetOptions } from './types.ts'
import { UnstoredKeys } from './unstored-keys.ts'

/** The input of an operation: the name of the cache, the key, and the options of the call. */
type Input = CacheReadOptions &
  CacheSetOptions & { name: string; key: string; prefix?: string; token?: unknown }
type Read = Awaited<ReturnType<CacheOperations['get']>>

/** What the calls of one node or client have in common. */
interface Caller {
  /** Apart, because a store may answer reads and no writes. */
  readonly reads: Outage
  readonly writes: Outage
  readonly loads: SharedLoads
  readonly unstored: UnstoredKeys
  readonly id: string
  sets: number
  /** Of the sets in progress. */
  weight: number
  repeating: number
}

/** At most so many calls of a store wait to be repeated. Further ones fail with their first error. */
const MAX_REPEATING = 16_384
const UNREACHABLE: Read = { ticket: '' }

const callers = new WeakMap<AbortSignal, Caller>()

function callerOf({ signal, clock, entropy }: MethodContext): Caller {
  if (!callers.has(signal))
    callers.set(signal, {
      reads: new Outage(clock),
      writes: new Outage(clock),
      loads: new SharedLoads(clock),
      unstored: new UnstoredKeys(),
      id: entropy.id(),
      sets: 0,
      weight: 0,
      repeating: 0,
    })
  return callers.get(signal)!
}

/** Operations refuse lone surrogates, so they are written as U+FFFF and four hex digits, like that character itself. */
function escaped(field: string, text: unknown): string {
  if (typeof text !== 'string') throw invalidArgument(field, text, 'a string', { prefix: 'cache' })
  if (text.isWellFormed() && !text.includes('\uffff')) return text
  return text.replace(/[\p{Surrogate}\uffff]/gu, (unit) => `\uffff${unit.charCodeAt(0).toString(16)}`)
}

const unescaped = (text: string): string =>
  text.replace(/\uffff([\da-f]{4})/g, (_, hex: string) => String.fromCharCode(Number.parseInt(hex, 16)))

/** The operation checks the rest. */
function inputOf(name: string, key: string | undefined, options: unknown): Input {
  if (options === undefined) return { name, key } as Input
  if (typeof options !== 'object' || options === null || Array.isArray(options))
    throw invalidArgument('options', options, 'an object', { prefix: 'cache' })
  const { tags } = options as Input
  return Object.assign({}, options, {
    name,
    key,
    tags: Array.isArray(tags) ? tags.map((tag, at) => escaped(`tags[${at}]`, tag)) : tags,
  }) as Input
}

/** Repeats a call that is safe to repeat, within one deadline, while the store is unavailable. */
async function repeated<R>(ctx: MethodContext, input: Input, call: (input: Input) => Promise<R>): Promise<R> {
  const { clock, store } = ctx
  const startedMs = clock.monotonicMs()
  const caller = callerOf(ctx)
  const backoff = new Backoff(20, 250)
  let failure: ConcordError | undefined
  for (let next = input; ;) {
    try {
      return await call(next)
    } catch (error) {
      if (!isUnavailable(error)) throw error
      if (failure?.outcome !== 'unknown') failure = error
    }
    const { timeoutMs = limitsOf(store).timeoutMs }: CallOptions = input
    const pauseMs = backoff.next()
    const leftMs = Math.floor(startedMs + timeoutMs - clock.monotonicMs() - pauseMs)
    if (leftMs < 1 || ctx.signal.aborted || caller.repeating >= MAX_REPEATING) throw failure
    caller.repeating++
    await sleep(clock, pauseMs, { keepAlive: true })
    caller.repeating--
    next = { ...input, timeoutMs: leftMs }
  }
}

const read = ({ store }: MethodContext, input: Input): Promise<Read> =>
  store.caches.get(Object.assign(input, { consistency: input.consistency ?? 'leader' }))

async function lookup(ctx: MethodContext, input: Input): Promise<Read> {
  const { reads, writes } = callerOf(ctx)
  const found = await reads.attempt(() => read(ctx, input))
  if (found?.ticket !== '') return found ?? UNREACHABLE
  const { key: _key, tags: _tags, ...call } = input
  const begin = (): Promise<Read> => ctx.store.caches.begin(call)
  // A caller that may only read still gets its miss.
  return (await writes.attempt(begin).catch(() => undefined)) ?? UNREACHABLE
}

async function set(ctx: MethodContext, input: Input, value: unknown): Promise<boolean> {
  if (input.ticket === '') return false
  const caller = callerOf(ctx)
  if (caller.weight >= MAX_PENDING.caller) {
    // A value with a ticket is only a copy of its source, so the earlier one stays valid.
    if (input.ticket === undefined) await deleteUnstored(ctx, input)
    return false
  }
  const weight = weightOf(heldBytes(value) + input.key.length, Number(input.tags?.length) || 0)
  caller.weight += weight
  try {
    return await send(ctx, input, value, caller.id + ++caller.sets)
  } finally {
    caller.weight -= weight
  }
}

/** The deletion is shared, so only the wait for it has the deadline and the signal of this call. */
function deleteUnstored(ctx: MethodContext, { name, key, token, ...given }: Input): Promise<unknown> {
  const { store } = ctx
  const limits = limitsOf(store)
  const { timeoutMs = limits.timeoutMs, signal = limits.signal } = given
  if (signal?.aborted === true) throw new AbortError(signal.reason, 'not-applied')
  const shared = { name, token, signal: ctx.signal } as Input
  const deleted = callerOf(ctx).unstored.delete(
    JSON.stringify([callerKey(store), token, name]),
    key,
    (batch) =>
      repeated(ctx, shared, (each) =>
        batch === undefined ? store.caches.clear(each) : store.caches.deleteMany({ ...each, keys: batch }),
      ),
  )
  const late = (): never => {
    const text = `cache: the value was not stored, and the earlier one was not deleted within ${timeoutMs} ms`
    throw new ConcordError('TIMEOUT', text, { outcome: 'unknown' })
  }
  return withDeadline(ctx.clock, timeoutMs, deleted, late, { signal, keepAlive: true }).catch(
    (error: unknown) => {
      throw error instanceof AbortError ? new AbortError(error.cause, 'unknown') : error
    },
  )
}

async function send(ctx: MethodContext, input: Input, value: unknown, writeId: string): Promise<boolean> {
  const { caches } = ctx.store
  const startedMs = ctx.clock.monotonicMs()
  try {
    return (await caches.set(Object.assign({ value, writeId }, input))).stored
  } catch (error) {
    const isTooLarge =
      ConcordError.is(error) && (error.code === 'VALUE_TOO_LARGE' || error.code === 'BATCH_TOO_LARGE')
    const timeoutMs = input.timeoutMs ?? limitsOf(ctx.store).timeoutMs
    const leftMs = Math.floor(startedMs + timeoutMs - ctx.clock.monotonicMs())
    if (!(isTooLarge || isUnavailable(error)) || leftMs < 1) throw error
    // A repetition could follow a later invalidation. Deleting is always safe, and cancels the lost attempt.
    const { ttl: _ttl, tags: _tags, ticket: _ticket, ...call } = input
    await repeated(ctx, { ...call, timeoutMs: leftMs }, (each) => caches.delete({ ...each, writeId })).catch(
      () => Promise.reject(error),
    )
    return false
  }
}

async function getOrSet(ctx: MethodContext, { ttl, ...input }: Input, load: unknown): Promise<unknown> {
  if (typeof load !== 'function') throw invalidArgument('load', load, 'a function', { prefix: 'cache' })
  if (ttl !== undefined && !(typeof ttl === 'number' && ttl > 0 && ttl <= MAX_TTL_SECONDS))
    throw invalidArgument('ttl', ttl, `seconds, more than 0 and at most ${MAX_TTL_SECONDS}`, {
      prefix: 'cache',
    })
  const { loads, writes } = callerOf(ctx)
  const countAtCall = loads.count
  const found = await lookup(ctx, input)
  if (found.value !== undefined) return found.value
  const { signal = limitsOf(ctx.store).signal, ...shared } = input
  const id = JSON.stringify([callerKey(ctx.store), input.token, input.name, input.key, input.tags])
  const loading = loads.share(id, countAtCall, found, async () => {
    const value: unknown = await load()
    if (value === undefined || found.ticket === '') return value
    try {
      await writes.attempt(() => set(ctx, { ...shared, ttl, ticket: found.ticket }, value))
    } catch (error) {
      // The signal of the first caller's store concerns no other caller.
      if (!(error instanceof AbortError)) throw error
    }
    return value
  })
  return signal === undefined
    ? loading
    : withDeadline(ctx.clock, 2 ** 31 - 1, loading, () => loading, { signal, keepAlive: false })
}

async function keys(ctx: MethodContext, input: Input): Promise<string[]> {
  const prefix = escaped('prefix', input.prefix ?? '')
  const all: string[] = []
  for (let after: string | undefined; ;) {
    const range = { prefix, after, consistency: input.consistency ?? 'leader' }
    const page = await repeated(ctx, input, (each) => ctx.store.caches.keys({ ...each, ...range }))
    all.push(...page.keys.map(unescaped))
    if (page.next === null) return all
    after = page.next
  }
}

/** `db.cache(name).get(key)` calls this as `cache(ctx, name, 'get', key)`. */
async function cache(
  ctx: MethodContext,
  name: string,
  call: keyof Cache,
  first: unknown,
  second: unknown,
  third: unknown,
): Promise<unknown> {
  const { caches } = ctx.store
  switch (call) {
    case 'get':
      return (await read(ctx, inputOf(name, escaped('key', first), second))).value
    case 'lookup': {
      const { value, ticket } = await lookup(ctx, inputOf(name, escaped('key', first), second))
      return { value, ticket }
    }
    case 'set': {
      const input = inputOf(name, escaped('key', first), third)
      if (!input.ticket) return set(ctx, input, second)
      return (await callerOf(ctx).writes.attempt(() => set(ctx, input, second))) ?? false
    }
    case 'getOrSet':
      return getOrSet(ctx, inputOf(name, escaped('key', first), third), second)
    case 'delete':
      return (
        await repeated(ctx, inputOf(name, escaped('key', first), second), (each) => caches.delete(each))
      ).deleted
    case 'invalidate':
    case 'clear':
      return void (await repeated(ctx, inputOf(name, undefined, first), (each) => caches[call](each)))
    case 'keys':
      return keys(ctx, inputOf(name, undefined, first))
  }
}

export const methods = { cache: asFallback(cache) }
