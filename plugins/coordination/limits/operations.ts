/** The operations of rate limits. They check their input, and propose one command of the slice. */
import { type Access, invalidArgument, operation, type OperationCall } from '../../../core/plugin.ts'
import { checkName } from '../input.ts'
import { BLOCKS_VERSION, type LimitAnswer, type LimitCommand } from './slice.ts'
import type { LimitResult } from './types.ts'

type Call = OperationCall<unknown, LimitCommand, LimitAnswer>

const tag = 'Rate limits'
const key = { type: 'string', minLength: 1, description: 'what is limited, such as login/ada' } as const
const access = (input: { readonly key: string }): readonly Access[] => [
  { permission: 'write', key: `limits/${input.key}` },
]
/** Such a command adds no counter, so it is accepted at the memory quota. */
const ADDS_NOTHING = { freesMemory: true } as const

export const limitOperations = {
  'limits.take': operation({
    summary: 'count a call against a rate limit',
    input: {
      key,
      limit: { type: 'integer', minimum: 1, description: 'units per window' },
      window: { type: 'duration', description: 'the length of the window' },
      algorithm: {
        type: 'string',
        enum: ['fixed-window', 'sliding-window', 'token-bucket'],
        default: 'fixed-window',
        description: 'how calls are counted',
      },
      cost: {
        type: 'integer',
        default: 1,
        description: 'units to take; 0 only reads, below 0 gives units back',
      },
      blockFor: {
        type: 'duration',
        minimum: 0,
        optional: true,
        description: 'if this call is refused, refuse the key for this long',
      },
    },
    access,
    effect: 'write',
    requestId: true,
    target: ['key'],
    result: {
      type: 'object',
      properties: {
        ok: {
          type: 'boolean',
          description: 'Whether the call is within the limit. If not, nothing was counted.',
        },
        remaining: { type: 'integer', description: 'Units that are left.' },
        resetMs: {
          type: 'integer',
          description:
            'Milliseconds until the whole limit is available again; if not `ok`, until this cost would pass.',
        },
        used: { type: 'integer', description: 'Units that are counted.' },
      },
      required: ['ok', 'remaining', 'resetMs', 'used'],
    },
    verb: { name: 'limit take', arguments: ['key', 'limit', 'window'] },
    route: {
      tag,
      examples: [{ summary: 'Five logins a minute', body: { key: 'login/ada', limit: 5, window: 60 } }],
    },
    run: (call: Call, { key: name, limit, window, algorithm, cost, blockFor = 0 }) => {
      checkName('limits.take: key', name)
      if (window < 0.001)
        throw invalidArgument('window', window, 'seconds, from 0.001', { prefix: 'limits.take' })
      if (cost > limit)
        throw invalidArgument('cost', cost, `at most the limit, ${limit}`, { prefix: 'limits.take' })
      const command = [algorithm, name, limit, Math.round(window * 1000), cost] as const
      if (blockFor > 0 && cost > 0)
        return call.propose<LimitResult>([...command, Math.max(1, Math.round(blockFor * 1000))], {
          version: BLOCKS_VERSION,
        })
      return call.propose<LimitResult>(command, cost > 0 ? undefined : ADDS_NOTHING)
    },
  }),

  'limits.reset': operation({
    summary: 'forget what a rate limit has counted for a key',
    input: { key },
    access,
    effect: 'write',
    requestId: true,
    target: ['key'],
    result: {
      type: 'object',
      properties: { reset: { type: 'boolean', description: 'Whether the key had a counter.' } },
      required: ['reset'],
    },
    verb: { name: 'limit reset' },
    route: { tag, examples: [{ summary: 'After a successful login', body: { key: 'login/ada' } }] },
    run: async (call: Call, input) => ({
      reset: await call.propose<boolean>(['reset', checkName('limits.reset: key', input.key)], ADDS_NOTHING),
    }),
  }),
}
