/** Values to compress, and a plugin that measures the size of each key in the store. */
import { randomBytes } from 'node:crypto'
import { definePlugin } from '../../../engine/plugin.ts'
import type { Config } from '../../../runtime/index.ts'

export interface Row {
  readonly id: number
  readonly name: string
  readonly active: boolean
}

/** About 20 bytes each, encoded; they compress to a fifth. */
export const rows = (count: number, first = 0): Row[] =>
  Array.from({ length: count }, (_, at) => ({
    id: first + at,
    name: `user ${first + at}`,
    active: at % 3 === 0,
  }))

/** About 6 KB, which are compressed on the event loop. */
export const MEDIUM = rows(300)
/** About 80 KB, which every algorithm compresses in a thread. */
export const LARGE = rows(4000)

/** Incompressible bytes. */
export const noise = (bytes: number): Uint8Array => new Uint8Array(randomBytes(bytes))

/** A config with the plugin, the size of each key, and the events of puts. */
export function measured(compression: object | boolean, config: Config = {}) {
  const bytes = new Map<string, number>()
  const puts: { readonly key: string; readonly compressed: boolean; readonly result: string }[] = []
  const scales = definePlugin({
    name: 'scales',
    version: '1.0.0',
    apiVersion: 1,
    setup(ctx) {
      ctx.hooks.applied.tap(({ changes }) => {
        for (const { key, valueBytes } of changes) bytes.set(key, valueBytes)
      })
      ctx.telemetry.on(
        'api.put',
        ({ key, compressed, result }) => void puts.push({ key, compressed, result }),
      )
    },
  })
  const plugins = { ...config.plugins, compression, scales: true }
  return { bytes, puts, config: { ...config, use: [scales], plugins } as Config }
}
