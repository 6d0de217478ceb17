/** The public types of the cache. */
import type { CallOptions, ConcordError, Consistency, Value } from '../../engine/plugin.ts'

/** Options in the config under `plugins.cache`. */
export interface CacheOptions {
  /**
   * The maximum size of all caches together, in bytes, including tags and bookkeeping. It must be at least 65,536. The
   * default is a quarter of the memory quota, but at most 256 MiB.
   *
   * The caches shrink as your other data grows. They never take more than three quarters of the room that other data
   * leaves in the memory quota, or in the volume's quota.
   */
  readonly maxBytes?: number | undefined
}

/**
 * The settings of a cache, which you pass as the second argument of `db.cache`. If a setting is invalid, each call of
 * the cache rejects with `INVALID_ARGUMENT`.
 */
export interface CacheDefaults {
  /**
   * The seconds until an item expires, for calls that pass no `ttl` of their own. By default, items stay until they are
   * evicted.
   */
  readonly ttl?: number | null | undefined
  /**
   * If the store is unreachable or full, cache calls pass the error to this function instead of rejecting. Your
   * application can then carry on without the cache. If the function throws, its error is logged. During the outage:
   *
   * - Reads miss, `keys` returns an empty list, and `set` and `delete` return false.
   * - If a call such as `delete` cannot remove an item, Concord removes it later.
   * - Calls wait at most one second for the store. Once the outage is known, they do not wait at all.
   *
   * A call still rejects if it is aborted, if the store is closed, if its input is invalid, or if it lacks a
   * permission.
   */
  readonly onError?: ((error: ConcordError) => unknown) | undefined
  /** Called with the key of each value that is too large to be cached. If this function throws, the error is logged. */
  readonly onTooLarge?: ((key: string) => unknown) | undefined
  /**
   * If true, calls of `set` wait in a queue when there are too many at once. By default, the excess values are not
   * cached.
   *
   * The queue of one store holds up to 256 MiB, or an eighth of the heap limit if that is less. Later writes to the
   * same cache wait behind the queued calls. The timeout of a call starts only when it leaves the queue.
   */
  readonly queuesBursts?: boolean | undefined
}

/** The options of a read of a cache. */
export interface CacheReadOptions extends CallOptions {
  /**
   * Tags to check in addition to those that the item was stored with. The read is a cache miss if `cache.invalidate`
   * was called for one of these tags after the value was set.
   *
   * If `getOrSet` or a `set` with a `ticket` stored the value, an invalidation while the value was being loaded also
   * causes a miss.
   *
   * A read with more than 2,048 tags always misses.
   */
  readonly tags?: readonly string[] | undefined
  /** The consistency of the read. The default is `leader`, even if the store has a different default. */
  readonly consistency?: Consistency | undefined
}

/** The options of a new item. */
export interface CacheItemOptions extends CallOptions {
  /**
   * The seconds until the item expires, which must be more than 0. With null or `Infinity`, the item stays until it is
   * evicted. The default is the `ttl` that you passed to `db.cache`.
   */
  readonly ttl?: number | null | undefined
  /**
   * Labels for the item. `cache.invalidate` deletes all items that have a given tag. An item with more than 2,048 tags
   * is not cached.
   */
  readonly tags?: readonly string[] | undefined
}

/** The options of `Cache.set`. */
export interface CacheSetOptions extends CacheItemOptions {
  /**
   * Keeps your value out of the cache if the item was changed or invalidated while you were loading the value. Call
   * `cache.lookup` before you load, and pass the `ticket` from its result here. `set` then stores nothing if one of
   * these has happened since the lookup:
   *
   * - The key got a newer value.
   * - The key, one of the item's `tags`, or the whole cache was invalidated.
   */
  readonly ticket?: string
}

/** The result of `Cache.lookup`. */
export interface CacheLookupResult<T> {
  /** The cached value, or undefined after a miss. */
  readonly value: T | undefined
  /**
   * Records when the lookup happened. After a miss, load the value and pass the ticket to `cache.set`. If the item was
   * invalidated while you were loading it, `set` then does not store the outdated value.
   *
   * You can use the ticket for any key, not only the one that you looked up. If the store is unreachable, the ticket is
   * an empty string, and a `set` with it stores nothing.
   */
  readonly ticket: string
}

/**
 * A named cache that all processes share, as `db.cache` returns it. Any string can be a key. With access control on,
 * calls need the permission `read` or `write` on `cache/NAME`.
 *
 * Calls can reject with the same errors as the store's reads and writes. To carry on without the cache during an
 * outage, pass `onError` to `db.cache`.
 *
 * If a write fails during an outage, or is aborted, the items that it should have replaced or deleted may still be in
 * the cache. Concord removes them as soon as the store answers again. Until then, the process that made the write
 * avoids reading them:
 *
 * - After a failed `set` or `delete`, a read of that key is a cache miss.
 * - After a failed `invalidate` or `clear`, every read is a cache miss.
 *
 * `V` is the type of the cached values.
 */
export interface Cache<V = unknown> {
  /** Resolves with the cached value, or with undefined after a miss. */
  get<T extends V = V>(key: string, options?: CacheReadOptions): Promise<T | undefined>
  /**
   * Stores a value in the cache, and resolves with whether it was stored. `V` is the cache's value type. The result is
   * false in these cases:
   *
   * - The value is too large, has too many tags, or finds no room in the cache.
   * - Too many `set` calls are in progress at once. The option `queuesBursts` of `db.cache` makes them wait instead.
   * - The write was sent to the store, but no answer came back.
   *
   * If the new value is not stored, Concord removes the key's earlier value, so that nobody reads outdated data. The
   * exception is a call with the option `ticket`, which you get from `cache.lookup`. Such a call only refills the cache
   * from the data's source, so it can leave the earlier value in place. If the new value is too large or has too many
   * tags, the earlier one is removed even then.
   */
  set(key: string, value: V & Value, options?: CacheSetOptions): Promise<boolean>
  /**
   * Resolves with the cached value. After a miss, it calls `load`, and caches and returns the result. The result is not
   * cached if it is undefined, or if the item was invalidated while `load` was running. `V` is the cache's value type,
   * and `T` is the type that `load` returns.
   *
   * Concurrent calls on the same `db` object share one call of `load` if they use the same key, tags and access token.
   * If that `load` fails, they all reject with its error. Separate processes each call their own `load`.
   *
   * If the cluster is unreachable, or your access token is read-only, you still get the result of `load`.
   */
  getOrSet<T extends V | undefined>(
    key: string,
    load: () => T | PromiseLike<T>,
    options?: CacheItemOptions & CacheReadOptions,
  ): Promise<unknown extends V ? T : V | Extract<T, undefined>>
  /**
   * Reads a cached value, and also returns a `ticket`. If you fill the cache yourself, pass the ticket to `cache.set`,
   * which then skips the write if the item has changed since the lookup.
   *
   * After a miss, load the value from its source, and pass the ticket to `cache.set` as an option. If the item was
   * invalidated while you were loading, `set` stores nothing, because your value may be outdated.
   *
   * If the cluster is unreachable, the lookup counts as a miss. `V` is the cache's value type, which `T` can narrow.
   */
  lookup<T extends V = V>(key: string, options?: CacheReadOptions): Promise<CacheLookupResult<T>>
  /** Deletes an item. Resolves with whether the key had a value. */
  delete(key: string, options?: CallOptions): Promise<boolean>
  /**
   * Deletes all items that have at least one of these tags. The call takes the same time however many items it deletes.
   * If you pass more than 10,000 tags, it deletes all items of the cache.
   */
  invalidate(options: CallOptions & Required<Pick<CacheItemOptions, 'tags'>>): Promise<void>
  /** Deletes all items of the cache. The call takes the same time however many items there are. */
  clear(options?: CallOptions): Promise<void>
  /**
   * Lists the keys that have a cached value, without transferring the values. Pass `prefix` to list only the keys with
   * that prefix. The list is not a snapshot, so it may or may not reflect changes that are made during the call.
   */
  keys(options?: CallOptions & Partial<Record<'prefix', string>>): Promise<string[]>
}

/** The result of `db.caches.list`. */
export interface CacheList {
  /**
   * Each cache's `name`, number of `items` and size in `bytes`. Only caches that have items and that the caller may
   * read are listed. Invalidated and expired items are still counted until Concord removes them, which happens within
   * seconds.
   */
  readonly caches: readonly Readonly<Record<'name', string> & Record<'items' | 'bytes', number>>[]
  /** The size of all caches together, in bytes. */
  readonly bytes: number
  /** How many bytes all caches together may use at the moment. */
  readonly maxBytes: number
}

/** The name of a cache, further strings, and the options of the call. */
type CacheInput<Required extends string, Optional extends string = never> = CallOptions &
  Record<'name' | Required, string> &
  Partial<Record<Optional, string | undefined>>

/** `db.caches`. Applications need only `list`; the others are the steps of `db.cache`. */
export interface CacheOperations {
  /** Lists the caches, each with its number of items and its size in bytes. */
  list(options?: CallOptions): Promise<CacheList>
  /** Reads an item. After a miss, `changedAt` is a revision since which the item was not invalidated. */
  get(
    input: CacheInput<'key'> & CacheReadOptions,
  ): Promise<{ ticket: string; value?: unknown; changedAt?: number }>
  /** One page of keys; `next` is null on the last one. */
  keys(
    input: CacheInput<never, 'after'> & { readonly prefix?: string },
  ): Promise<{ keys: string[]; next: string | null }>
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
  /**
   * Deletes at most 1,024 keys whose sets were not sent. Loads of this cache that are in progress will not be stored.
   * The cache's items with more than 256 tags become invalid too, even if their keys are not listed.
   */
  deleteMany(input: CacheInput<never> & Record<'keys', readonly string[]>): Promise<{ ok: boolean }>
  /** One attempt of `Cache.invalidate`. */
  invalidate(input: CacheInput<never> & Pick<CacheItemOptions, 'tags'>): Promise<{ ok: boolean }>
  /** One attempt of `Cache.clear`. */
  clear(input: CacheInput<never>): Promise<{ ok: boolean }>
}
