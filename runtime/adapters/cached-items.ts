/**
 * Lets the key-value libraries keyv and unstorage keep their items in a cache of Concord (`db.cache`), which evicts
 * items when it is full. Concord's adapter for each library calls `itemsOf`. If the adapter has the option `cache`, the
 * result is this file's `CachedItems`. Otherwise it is a `Collection`, which has the same methods but stores each item
 * as an ordinary key. An item's key is the adapter's prefix plus the library's name for the item.
 *
 * `CachedItems` has two problems to solve:
 *
 * - An outage of the store should not break the application. So `get` then misses, and `put` resolves with false. But
 *   after a failed write or deletion, the cache may still hold the item's old value, which must not be served later. So
 *   the item has to be removed when the store is back. Normally `db.cache` does that itself. If the store cannot even
 *   be opened, there is no `db.cache`, so `CachedItems` keeps the removal in its own "backlog", which retries it.
 * - The libraries do not always await their writes, yet expect later calls to see them. So `trackWrite` records each
 *   write, and `endOfWrites` lets a read wait for it (pending-writes.ts). A large batch starts only some of its writes
 *   at once, and queues the others. If the library then deletes one of these keys, the queued write could bring the key
 *   back. So `put` and `delete` first start any queued write to their key (`startQueued`).
 */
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
import { Collection, checkName, mapInWindows } from './collection.ts'
import { endOfWrites, endOfWritesBelow, trackWrite } from './pending-writes.ts'
import { type Keyed, startQueued, writeInOrder } from './queued-writes.ts'
import { callRepeatedly } from './repeated-call.ts'

export type Items = Pick<
  Collection,
  'get' | 'has' | 'ttl' | 'put' | 'writeEach' | 'delete' | 'deleteMany' | 'entries' | 'names' | 'clear'
>

/** Validates the adapter's option `cache`, and returns it. */
export function checkCache(cache: unknown): string | undefined {
  if (cache === undefined || (typeof cache === 'string' && cache !== '')) return cache
  throw invalidArgument('cache', cache, 'the name of a cache', { code: 'INVALID_OPTION' })
}

export const itemsOf = (db: StoreSource, prefix: string, cache: string | undefined): Items =>
  cache === undefined ? new Collection(db, prefix) : new CachedItems(db, prefix, cache)

/**
 * The options that the adapter passes to `db.cache`:
 * - `onError` keeps calls from rejecting during an outage. The metrics still count the values that were not cached.
 * - `queuesBursts` queues sets instead of dropping them when there are too many at once. Such bursts arise because the
 *   libraries store after every miss, and often do not await the write.
 */
const IGNORE_OUTAGES = { onError: (): void => undefined, queuesBursts: true } as const

/**
 * The errors from opening a store that mean an outage. `STOPPED` is not among them, because it is the error of an
 * unstorage driver that the application has disposed of.
 */
const OUTAGES = codesOf(['nodeUnavailable', 'timedOut', 'connectionLost'], { except: ['STOPPED'] })
/**
 * The upper bound on the concurrent writes of one `writeEach`. It is higher than the number of sets that the cache
 * sends to the store at once, so that the cache can see that more sets are waiting.
 */
const PUTS_AT_ONCE = 512
/**
 * How long a read waits for the earlier writes to its item. After that it misses, so that an outage cannot hold it up.
 */
const READ_WAIT_MS = 1000

/**
 * Calls `run` for each item, with up to `PUTS_AT_ONCE` calls in progress. The next call starts as soon as one has
 * succeeded, whereas `mapInWindows` waits for a whole group of calls. If a call fails, the result rejects only after
 * all other calls have ended.
 */
async function mapInPool<T, R>(items: readonly T[], run: (item: T) => Promise<R>): Promise<R[]> {
  const results: R[] = []
  // The workers share this iterator, so each item is taken once.
  const left = items.entries()
  const workers = items.slice(0, PUTS_AT_ONCE).map(async () => {
    for (const [at, item] of left) results[at] = await run(item)
  })
  await Promise.allSettled(workers)
  await Promise.all(workers)
  return results
}

/**
 * The items of one adapter in a cache. A cache can label items with tags, and remove all items with a tag at once. Each
 * item here has the adapter's prefix as its tag. So `clear` is one write, and leaves other users of the cache alone.
 */
class CachedItems implements Items {
  /**
   * The store, a promise of it, or a thenable that opens it on demand. Such a thenable tries again when it is awaited
   * after a failure.
   */
  readonly #db: StoreSource
  readonly #prefix: string
  readonly #cache: string
  readonly #tags: readonly string[]
  /** The backlog: removals that failed because the store could not be opened. It retries them in the background. */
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
      // The backlog gives up if the store will never open. That is so if `db` is a promise that has rejected, or if the
      // application has disposed of the unstorage driver (`STOPPED`).
      (error) => db instanceof Promise || (ConcordError.is(error) && error.code === 'STOPPED'),
    )
  }

  /**
   * Opens the store if necessary, and passes the cache to `call`. Rejects if the store cannot be opened.
   *
   * @param removal removes the items that `call` would have changed. It goes into the backlog if the store cannot be
   *   opened.
   * @param defaults the options for `db.cache`.
   */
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

  /**
   * Like `#call`, but resolves with undefined if an outage keeps the store from opening. Once the outage is known, it
   * resolves at once, and tries to open the store in the background.
   */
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

  /** Makes a call that does nothing, so that `#call` tries to open the store and updates `#isDown`. */
  async #reopen(): Promise<void> {
    this.#isReopening = true
    await this.#call(undefined, undefined, async () => undefined).catch(() => undefined)
    this.#isReopening = false
  }

  /** Resolves with the item's value, or with undefined for a miss. An unreachable store counts as a miss. */
  async get(name: string): Promise<unknown> {
    const key = this.#prefix + checkName(name)
    const end = endOfWrites(this.#db, key)
    if (end !== undefined && !(await waitAtMost(systemPorts.clock, READ_WAIT_MS, end))) return undefined
    // If a removal in the backlog concerns this key, the cache may still have the outdated value.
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

  /**
   * Stores an item for `ttl` seconds, and resolves with whether it was stored. A `ttl` of 0 or less deletes the item
   * and gives true. A `ttl` above the maximum counts as no `ttl`.
   */
  async put(name: string, value: unknown, ttl: number | undefined): Promise<boolean> {
    if (typeof ttl === 'number' && ttl <= 0) return this.delete(name).then(() => true)
    // Copy the value now, because the caller may change it before the write is sent.
    const copy = copyArgument(value) as Value
    const options = {
      ttl: typeof ttl === 'number' && ttl > MAX_TTL_SECONDS ? undefined : ttl,
      tags: this.#tags,
    }
    const key = this.#prefix + checkName(name)
    startQueued(this.#db, key)
    const write = this.#tryCall({ op: 'delete', keys: [key] }, (cache) => cache.set(key, copy, options))
    return (await trackWrite(this.#db, key, write)) ?? false
  }

  /**
   * Calls `write` for each item of a batch. `map` decides how many calls run at once. The whole batch is recorded as
   * one write, with the adapter's prefix in place of a key, so that `clear` can wait for all batches by that one name.
   */
  writeEach<T extends Keyed, R>(
    items: readonly T[],
    write: (item: T) => Promise<R>,
    map = mapInPool,
  ): Promise<R[]> {
    const batch = writeInOrder(this.#db, items, (name) => this.#prefix + name, write, map)
    return trackWrite(this.#db, this.#prefix, batch)
  }

  async delete(name: string): Promise<boolean> {
    const key = this.#prefix + checkName(name)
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

  /**
   * Removes the items whose names begin with `base`. Without `base`, it removes all items by invalidating their tag.
   */
  async clear(base = ''): Promise<void> {
    // Wait for earlier writes, or they could bring items back.
    // - With `base`, wait for all writes below the prefix.
    // - Without `base`, wait only for batches. The cache itself waits for single sets before it invalidates a tag.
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
   * Awaits `step`, which lists or deletes the items that are to be removed. If it fails, this method removes all of the
   * adapter's items and rethrows. The cache retries only the deletions that it was asked for, so the items after the
   * failure would otherwise stay. Removing too much only causes misses.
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
