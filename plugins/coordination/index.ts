/** Locks, leader election, rate limits and service discovery, built on the public plugin contract alone. */
import { definePlugin } from '../../core/plugin.ts'
import { options } from './options.ts'

/** The plugin. `plugins.coordination` turns it on by its name; applications need not import it. */
export const coordination = definePlugin({
  name: 'coordination',
  version: '1.0.0',
  apiVersion: 1,
  options,
  enables: ['event-stream'],
  setup() {},
})

declare module '../../core/plugin.ts' {
  interface PluginRegistry {
    coordination: typeof coordination
  }
}
