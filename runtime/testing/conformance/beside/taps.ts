/** Wraps the taps of a plugin to learn what they do. The wrappers do not change its behaviour. */
import { isDeepStrictEqual } from 'node:util'
import { copyArgument } from '../../../../core/codec/copy-argument.ts'
import type { AnyDefinition } from '../../../../engine/plugin-host/definition.ts'
import type { PluginHooks } from '../../../../engine/plugin.ts'
import type { Clock } from '../../../../engine/ports.ts'

/** What the taps have done, on all nodes. */
export interface TapRecord {
  hasReadTap: boolean
  hasWriteTap: boolean
  /** Whether an `authorize` tap has refused a call from another process. */
  refusesClients: boolean
  /** The prefixes that its `read` taps and its slice have declared. */
  readonly prefixes: Set<string>
  /** Keys for which a `read` tap has returned another value than it was given. */
  readonly transformed: Set<string>
  /** Calls of plugins that an `authorize` tap has refused. Each check empties it. */
  readonly refusedToPlugins: string[]
  /** Failures of taps that only observe. Each check empties it. */
  readonly failures: string[]
  /** Proposes a command to the slice, on the node that was set up last. */
  propose: (command: unknown) => Promise<unknown>
  /** The clock of the node that was set up last. In a cluster it is simulated. */
  clock?: Clock
}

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
          // A tap may change the value in place.
          const given = copyArgument(value)
          const returned = fn(value, request)
          const result = copyArgument(returned === undefined ? value : returned)
          if (!isDeepStrictEqual(result, given)) taps.transformed.add(request.key)
          return returned
        }, options)
      },
    },
  }
}
