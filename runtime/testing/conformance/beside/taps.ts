/**
 * Records what a plugin does with its hooks, so that `pluginConformance`, the test for plugin authors, can choose keys
 * to test and can tell whose fault an error is.
 *
 * A "tap" is a function that a plugin registers on a hook, as in `ctx.hooks.read.tap(fn)`. An `authorize` tap refuses a
 * call by throwing. A `write` tap may refuse or change a write. A `read` tap may change a stored value before the
 * caller gets it, for example to decrypt it.
 *
 * `recordTaps` returns a copy of the plugin whose `setup` gets wrapped hooks. The wrappers fill in a `TapRecord`, and
 * do not change how the plugin behaves.
 */
import { isDeepStrictEqual } from 'node:util'
import { copyArgument } from '../../../../core/codec/copy-argument.ts'
import type { AnyDefinition } from '../../../../engine/plugin-host/definition.ts'
import type { PluginHooks } from '../../../../engine/plugin.ts'
import type { Clock } from '../../../../engine/ports.ts'

/** What the plugin's taps have done. All nodes that run the wrapped plugin share one record. */
export interface TapRecord {
  hasReadTap: boolean
  hasWriteTap: boolean
  /** Whether an `authorize` tap has refused a call from another process. */
  refusesClients: boolean
  /**
   * The key prefixes that the plugin is interested in. They come from the option `prefix` of its `read` taps and of its
   * slice. A slice is the code that keeps the plugin's replicated state, and it can see writes of keys with its
   * prefixes.
   */
  readonly prefixes: Set<string>
  /** Keys for which a `read` tap has returned another value than it was given. */
  readonly transformed: Set<string>
  /**
   * The names of the operations that an `authorize` tap has refused when the caller was a plugin. Emptied before each
   * check.
   */
  readonly refusedToPlugins: string[]
  /**
   * The errors that the node has reported for this plugin in the event `plugin.failed`. Some hooks only notify the
   * plugin, and an error in their taps makes no call fail, so the event is the only sign of it. Emptied after each
   * check.
   */
  readonly failures: string[]
  /** Sends a command to the plugin's slice, on the node that was set up last. */
  propose: (command: unknown) => Promise<unknown>
  /** The clock of the node that was set up last. In a cluster it is simulated. */
  clock?: Clock
}

/** Returns the wrapped plugin as `recorded`, and the record that it fills in as `taps`. */
export function recordTaps(definition: AnyDefinition): { recorded: AnyDefinition; taps: TapRecord } {
  const { slice } = definition
  const taps: TapRecord = {
    hasReadTap: false,
    hasWriteTap: false,
    refusesClients: false,
    prefixes: new Set(slice?.change === undefined ? [] : [slice.prefix ?? ''].flat()),
    transformed: new Set(),
    refusedToPlugins: [],
    failures: [],
    propose: async () => {},
  }
  const setup: AnyDefinition['setup'] = (ctx, options) => {
    ctx.telemetry.on('plugin.failed', ({ plugin, hook, message }) => {
      if (plugin === ctx.name) taps.failures.push(`${hook}: ${message}`)
    })
    taps.propose = (command) => ctx.slice.propose(command)
    taps.clock = ctx.clock
    const recording = Object.freeze({ ...ctx, hooks: hooksOver(ctx.hooks, taps) })
    return definition.setup(recording, options)
  }
  return { recorded: { ...definition, setup }, taps }
}

function hooksOver(hooks: PluginHooks, taps: TapRecord): PluginHooks {
  return {
    ...hooks,
    authorize: {
      tap: (fn, options) =>
        hooks.authorize.tap((request) => {
          let isRefused = true
          try {
            const returned: unknown = fn(request)
            isRefused = false
            return returned
          } finally {
            if (isRefused && request.caller === 'plugin') taps.refusedToPlugins.push(request.operation)
            if (isRefused && request.caller === 'client') taps.refusesClients = true
          }
        }, options),
    },
    write: {
      tap: (fn, options) => {
        taps.hasWriteTap = true
        hooks.write.tap(fn, options)
      },
    },
    read: {
      tap: (fn, options) => {
        taps.hasReadTap = true
        for (const prefix of [options?.prefix ?? []].flat()) taps.prefixes.add(prefix)
        hooks.read.tap((value, request) => {
          // Copy the value first, because the tap may change it in place. A tap that returns undefined keeps the value,
          // with any such changes.
          const originalValue = copyArgument(value)
          const returned = fn(value, request)
          const result = copyArgument(returned === undefined ? value : returned)
          if (!isDeepStrictEqual(result, originalValue)) taps.transformed.add(request.key)
          return returned
        }, options)
      },
    },
  }
}
