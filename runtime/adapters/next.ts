/** `concord-kv/adapters/next`: the caches of Next.js 16, shared by all instances of an application. */
import '../../core/base/supported-node.cts'
import { invalidArgument } from '../../core/base/arguments.ts'
import { type StoreSource, checkOptions } from './arguments.ts'
import { checkCache } from './cached-items.ts'
import { FunctionCache } from './next/function-cache.ts'
import { ResponseCache, type ServerContext } from './next/response-cache.ts'
import { SharedCache } from './next/shared-cache.ts'

/** Options of `cacheHandler`. */
export interface CacheHandlerOptions {
  /** The name for `db.cache()`. Applications that share a store need different names. Default `next`. */
  readonly cache?: string | undefined
}

/** A result of a function with `'use cache'`, as Next.js passes it. */
export interface CachedResult {
  /** The serialized result. It can be read once. */
  value: ReadableStream<Uint8Array>
  /** The tags that the function has set. */
  tags: string[]
  /** When the function was called, in ms since 1970. */
  timestamp: number
  /** Seconds for which a browser may use the result. */
  stale: number
  /** Seconds after which Next.js refreshes the result in the background. */
  revalidate: number
  /** Seconds after which the result is no longer served. */
  expire: number
}

/** What Next.js creates for each request: the cache of pages, route handlers, `fetch()` and images. */
export interface RequestCacheHandler {
  /** The value and the time of its `set` in ms since 1970, or `null` for a miss. */
  get(key: string, context: object): Promise<{ value: unknown; lastModified: number } | null>
  /** Stores the value, unless one of its tags was revalidated since the request's first `get`. */
  set(key: string, value: object | null, context: object): Promise<void>
  /** The same as `updateTags` of the class. */
  revalidateTag(tags: string | readonly string[]): Promise<void>
  /** Does nothing: no value is kept in the process. */
  resetRequestCache(): void
}

/** A class for the setting "cacheHandler", whose static methods serve the setting "cacheHandlers". Only Next.js calls it. */
export interface NextCacheHandler {
  /** Creates the handler of one request. */
  new (context: object): RequestCacheHandler
  /** The result, or `undefined` if there is none, or one of its tags or of `softTags` was revalidated. */
  get(key: string, softTags: readonly string[]): Promise<CachedResult | undefined>
  /** Stores the result, unless it fails, or one of its tags was revalidated since its function was called. */
  set(key: string, result: Promise<CachedResult>): Promise<void>
  /** Does nothing: the store checks the tags in each `get`. */
  refreshTags(): Promise<void>
  /** Resolves to `Infinity`, which tells Next.js that `get` checks the soft tags. */
  getExpiration(): Promise<number>
  /** Expires the tags at once, for all instances and builds. If that fails, it rejects, and is repeated in the background. */
  updateTags(tags: readonly string[]): Promise<void>
}

/**
 * The default export for the file that "cacheHandler" and "cacheHandlers" name in the config of Next.js. The store needs the
 * plugin `cache`. A read or write that fails counts as a miss, and causes a process warning, at most one a minute.
 *
 * @param store opens the store. It is called at the first request, again after it has failed, and never by `next build`.
 * @throws `INVALID_ARGUMENT`, `INVALID_OPTION` - names the argument or option.
 */
export function cacheHandler(store: () => StoreSource, options: CacheHandlerOptions = {}): NextCacheHandler {
  if (typeof store !== 'function') {
    // Only the type is shown, because a string may be a URL with a token.
    const expected = 'a function that opens the store, such as () => open()'
    throw invalidArgument('store', `of type ${typeof store}`, expected, { described: true })
  }
  checkOptions(options, ['cache'])
  const shared = new SharedCache(store, checkCache(options.cache) ?? 'next')
  const functions = new FunctionCache(shared)

  return class extends ResponseCache {
    static get = functions.get.bind(functions)
    static set = functions.set.bind(functions)
    static updateTags = shared.invalidate.bind(shared)
    static refreshTags = async (): Promise<void> => undefined
    static getExpiration = async (): Promise<number> => Infinity

    constructor(context: ServerContext) {
      super(shared, context)
      functions.serverDir = context.serverDistDir
    }
  }
}
