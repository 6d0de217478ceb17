/** Options in the config under `plugins.query`. */
import { optionsSchema } from '../../core/plugin.ts'
import type { NewIndex } from './indexes/definition.ts'

export interface QueryConfig {
  readonly indexes: readonly NewIndex[]
}

export interface QueryPluginOptions {
  /** Indexes; the first node that finds one missing creates it. Removing one from the config does not delete it: drop it. */
  readonly indexes?: readonly NewIndex[] | undefined
}

const path = { type: ['string', 'array'], items: { type: 'string' } }

export const options = optionsSchema<QueryPluginOptions, QueryConfig>({
  title: 'QueryOptions',
  type: 'object',
  description: 'Queries for keys by conditions on the keys and their values.',
  additionalProperties: false,
  properties: {
    indexes: {
      type: 'array',
      description:
        'Indexes of fields of the values, created if they are missing. Removing one from the config does not delete it: drop it.',
      default: [],
      items: {
        type: 'object',
        additionalProperties: false,
        required: ['name'],
        properties: {
          name: { type: 'string', minLength: 1, maxLength: 100, description: 'Unique name of the index.' },
          prefix: { type: 'string', description: 'Only keys that start with this.' },
          path: {
            ...path,
            description: 'The indexed field of the values: address.city, or a list of names.',
          },
          paths: {
            type: 'array',
            minItems: 1,
            maxItems: 8,
            items: path,
            description: 'Several indexed fields, instead of path.',
          },
          unique: { type: 'boolean', description: 'No two keys may have the same value in this index.' },
          multi: { type: 'boolean', description: 'The field is a list, and each of its items is indexed.' },
        },
      },
    },
  },
})
