/** Options in the config under `plugins.coordination`. */
import { optionsSchema } from '../../core/plugin.ts'
import type { LimitWhenFull } from './limits/types.ts'

export interface CoordinationOptions {
  /** Maximum callers that wait for one lock; further ones get `OVERLOADED`. Default 10,000. */
  readonly waitersPerLock?: number | undefined
  /** The share of the memory quota in which rate limits may create counters, from 0.01 to 1. Default 0.25. */
  readonly limitsMemoryShare?: number | undefined
  /** The answer to a call of a rate limit whose new counter has no room, unless it has `whenFull`. Default `error`. */
  readonly limitsWhenFull?: LimitWhenFull | undefined
}

export interface CoordinationConfig {
  readonly waitersPerLock: number
  readonly limitsMemoryShare: number
  readonly limitsWhenFull: LimitWhenFull
}

export const options = optionsSchema<CoordinationOptions, CoordinationConfig>({
  title: 'CoordinationOptions',
  type: 'object',
  description: 'Locks, leader election, schedules, rate limits and service discovery.',
  additionalProperties: false,
  properties: {
    waitersPerLock: {
      type: 'integer',
      description: 'Maximum callers that wait for one lock; further ones are refused.',
      minimum: 1,
      maximum: 1_000_000,
      default: 10_000,
    },
    limitsMemoryShare: {
      type: 'number',
      description: 'The share of the memory quota in which rate limits may create counters.',
      minimum: 0.01,
      maximum: 1,
      default: 0.25,
    },
    limitsWhenFull: {
      type: 'string',
      description:
        'The answer to a call of a rate limit whose new counter has no room: the error `MEMORY_FULL`, or `ok` true or false without counting.',
      enum: ['error', 'allow', 'refuse'],
      default: 'error',
    },
  },
})
