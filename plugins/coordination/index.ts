/** Locks, leader election, rate limits and service discovery, built on the public plugin contract alone. */
import { definePlugin, type Context } from '../../core/plugin.ts'
import { limitOperations } from './limits/operations.ts'
import { slice } from './limits/slice.ts'
import type { LimitMethods } from './limits/types.ts'
import { lockOperations, type LockOperations } from './locks/operations.ts'
import { setUpLocks } from './locks/service.ts'
import type { ElectionMethods, LockMethod } from './locks/types.ts'
import { lockVerb } from './locks/verb.ts'
import { methods } from './methods.ts'
import { options, type CoordinationConfig } from './options.ts'
import type { RegistryMethods } from './registry.ts'

export type * from './limits/types.ts'
export type * from './locks/types.ts'
export type { RegisterOptions, Registration, ServiceInstance, ServicesOptions } from './registry.ts'

/** The plugin. `plugins.coordination` turns it on by its name; applications need not import it. */
export const coordination = definePlugin({
  name: 'coordination',
  version: '1.0.0',
  apiVersion: 1,
  options,
  enables: ['event-stream'],
  slice,
  setup(ctx: Context, config: CoordinationConfig) {
    return { locks: setUpLocks(ctx, config) }
  },
  operations: { ...lockOperations, ...limitOperations },
  commands: [lockVerb],
  methods,
})

declare module '../../core/plugin.ts' {
  interface PluginRegistry {
    coordination: typeof coordination
  }
  interface StoreOperations extends ElectionMethods, LimitMethods, RegistryMethods {
    lock: LockMethod
    locks: LockOperations
  }
}
