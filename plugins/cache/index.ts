/** One replicated cache within a budget of bytes, outside the history and the backups. */
import { type Plugin, definePlugin, optionsSchema } from '../../engine/plugin.ts'
import type { CacheContext } from './budget.ts'
import { Items } from './items.ts'
import { methods } from './methods.ts'
import { operations } from './operations.ts'
import { slice } from './slice.ts'
import type { Cache, CacheDefaults, CacheOperations, CacheOptions } from './types.ts'

export type * from './types.ts'

/** The plugin. `plugins.cache` turns it on by its name; applications need not import it. */
export const cache: Plugin<'cache', CacheOptions> = definePlugin({
  name: 'cache',
  version: '1.0.0',
  apiVersion: 1,
  options: optionsSchema<CacheOptions>({
    title: 'CacheOptions',
    type: 'object',
    description:
      'Adds caches that all processes share. When the caches reach their size limit, items are evicted.',
    additionalProperties: false,
    properties: {
      maxBytes: {
        type: 'integer',
        description:
          'The maximum size of all caches together, in bytes. The default is a quarter of the memory quota, but at most 256 MiB.',
        minimum: 65_536,
        maximum: Number.MAX_SAFE_INTEGER,
      },
    },
  }),
  isTransient: true,
  slice,
  setup: (ctx: CacheContext, { maxBytes }: CacheOptions) => new Items(ctx, maxBytes),
  operations,
  methods,
})

declare module '../../engine/private-interfaces/fallback-methods.ts' {
  interface FallbackPlugins {
    cache: typeof cache
  }
  interface FallbackMethods {
    /**
     * Returns the cache with this name, which all processes of the store share. The name may have 1 to 64 characters,
     * and `T` is the type of the cached values. This method does not contact the store.
     */
    cache<T = unknown>(name: string, defaults?: CacheDefaults): Cache<T>
    caches: CacheOperations
  }
}
