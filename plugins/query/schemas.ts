/**
 * JSON Schemas for the inputs and results of the operations on queries and indexes. They describe the HTTP routes in
 * the OpenAPI document. operations.ts and indexes/operations.ts attach them to the operations.
 *
 * The helper `object` makes every field required. To add an optional field, a schema spreads the result of `object` and
 * then overrides `properties`, as `entrySchema` does.
 */
import type { JsonSchema } from '../../engine/plugin.ts'

const text = { type: 'string' } as const
const number = { type: 'integer', minimum: 0 } as const
const textOrNull = { type: ['string', 'null'] } as const

/** An object with exactly these fields, all of them required. */
export const object = (properties: Record<string, JsonSchema>): JsonSchema => ({
  type: 'object',
  additionalProperties: false,
  properties,
  required: Object.keys(properties),
})

/** The option `where`. The schema only gives examples, and where.ts checks the actual conditions. */
export const filterSchema: JsonSchema = {
  type: 'object',
  examples: [
    { path: 'age', gte: 18 },
    { and: [{ path: 'address.city', in: ['Berlin', 'Paris'] }, { not: { path: 'blocked', exists: true } }] },
  ],
}

export const orderSchema: JsonSchema = {
  type: ['string', 'object'],
  examples: ['descending', { by: 'age', direction: 'descending' }],
}

const aboutEntry = {
  key: text,
  revision: number,
  createRevision: number,
  version: number,
  ttl: { type: ['number', 'null'] },
}

/** An entry that a query has found. `value` is optional, because a query with `values: false` leaves it out. */
export const entrySchema: JsonSchema = {
  ...object(aboutEntry),
  properties: { ...aboutEntry, value: {} },
}

const aboutPage = {
  entries: { type: 'array', items: entrySchema },
  more: { type: 'boolean' },
  revision: { ...number, description: 'The revision of the store at which the page was read.' },
} as const

/** The result of `db.queryPage`. */
export const pageSchema: JsonSchema = {
  ...object(aboutPage),
  properties: {
    ...aboutPage,
    next: {
      ...text,
      description: 'Present if more matches follow. Pass it as `after` to get the next page.',
    },
  },
}

/** The result of `db.explain`. `Explanation` in search.ts describes the fields. */
export const explanationSchema = object({
  index: textOrNull,
  prefix: text,
  keys: number,
  matches: number,
  otherTypes: number,
  revision: number,
})

const aboutDeletion = {
  deleted: number,
  matches: number,
  first: textOrNull,
  last: textOrNull,
  segments: { type: 'array', items: object({ prefix: text, keys: number }) },
} as const

/** The result of `db.deleteWhere`. `Deletion` in delete.ts describes the fields. */
export const deletionSchema: JsonSchema = {
  ...object(aboutDeletion),
  properties: {
    ...aboutDeletion,
    hasSkippedRules: { type: 'boolean', description: 'The dry run could not check the rules of plugins.' },
  },
}

const flag = { type: 'boolean' } as const

/** Names a field inside a value, either with dots or as a list of property names. */
export const pathSchema: JsonSchema = {
  type: ['string', 'array'],
  items: text,
  examples: ['address.city', ['address', 'city']],
}

/** The result of `db.indexes.list`. */
export const indexesSchema: JsonSchema = {
  type: 'array',
  items: object({
    name: text,
    prefix: text,
    paths: { type: 'array', items: { type: 'array', items: text } },
    unique: flag,
    multi: flag,
    isReady: flag,
  }),
}

export const createdSchema = object({ created: flag })
export const droppedSchema = object({ dropped: flag })
export const rebuiltSchema = object({ rebuilt: flag })
