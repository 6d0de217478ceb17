/** The caches of `next build`, which opens no store: those that Next.js uses without a handler. */
import type { NextCacheHandler, RequestCacheHandler } from '../next.ts'
import { type ServerContext, builtFetches, recordStart } from './build.ts'
import { modulesOf } from './next-modules.ts'

/** The default of "cacheMaxMemorySize". */
const MEMORY_BYTES = 50 * 2 ** 20

export interface BuildingCache {
  readonly responses?: RequestCacheHandler | undefined
  readonly functions?: Pick<NextCacheHandler, 'get' | 'set'> | undefined
}

export function openBuildingCache(server: ServerContext): BuildingCache {
  try {
    const modules = modulesOf(server.serverDistDir!)
    return {
      responses: builtFetches(server, { startedAt: recordStart(server.serverDistDir!), modules }),
      functions: modules.get('functions')?.(server.maxMemoryCacheSize ?? MEMORY_BYTES),
    }
  } catch (error) {
    process.emitWarning(`next build runs without a cache: ${String(error)}`, 'ConcordWarning')
    return {}
  }
}
