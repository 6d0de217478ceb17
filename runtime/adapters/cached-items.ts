/** The values of keyv or unstorage: keys of the store, or with the option `cache` items of the plugin `cache`. */
import { invalidArgument } from '../../core/base/arguments.ts'
import type { Removal, RemovalBacklog } from '../../engine/helpers/removal-backlog.ts'
import { MAX_TTL_SECONDS, waitAtMost } from '../../core/base/time.ts'
import { codesOf } from '../../engine/helpers/temporary-errors.ts'
import { ConcordError } from '../../core/errors.ts'
import { copyArgument } from '../../core/codec/copy-argument.ts'
import type { Value } from '../../core/api/types.ts'
import { systemPorts } from '../system/system-ports.ts'
import type { StoreSource } from './arguments.ts'
import { type Cache, backlogFor } from './cache-backlog.ts'
import { Collection, mapInWindows } from './collection.ts'
import { endOfWrites, endOfWritesBelow, trackWrite } from './pending-writes.ts'
import { type Keyed, startQueued, writeInOrder } from './queued-writes.ts'
import { callRepeatedly } from './repeated-call.ts'

export type Items = Pick<
  Collection,
  'get' | 'has' | 'ttl' | 'put' | 'writeEach' | 'delete' | 'deleteMany' | 'entries' | 'names' | 'clear'
>

export function checkCache(cache: unknown): string | undefined {
  if (cache === undefined || (typeof cache === 'string' && cache !== '')) return cache
  throw invalidArgument('cache', cache, 'the name of a cache', { code: 'INVALID_OPTION' })
}

export const itemsOf = (db: StoreSource, prefix: string, cache: string | undefined): Items =>
  cache === undefined ? new Collection(db, prefix) : new CachedItems(db, prefix, cache)

/**
 * Options that make a cache ignore outages and queue bursts, because libraries store after every miss, and often await
 * nothing. The metrics count what an outage has left uncached.
 */
const IGNORE_OUTAGES = { onError: (): void => undefined, queuesBursts: true } as const

/** The errors of opening a store that mean an outage. A driver that was disposed of gives `STOPPED`. */
const OUTAGES = codesOf(['nodeUnavailable', 'timedOut', 'connectionLost'], { except: ['STOPPED'] })
/**
 * The most sets that one `writeEach` has in progress. This is more than the cache sends at once, so the cache sees that more
 * are waiting.
 */
const PUTS_AT_ONCE = 512
/** How long a read waits for the earlier writes to its item. After that it misses, so that an outage cannot hold it up. */
const READ_WAIT_MS = 1000

/** Like `mapInWindows`, but starts the next call whenever one has succeeded. It settles only when no call is left. */
async function mapInPool<T, R>(items: readonly T[], run: (item: T) => Promise<R>): Promise<R[]> {
  const results: R[] = []
  const left = items.entries()
  const workers = items.slice(0, PUTS_AT_ONCE).map(async () => {
    for (const [at, item] of left) results[at] = await run(item)
  })
  await Promise.allSettled(workers)
  await Promise.all(workers)
  return results
}

/**
 * Items in a cache. Each item has the prefix as its tag, so that `clear` is one write, and leaves the other users of the
 * cache alone.
 */
class CachedItems implements Items {
  readonly #db: StoreSource
  readonly #prefix: string
  readonly #cache: string
  readonly #tags: readonly string[]
  /** The removals that have failed because the store could not be opened. */
  readonly #unsent: RemovalBacklog
  /** Whether the last attempt to open the store has failed because of an outage. */
  #isDown = false
  #isReopening = false

  constructor(db: StoreSource, prefix: string, cache: string) {
    this.#db = db
    this.#prefix = prefix
    this.#cache = cache
    this.#tags = [prefix]
    this.#unsent = backlogFor(
      async () => (await db).cache(cache, IGNORE_OUTAGES),
      (error) => db instanceof Promise || (ConcordError.is(error) && error.code === 'STOPPED'),
    )
  }

  /** Makes a call on the cache. If the store cannot be opened, it keeps the call's `removal` for later. */
  async #call<R>(
    removal: Removal | undefined,
    defaults: object | undefined,
    call: (cache: Cache) => Promise<R>,
  ): Promise<R> {
    let cache: Cache
    try {
      cache = (await this.#db).cache(this.#cache, defaults)
      this.#isDown = false
    } catch (error) {
      // A store that was given as a promise cannot recover, because the promise stays rejected.
      this.#isDown = !(this.#db instanceof Promise) && ConcordError.is(error) && OUTAGES.has(error.code)
      if (removal !== undefined) void this.#unsent.add(removal)
      throw error
    }
    return call(cache)
  }

  /** Like `#call`, but an outage gives undefined. During a known outage, the store is opened in the background. */
  async #tryCall<R>(
    removal: Removal | undefined,
    call: (cache: Cache) => Promise<R>,
  ): Promise<R | undefined> {
    if (!this.#isDown)
      return this.#call(removal, IGNORE_OUTAGES, call).catch((error: unknown) =>
        this.#isDown ? undefined : Promise.reject(error),
      )
    if (removal !== undefined) void this.#unsent.add(removal)
    if (!this.#isReopening) void this.#reopen()
    return undefined
  }

  async #reopen(): Promise<void> {
    this.#isReopening = true
    await this.#call(undefined, undefined, async () => undefined).catch(() => undefined)
    this.#isReopening = false
  }

  /** An unreachable store is a miss. */
  async get(name: string): Promise<unknown> {
    const key = this.#prefix + name
    const end = endOfWrites(this.#db, key)
    if (end !== undefined && !(await waitAtMost(systemPorts.clock, READ_WAIT_MS, end))) return undefined
    const isStale = this.#unsent.concerns(key)
    const value = await this.#tryCall(undefined, (cache) => cache.get(key))
    return isStale ? undefined : value
  }

  async has(name: string): Promise<boolean> {
    return (await this.get(name)) !== undefined
  }

  /** Resolves with null if the item exists, because the cache does not tell how long an item has left. */
  async ttl(name: string): Promise<null | undefined> {
    return (await this.has(name)) ? null : undefined
  }

  async put(name: string, value: unknown, ttl: number | undefined): Promise<boolean> {
    if (typeof ttl === 'number' && ttl <= 0) return this.delete(name).then(() => true)
    const copy = copyArgument(value) as Value
    const options = {
      ttl: typeof ttl === 'number' && ttl > MAX_TTL_SECONDS ? undefined : ttl,
      tags: this.#tags,
    }
    const key = this.#prefix + name
    startQueued(this.#db, key)
    const write = this.#tryCall({ op: 'delete', keys: [key] }, (cache) => cache.set(key, copy, options))
    return (await trackWrite(this.#db, key, write)) ?? false
  }

  writeEach<T extends Keyed, R>(
    items: readonly T[],
    write: (item: T) => Promise<R>,
    map = mapInPool,
  ): Promise<R[]> {
    const batch = writeInOrder(this.#db, items, (name) => this.#prefix + name, write, map)
    return trackWrite(this.#db, this.#prefix, batch)
  }

  async delete(name: string): Promise<boolean> {
    const key = this.#prefix + name
    startQueued(this.#db, key)
    const write = this.#call({ op: 'delete', keys: [key] }, undefined, (cache) => cache.delete(key))
    return trackWrite(this.#db, key, write)
  }

  deleteMany(names: readonly string[]): Promise<boolean[]> {
    const items = names.map((key) => ({ key }))
    return this.#clearIfFailed(this.writeEach(items, ({ key }) => this.delete(key), mapInWindows))
  }

  async *entries(): AsyncGenerator<[name: string, value: unknown], void> {
    for (const name of await this.names()) {
      const value = await callRepeatedly(await this.#db, {
        attempt: (store) => store.cache(this.#cache).get(this.#prefix + name),
        awaitsNode: true,
      })
      if (value !== undefined) yield [name, value]
    }
  }

  async names(base = ''): Promise<string[]> {
    const keys = await (await this.#db).cache(this.#cache).keys({ prefix: this.#prefix + base })
    return keys.map((key) => key.slice(this.#prefix.length))
  }

  async clear(base = ''): Promise<void> {
    // Without `base`, wait only for batches, because the cache itself sends an invalidation after the sets in progress.
    const end = base === '' ? endOfWrites(this.#db, this.#prefix) : endOfWritesBelow(this.#db, this.#prefix)
    if (end !== undefined) await end
    if (base === '') return this.#clearAll(undefined)
    await this.deleteMany(await this.#clearIfFailed(this.names(base)))
  }

  #clearAll(defaults: object | undefined): Promise<void> {
    const tags = this.#tags
    return this.#call({ op: 'invalidate', tags }, defaults, (cache) => cache.invalidate({ tags }))
  }

  /**
   * Awaits one step of a removal, and removes all items if it fails. A removal ends at its first failure, and the cache
   * could not repeat the later steps.
   */
  async #clearIfFailed<R>(step: Promise<R>): Promise<R> {
    try {
      return await step
    } catch (error) {
      await this.#clearAll(IGNORE_OUTAGES).catch(() => undefined)
      throw error
    }
  }
}
