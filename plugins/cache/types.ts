/** The public types of the cache. */
import type { CallOptions, Consistency, Value } from '../../core/plugin.ts'

/** Options in the config under `plugins.cache`. */
export interface CacheOptions {
  /**
   * The size of all caches together, with tags and bookkeeping, from 65,536. They never take more than three quarters of what
   * other data leaves of the memory quota. Default: a quarter of the quota, at most 256 MiB.
   */
  readonly maxBytes?: number | undefined
}

/** The options of a read of a cache. */
export interface CacheReadOptions extends CallOptions {
  /** At most 256. An item is also missed if one of these was invalidated since its load, although it was stored without it. */
  readonly tags?: readonly string[] | undefined
  /** Default `leader`, whatever the default of the store is. */
  readonly consistency?: Consistency | undefined
}

/** The options of a new item. */
export interface CacheItemOptions extends CallOptions {
  /** Seconds until the item expires, more than 0. Default: it stays until it is evicted. */
  readonly ttl?: number | undefined
  /** At most 256 strings, by which `invalidate` finds the item. */
  readonly tags?: readonly string[] | undefined
}

/** The options of `Cache.set`. */
export interface CacheSetOptions extends CacheItemOptions {
  /** Of a `lookup`: nothing is stored if the key has a newer value, or if it, one of `tags` or the cache was invalidated since. */
  readonly ticket?: string | undefined
}

/** The result of `Cache.lookup`. */
export interface CacheLookupResult<T> {
  /** Undefined after a miss. */
  readonly value: T | undefined
  /** Identifies this moment, for a `set` of any key. Empty if the store is unreachable: such a `set` stores nothing. */
  readonly ticket: string
}

/**
 * One named cache, which all processes share. Any string is a key. Calls reject with the errors of the store's reads and writes;
 * `delete`, `invalidate` and `clear` repeat themselves until their deadline. With auth, they need `read` or `write` on `cache/NAME`.
 */
export interface Cache {
  /** Undefined after a miss. */
  get<T = unknown>(key: string, options?: CacheReadOptions): Promise<T | undefined>
  /** Resolves with false if the value is too large, has no room, is part of a large burst, or the answer was lost. Without a ticket, the earlier value is gone then, too. */
  set(key: string, value: Value, options?: CacheSetOptions): Promise<boolean>
  /**
   * The cached value, or else the result of `load`, which is stored unless it is undefined or was invalidated meanwhile. Concurrent
   * calls of one store with the same key, tags and token share a load, and its error. If the store is unreachable, `load` answers.
   */
  getOrSet<T>(
    key: string,
    load: () => T | PromiseLike<T>,
    options?: CacheItemOptions & CacheReadOptions,
  ): Promise<T>
  /** The first half of `getOrSet`, for code that stores in a later call. An unreachable store is a miss. */
  lookup<T = unknown>(key: string, options?: CacheReadOptions): Promise<CacheLookupResult<T>>
  /** Resolves with whether the key had a value. */
  delete(key: string, options?: CallOptions): Promise<boolean>
  /** Deletes the items that have one of at most 256 tags. Its time does not depend on their number. */
  invalidate(options: CallOptions & Required<Pick<CacheItemOptions, 'tags'>>): Promise<void>
  /** Deletes all items. Its time does not depend on their number. */
  clear(options?: CallOptions): Promise<void>
  /** The keys that have a value, or those with a `prefix`. Reads no values, and is not a consistent view. */
  keys(options?: CallOptions & Partial<Record<'prefix', string | undefined>>): Promise<string[]>
}

/** The result of `db.caches.list`. */
export interface CacheList {
  /** Those with items that the caller may read. Invalidated and expired items count until they are removed, within seconds. */
  readonly caches: readonly Readonly<Record<'name', string> & Record<'items' | 'bytes', number>>[]
  /** The size of all caches. */
  readonly bytes: number
  /** Their budget now. */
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
  /** After a miss, `changedAt` is a revision since which the item was not invalidated. */
  get(
    input: CacheInput<'key'> & CacheReadOptions,
  ): Promise<{ ticket: string; value?: unknown; changedAt?: number }>
  /** One page of keys; `next` is null on the last one. */
  keys(input: CacheInput<never, 'prefix' | 'after'>): Promise<{ keys: string[]; next: string | null }>
  /** The first write, after which reads return a ticket. Its own is empty while a member lacks the plugin. */
  begin(input: CacheInput<never>): Promise<{ ticket: string }>
  /** One attempt of `Cache.set`. */
  set(
    input: CacheInput<'key', 'writeId'> & CacheSetOptions & Record<'value', unknown>,
  ): Promise<{ stored: boolean }>
  /** One attempt of `Cache.delete`. Also cancels a delayed `set` with the same `writeId`. */
  delete(input: CacheInput<'key', 'writeId'>): Promise<{ deleted: boolean }>
  /** Deletes at most 1,024 keys whose sets were not sent. No load of the cache that has begun is stored. */
  deleteMany(input: CacheInput<never> & Record<'keys', readonly string[]>): Promise<{ ok: boolean }>
  /** One attempt of `Cache.invalidate`. */
  invalidate(input: CacheInput<never> & Pick<CacheItemOptions, 'tags'>): Promise<{ ok: boolean }>
  /** One attempt of `Cache.clear`. */
  clear(input: CacheInput<never>): Promise<{ ok: boolean }>
}
