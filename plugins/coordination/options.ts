/** Options in the config under `plugins.coordination`. */
import { optionsSchema } from '../../core/plugin.ts'

export interface CoordinationOptions {
  /** Maximum callers that wait for one lock; further ones get `OVERLOADED`. Default 10,000. */
  readonly waitersPerLock?: number | undefined
}

export interface CoordinationConfig {
  readonly waitersPerLock: number
}

export const options = optionsSchema<CoordinationOptions, CoordinationConfig>({
  title: 'CoordinationOptions',
  type: 'object',
  description: 'Locks, leader election, rate limits and service discovery.',
  additionalProperties: false,
  properties: {
    waitersPerLock: {
      type: 'integer',
      description: 'Maximum callers that wait for one lock; further ones are refused.',
      minimum: 1,
      maximum: 1_000_000,
      default: 10_000,
    },
  },
})
