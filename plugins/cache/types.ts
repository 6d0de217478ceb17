/** The public types of the cache. */
import type { CallOptions, ConcordError, Consistency, Value } from '../../core/plugin.ts'

/** Options in the config under `plugins.cache`. */
export interface CacheOptions {
  /**
   * The size of all caches together, with tags and bookkeeping, from 65,536. They never take more than three quarters of what
   * other data leaves of the memory quota, or of the volume's quota. Default: a quarter of the memory quota, at most 256 MiB.
   */
  readonly maxBytes?: number | undefined
}

/** The second argument of `db.cache`. An invalid one makes each call reject with `INVALID_ARGUMENT`. */
export interface CacheDefaults {
  /** The `ttl` of a call that gives none, in seconds. Default: items stay until they are evicted. */
  readonly ttl?: number | null | undefined
  /**
   * Gets the error instead of the caller when the store is unreachable or full. Reads then miss, `keys` gives none, `set` and
   * `delete` give false, and removals are applied later. Calls wait a second for a silent store, and not at all in a known outage.
   * Other errors still reject: an abort, a closed store, and the node's refusal of input or rights. Errors of this function are logged. Default: none.
   */
  readonly onError?: ((error: ConcordError) => unknown) | undefined
  /** Gets the key of each value that is not cached because of its size. Errors of this function are logged. Default: none. */
  readonly onTooLarge?: ((key: string) => unknown) | undefined
  /**
   * The sets of a burst wait for their turn, instead of going uncached. One store queues 256 MiB, at most an eighth of the heap's
   * limit. Later writes of the cache wait behind them, and deadlines begin after that wait. Default false.
   */
  readonly queuesBursts?: boolean | undefined
}

/** The options of a read of a cache. */
export interface CacheReadOptions extends CallOptions {
  /**
   * Further tags to check. The read misses if one was invalidated since the item's load, even if the item was stored without it.
   * A read with more than 2,048 tags always misses.
   */
  readonly tags?: readonly string[] | undefined
  /** The consistency of the read. Default `leader`, whatever the default of the store is. */
  readonly consistency?: Consistency | undefined
}

/** The options of a new item. */
export interface CacheItemOptions extends CallOptions {
  /** Seconds until the item expires, more than 0. With null or `Infinity` it stays until it is evicted. Default: the `ttl` of the cache. */
  readonly ttl?: number | null | undefined
  /** Any number of strings, by which `invalidate` finds the item. An item with more than 2,048 is not cached. */
  readonly tags?: readonly string[] | undefined
}

/** The options of `Cache.set`. */
export interface CacheSetOptions extends CacheItemOptions {
  /**
   * The ticket of a `lookup`. Nothing is stored if the key has a newer value, or if the key, one of `tags` or the cache was
   * invalidated since.
   */
  readonly ticket?: string | undefined
}

/** The result of `Cache.lookup`. */
export interface CacheLookupResult<T> {
  /** The cached value; undefined after a miss. */
  readonly value: T | undefined
  /** Identifies this moment, for a `set` of any key. Empty if the store is unreachable: such a `set` stores nothing. */
  readonly ticket: string
}

/**
 * One named cache, which all processes share. Any string is a key. Calls reject with the errors of the store's reads and writes,
 * unless the cache has `onError`. What a failed `delete`, `invalidate`, `clear` or `set` should have removed is removed once the
 * store answers again; until then, reads of this process miss. With auth, calls need `read` or `write` on `cache/NAME`.
 */
export interface Cache<V = unknown> {
  /** Resolves with the cached value, or with undefined after a miss. */
  get<T extends V = V>(key: string, options?: CacheReadOptions): Promise<T | undefined>
  /**
   * Stores a value. Resolves with false if it is too large, has too many tags or no room, is part of a large burst, or the
   * answer was lost. Without a ticket, the earlier value is gone then, too.
   */
  set(key: string, value: V & Value, options?: CacheSetOptions): Promise<boolean>
  /**
   * The cached value, or else the result of `load`, which is stored unless it is undefined or was invalidated meanwhile. Concurrent
   * calls of one store with the same key, tags and token share a load, and its error. If the store is unreachable, or the token
   * may only read, `load` answers.
   */
  getOrSet<T extends V | undefined>(
    key: string,
    load: () => T | PromiseLike<T>,
    options?: CacheItemOptions & CacheReadOptions,
  ): Promise<unknown extends V ? T : V | Extract<T, undefined>>
  /** The first half of `getOrSet`, for code that stores in a later call. An unreachable store is a miss. */
  lookup<T extends V = V>(key: string, options?: CacheReadOptions): Promise<CacheLookupResult<T>>
  /** Deletes an item. Resolves with whether the key had a value. */
  delete(key: string, options?: CallOptions): Promise<boolean>
  /** Deletes the items that have one of the tags; with more than 10,000 tags, all items. Its time does not depend on the number of items. */
  invalidate(options: CallOptions & Required<Pick<CacheItemOptions, 'tags'>>): Promise<void>
  /** Deletes all items. Its time does not depend on their number. */
  clear(options?: CallOptions): Promise<void>
  /** The keys that have a value, or those with a `prefix`. Transfers no values, and is not a consistent view. */
  keys(options?: CallOptions & Partial<Record<'prefix', string | undefined>>): Promise<string[]>
}

/** The result of `db.caches.list`. */
export interface CacheList {
  /** The caches that have items, and that the caller may read. Invalidated and expired items count until they are removed, within seconds. */
  readonly caches: readonly Readonly<Record<'name', string> & Record<'items' | 'bytes', number>>[]
  /** The size of all caches. */
  readonly bytes: number
  /** The current budget of all caches. */
  readonly maxBytes: number
}

/** The name of a cache, further strings, and the options of the call. */
type CacheInput<Required extends string, Optional extends string = never> = CallOptions &
  Record<'name' | Required, string> &
  Partial<Record<Optional, string | undefined>>

/** `db.caches`. Applications need only `list`; the others are the steps of `db.cache`. */
export interface CacheOperations {
  /** The caches and their sizes. */
  list(options?: CallOptions): Promise<CacheList>
  /** Reads an item. After a miss, `changedAt` is a revision since which the item was not invalidated. */
  get(
    input: CacheInput<'key'> & CacheReadOptions,
  ): Promise<{ ticket: string; value?: unknown; changedAt?: number }>
  /** One page of keys; `next` is null on the last one. */
  keys(input: CacheInput<never, 'prefix' | 'after'>): Promise<{ keys: string[]; next: string | null }>
  /** Counts values that a caller has not sent, in the metric of uncached values. */
  countUncached(input: CacheInput<'reason'> & Record<'count', number>): Promise<{ ok: boolean }>
  /** Makes the first write, after which reads return a ticket. The ticket of this call is empty while a member lacks the plugin. */
  begin(input: CacheInput<never>): Promise<{ ticket: string }>
  /** One attempt of `Cache.set`. */
  set(
    input: CacheInput<'key', 'writeId'> & CacheSetOptions & Record<'value', unknown>,
  ): Promise<{ stored: boolean; isTooLarge?: true }>
  /** One attempt of `Cache.delete`. Also cancels a delayed `set` with the same `writeId`. */
  delete(input: CacheInput<'key', 'writeId'>): Promise<{ deleted: boolean }>
  /** Deletes at most 1,024 keys whose sets were not sent. Loads of this cache that are in progress will not be stored. */
  deleteMany(input: CacheInput<never> & Record<'keys', readonly string[]>): Promise<{ ok: boolean }>
  /** One attempt of `Cache.invalidate`. */
  invalidate(input: CacheInput<never> & Pick<CacheItemOptions, 'tags'>): Promise<{ ok: boolean }>
  /** One attempt of `Cache.clear`. */
  clear(input: CacheInput<never>): Promise<{ ok: boolean }>
}
