import { definePlugin, invalidArgument, type MethodsOf, optionsSchema } from 'concord-kv/plugin'
import { isTenant, limitsOf, slice, type Tenant } from './slice.ts'

const tenant = { type: 'string', description: 'the text before the first colon of its keys' } as const
const limit = { type: 'integer', minimum: 0, optional: true } as const

function checkTenant(name: string): void {
  if (!isTenant(name)) throw invalidArgument('tenant', name, '1 to 64 letters, digits, "_", "." or "-"')
}

const plugin = definePlugin({
  name: 'quotas',
  version: '0.1.0',
  apiVersion: 1,

  options: optionsSchema({
    type: 'object',
    additionalProperties: false,
    properties: {
      maxKeys: { type: 'integer', minimum: 0, default: 10_000, description: 'Default limit of keys.' },
      maxBytes: { type: 'integer', minimum: 0, default: 100_000_000, description: 'Default limit of bytes.' },
    },
  }),

  slice,

  setup(ctx, options) {
    for (const unit of ['keys', 'bytes'] as const) {
      ctx.metrics.gauge({
        name: `used_${unit}`,
        help: `The ${unit} of a tenant.`,
        labels: ['tenant'],
        collect(set) {
          for (const { key, value } of ctx.space.local.scan<Tenant>()) set(value[unit], { tenant: key })
        },
      })
    }
    return {
      usageOf: (name: string, stored: Tenant) => ({
        tenant: name,
        keys: stored.keys,
        bytes: stored.bytes,
        ...limitsOf(stored, ctx.slice.settings ?? options),
        isCounted: stored.countedTo === null,
      }),
    }
  },

  operations: (operation) => ({
    'quotas.set': operation({
      summary: 'Give a tenant a quota, or replace its limits',
      input: { tenant, maxKeys: limit, maxBytes: limit },
      access: [{ permission: 'admin' }],
      effect: 'write',
      isAdminChange: true,
      target: ['tenant'],
      // Counting can take long. With its own timeout, the call has no place in the order, and delays no other call.
      timeoutMs: 600_000,
      async run(call, { tenant: name, ...limits }) {
        checkTenant(name)
        let result = await call.propose({ kind: 'set', tenant: name, limits })
        while (result === 'counting') result = await call.propose({ kind: 'count', tenant: name })
      },
    }),
    'quotas.remove': operation({
      summary: 'Remove the quota of a tenant; its keys stay',
      input: { tenant },
      access: [{ permission: 'admin' }],
      effect: 'write',
      isAdminChange: true,
      target: ['tenant'],
      order: 'pipelined',
      // The tenant's keys are listed too. Otherwise a later put could overtake the removal, and be refused.
      touches: ({ tenant: name }) => [
        { space: 'quotas', key: name },
        { prefix: `${name}:`, isRead: true },
      ],
      async run(call, { tenant: name }) {
        checkTenant(name)
        const result = await call.propose({ kind: 'remove', tenant: name }, { freesMemory: true })
        return { removed: result === 'done' }
      },
    }),
    'quotas.usage': operation({
      summary: 'Show the usage and the limits of a tenant',
      input: { tenant },
      access: ({ tenant: name }) => [{ permission: 'read', prefix: `${name}:` }],
      effect: 'read',
      async run({ space, service }, { tenant: name }) {
        checkTenant(name)
        const stored = await space.get<Tenant>(name)
        return stored === undefined ? null : service.usageOf(name, stored)
      },
    }),
  }),
})

export default plugin

declare module 'concord-kv/plugin' {
  interface PluginRegistry {
    quotas: typeof plugin
  }
  interface StoreOperations {
    quotas: MethodsOf<typeof plugin>['quotas']
  }
}
