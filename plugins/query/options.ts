/** Options in the config under `plugins.query`. */
import { optionsSchema } from '../../engine/plugin.ts'
import type { NewIndex } from './indexes/definition.ts'

export interface QueryConfig {
  readonly indexes: readonly NewIndex[]
}

export interface QueryPluginOptions {
  /**
   * The indexes that should exist on fields of the stored values. The first node that finds one of them missing creates
   * it. Removing an index from this list does not delete it, so call `db.indexes.drop` as well.
   */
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
        'The indexes that should exist on fields of the stored values. The first node that finds one of them missing creates it. Removing an index from this list does not delete it, so call `db.indexes.drop` as well.',
      default: [],
      items: {
        type: 'object',
        additionalProperties: false,
        required: ['name'],
        properties: {
          name: { type: 'string', minLength: 1, maxLength: 100, description: 'Unique name of the index.' },
          prefix: {
            type: 'string',
            description: 'Indexes only the keys that start with this prefix.',
            'x-strict': true,
          },
          path: {
            ...path,
            description:
              'The field of the values to index, such as `address.city`. It can also be a list of property names.',
          },
          paths: {
            type: 'array',
            minItems: 1,
            maxItems: 8,
            items: path,
            description: 'Several fields to index together, instead of `path`.',
          },
          unique: {
            type: 'boolean',
            description: 'No two keys may have the same value in this index.',
            'x-strict': true,
          },
          multi: {
            type: 'boolean',
            description: 'Set this to true if the field is an array. Each of its items is then indexed.',
          },
        },
      },
    },
  },
})
