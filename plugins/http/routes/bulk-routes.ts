/**
 * The routes below `/kv/bulk`, with which an HTTP client sets, reads, touches or deletes many keys in one request. To
 * touch a key means to give it a new TTL. Each handler makes one call of the store, so a write is one atomic change,
 * and a read sees all keys at the same moment. The routes that set and read keys report that moment in the header
 * `Concord-Revision`. A "revision" is a value of the store's change counter.
 *
 * The handlers come first, and then the routes with their JSON schemas. A request has been validated against these
 * schemas before its handler runs, so the handlers can cast `call.body`.
 *
 * Three of the responses are objects with one field for each key, such as `{"b":"ok","7":"ok"}`. They are built from a
 * `Map` as JSON text, which keeps the order of the request. A JavaScript object would put "7" first.
 */
import {
  answer,
  type Entry,
  fromJson,
  getManyAsEntries,
  notingRevision,
  type Revision,
  type Route,
  type RouteCall,
  type Value,
} from '../../../engine/plugin.ts'
import { HttpError } from '../problem.ts'
import { valueText } from './reply.ts'
import {
  anyJson,
  atRevision,
  exactObject,
  idempotencyKey,
  key,
  object,
  posting,
  revision,
  ttl,
  ttlOrNone,
  writing,
} from './schemas.ts'
import { jsonFields, jsonObject } from './value-body.ts'
import { writeOptionsOf } from './write-options.ts'

const TAG = 'Bulk Operations'

interface PutOperation {
  readonly key: string
  /** The value in its JSON form, in which a date, for example, is `{"$date": …}`. `fromJson` converts it. */
  readonly value: unknown
  readonly ttl?: number | null
}

async function bulkPut(call: RouteCall): Promise<unknown> {
  const { operations } = call.body as { operations: readonly PutOperation[] }
  notEmpty(operations, 'Operations')
  const items = operations.map(({ key: at, value, ttl: seconds }) => ({
    key: at,
    value: fromJson(value) as Value,
    ttl: seconds ?? undefined,
  }))
  // `writeOptionsOf` turns the header `Idempotency-Key` and the query parameter `guard` into options of the write. A
  // guard is a condition that must hold for the write to be applied.
  const results = await call.store.putMany(items, writeOptionsOf(call))
  return allDone(items, results.at(-1)!.revision)
}

async function bulkTouch(call: RouteCall): Promise<unknown> {
  const { operations } = call.body as { operations: readonly { key: string; ttl: number }[] }
  notEmpty(operations, 'Operations')
  const results = await call.store.touchMany(operations, writeOptionsOf(call))
  const fields = operations.map(
    ({ key: at }, place) => [at, results[place]!.touched ? '"ok"' : '"not_found"'] as const,
  )
  return answer({ json: jsonObject(new Map(fields)) })
}

async function bulkGet(call: RouteCall): Promise<unknown> {
  const { keys, with_ttl: withTtl = false } = call.body as { keys: readonly string[]; with_ttl?: boolean }
  notEmpty(keys, 'Keys')
  // `getManyAsEntries` does not return the revision at which it has read. `notingRevision` adds an option that makes
  // the read store it in `moment`. `call.memory.options` counts the values against the node's memory budget for reads.
  const moment: { revision: Revision | undefined } = { revision: undefined }
  const entryList = await getManyAsEntries(call.store, keys, notingRevision(call.memory.options, moment))
  const entries = new Map(keys.map((at, place) => [at, entryList[place]]))
  return answer({
    headers: { 'concord-revision': String(moment.revision) },
    json: jsonFields(entries, (entry) => foundText(entry, withTtl)),
  })
}

/** Returns the JSON text of one key's result in a bulk read. */
function foundText(entry: Entry | undefined, withTtl: boolean): string {
  if (entry === undefined) return '{"status":"error","error":"not_found"}'
  const seconds = withTtl ? `,"ttl":${JSON.stringify(entry.ttl)}` : ''
  return `{"status":"ok","value":${valueText(entry.value)}${seconds},"revision":${entry.revision}}`
}

async function bulkDelete(call: RouteCall): Promise<unknown> {
  const { keys } = call.body as { keys: readonly string[] }
  notEmpty(keys, 'Keys')
  const results = await call.store.deleteMany(keys, writeOptionsOf(call))
  return keys.map((at, place) => ({ key: at, status: 'ok', deleted: results[place]!.deleted }))
}

/** Builds the response to a bulk put: `"ok"` for each key. `newRevision` is the revision that the write has created. */
function allDone(items: readonly { readonly key: string }[], newRevision: number): unknown {
  const json = jsonObject(new Map(items.map(({ key: at }) => [at, '"ok"'] as const)))
  return answer({ headers: { 'concord-revision': String(newRevision) }, json })
}

function notEmpty(items: readonly unknown[], listName: string): void {
  if (items.length === 0) throw new HttpError('INVALID_REQUEST', `${listName} list cannot be empty`)
}

const keys = {
  type: 'array',
  items: key,
  description: 'The list can have at most `limits.batch` items (500 by default).',
} as const
const operations = (properties: Record<string, unknown>, required: readonly string[]) =>
  exactObject({
    operations: {
      type: 'array',
      items: object(properties, required),
      description: 'The list can have at most `limits.batch` items (500 by default).',
    },
  })
/** Describes a response that has one field for each key. `schema` is the schema of such a field. */
const byKey = (description: string, schema: unknown) => ({
  description,
  schema: { type: 'object', additionalProperties: schema },
  headers: atRevision,
})
const okText = { const: 'ok' }

// `permission: 'store'` means that the route checks no permission itself. The store checks the caller's permissions
// when the handler calls it.
const common = { method: 'POST', tag: TAG, permission: 'store' } as const

export const bulkRoutes: readonly Route[] = [
  {
    ...common,
    path: '/kv/bulk',
    summary: 'Set many keys',
    query: writing(),
    body: operations({ key, value: anyJson, ttl: ttlOrNone }, ['key', 'value']),
    headers: idempotencyKey,
    responses: { 200: byKey('All are written, at one revision.', okText) },
    examples: [
      {
        summary: 'Two keys',
        body: {
          operations: [
            { key: 'a', value: 1 },
            { key: 'b', value: [2], ttl: 60 },
          ],
        },
      },
    ],
    handle: bulkPut,
  },
  {
    ...common,
    path: '/kv/bulk/get',
    effect: 'read',
    summary: 'Read a consistent snapshot of many keys',
    query: posting({
      consistency: {
        enum: ['leader', 'strong'],
        description:
          'Both `leader` and `strong` are linearizable, so the read sees every completed write. `strong` guarantees that without relying on clocks.',
      },
    }),
    body: object({ keys, with_ttl: { type: 'boolean' } }, ['keys']),
    responses: {
      200: byKey('Each key with its value, or that it is absent.', {
        type: 'object',
        properties: {
          status: { enum: ['ok', 'error'] },
          value: anyJson,
          ttl: { type: ['number', 'null'] },
          revision: { ...revision, description: 'The revision of the last change of the key.' },
          error: { const: 'not_found' },
        },
        required: ['status'],
        additionalProperties: false,
      }),
    },
    examples: [{ summary: 'Two keys, one of them absent', body: { keys: ['a', 'absent'], with_ttl: true } }],
    handle: bulkGet,
  },
  {
    ...common,
    path: '/kv/bulk/touch',
    summary: 'Set the TTL of many keys',
    query: writing(),
    body: operations({ key, ttl }, ['key', 'ttl']),
    headers: idempotencyKey,
    responses: {
      200: byKey('`ok`, or `not_found` for what is absent or has expired.', { enum: ['ok', 'not_found'] }),
    },
    examples: [{ summary: 'An hour more', body: { operations: [{ key: 'b', ttl: 3600 }] } }],
    handle: bulkTouch,
  },
  {
    ...common,
    path: '/kv/bulk/delete',
    summary: 'Delete many keys',
    query: writing(),
    body: exactObject({ keys }),
    headers: idempotencyKey,
    responses: {
      200: {
        description: 'None of the keys exists any more.',
        schema: {
          type: 'array',
          items: exactObject({ key, status: okText, deleted: { type: 'boolean' } }),
        },
      },
    },
    examples: [{ summary: 'Two keys', body: { keys: ['a', 'b'] } }],
    handle: bulkDelete,
  },
]
