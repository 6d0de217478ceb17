/** Stores values compressed. Every node can read them without this plugin. */
import { definePlugin, invalidArgument, type Context } from '../../engine/plugin.ts'
import { Compressor, EMPTY_REPORT } from './compressor.ts'
import { type GivenOptions, options, resolve } from './options.ts'
import { type CompressionService, createService } from './service.ts'
import { sharedThreads } from './threads.ts'

export type { CompressionReport } from './compressor.ts'
export type { CompressionConfig } from './options.ts'
export type {
  CompressedValue,
  CompressionService,
  CompressionStats,
  CompressOptions,
  MethodOptions,
  ThresholdOptions,
} from './service.ts'

/** The plugin. `plugins.compression` turns it on by its name; applications need not import it. */
export const compression = definePlugin({
  name: 'compression',
  version: '1.0.0',
  apiVersion: 1,
  options,
  callOptions: ['compress'],
  setup(ctx: Context, rawConfig: GivenOptions): CompressionService {
    const config = resolve(rawConfig)
    const threads = ctx.node.isSimulated === true ? undefined : sharedThreads
    const figures = { ...EMPTY_REPORT }
    const automatic = new Compressor(config, config.threshold, threads, figures)
    const forced = new Compressor(config, 0, threads, figures)
    ctx.hooks.compress.tap((call: { readonly compress?: unknown }) => {
      const { compress } = call
      if (compress === undefined) return automatic
      if (compress === true) return forced
      if (compress === false) return undefined
      throw invalidArgument('compress', compress, 'true or false', { code: 'INVALID_OPTION' })
    })
    // The figures reveal the sizes of values under all keys.
    ctx.reports(({ mayReadAllKeys }) => (mayReadAllKeys ? { ...figures } : {}))
    return createService(config, threads)
  },
})

declare module '../../engine/plugin.ts' {
  interface PluginRegistry {
    compression: typeof compression
  }
  interface CallOptions {
    /**
     * If true, the values that the call writes are compressed whatever their size. If false, they are not compressed.
     * By default, a value is compressed if it reaches the size `plugins.compression.threshold`. Needs the plugin
     * `compression`.
     */
    readonly compress?: boolean | undefined
  }
  interface StoreDefaults {
    /**
     * Whether to compress written values, unless a call passes its own `compress`. Needs the plugin `compression`.
     */
    readonly compress?: boolean | undefined
  }
}
