/** Options in the config under `plugins.coordination`. */
import { optionsSchema } from '../../engine/plugin.ts'
import type { WithDefaults } from '../with-defaults.ts'
import type { LimitWhenFull } from './limits/types.ts'

export interface CoordinationOptions {
  /** How many callers may wait for one lock. Further callers get the error `OVERLOADED`. Default 10,000. */
  readonly waitersPerLock?: number | undefined
  /**
   * The share of the memory quota that the counters of rate limits may fill, from 0.01 to 1. Beyond it, no new counters
   * are created. Default 0.25.
   */
  readonly limitsMemoryShare?: number | undefined
  /**
   * How a rate limit answers a call that needs a new counter when there is no memory left for one. A call can override
   * this with its option `whenFull`. Default `error`.
   */
  readonly limitsWhenFull?: LimitWhenFull | undefined
}

export type CoordinationConfig = WithDefaults<CoordinationOptions>

export const options = optionsSchema<CoordinationOptions, CoordinationConfig>({
  title: 'CoordinationOptions',
  type: 'object',
  description: 'Adds locks, leader election, schedules, rate limits and service discovery.',
  additionalProperties: false,
  properties: {
    waitersPerLock: {
      type: 'integer',
      description: 'How many callers may wait for one lock. Further callers get the error `OVERLOADED`.',
      minimum: 1,
      maximum: 1_000_000,
      default: 10_000,
    },
    limitsMemoryShare: {
      type: 'number',
      description:
        "The fraction of the store's memory quota (`limits.memoryBytes`) that the counters of rate limits may use. When that much is in use, no new counters are created.",
      minimum: 0.01,
      maximum: 1,
      default: 0.25,
    },
    limitsWhenFull: {
      type: 'string',
      description:
        'How a rate limit answers a call that needs a new counter when there is no memory left for one. `error` rejects the call with `MEMORY_FULL`, `allow` answers `ok: true`, and `refuse` answers `ok: false`. In all three cases the call is not counted.',
      enum: ['error', 'allow', 'refuse'],
      default: 'error',
    },
  },
})
