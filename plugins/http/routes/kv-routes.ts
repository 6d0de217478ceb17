/**
 * Routes for one key: PUT, GET, DELETE, touch and ttl; and variants with the key in the query, for proxies that
 * decode `%2F`.
 */
import type { Route } from '../../../engine/plugin.ts'
import { get, put, remove, touch, ttlOf } from './kv-handlers.ts'
import {
  anyJson,
  atRevision,
  conditionFailed,
  conditions,
  exactObject,
  idempotencyKey,
  key,
  notFound,
  object,
  reading,
  revision,
  ttl,
  ttlOrNone,
  ttlOrNull,
  writing,
  written,
} from './schemas.ts'
import { RAW_TYPES } from './value-body.ts'

const KEYS = 'Key-Value Operations'
const TTLS = 'TTL Operations'

const putBody = object({ value: anyJson, ttl: ttlOrNone }, ['value'])
const putQuery = {
  ttl: {
    ...ttl,
    description:
      'Seconds until the key expires. Use this parameter if the body is not JSON, and so cannot contain a `ttl`.',
  },
  compress: {
    type: 'boolean',
    description:
      'If true, the value is compressed whatever its size. If false, it is not compressed. Needs the plugin `compression`.',
  },
}
const withTtl = {
  with_ttl: {
    type: 'boolean',
    default: false,
    description: 'Adds the remaining seconds until the key expires.',
  },
}
const valueData = object({ value: anyJson, ttl: ttlOrNull }, ['value'])
const unlessMatch = {
  'if-none-match': {
    description: 'If the key still has this revision, the response is 304.',
    schema: { type: 'string' },
  },
}

const PUT = {
  method: 'PUT',
  tag: KEYS,
  permission: 'store',
  summary: 'Set a key',
  description:
    'Without `ttl` the key does not expire, even if it had a TTL before. A body of application/octet-stream or text/plain is the value itself.',
  body: putBody,
  bodyTypes: RAW_TYPES,
  headers: { ...conditions, ...idempotencyKey },
  responses: { 200: written, 412: conditionFailed },
  handle: put,
} as const

const GET = {
  method: 'GET',
  tag: KEYS,
  permission: 'store',
  summary: 'Read a key',
  description:
    'With `Accept: application/octet-stream` or `text/plain` the response is the value itself, if it has that type.',
  headers: unlessMatch,
  responses: {
    200: {
      description: 'The value.',
      schema: valueData,
      headers: {
        etag: {
          description:
            'The revision at which the key last changed. If the response is not JSON, the tag also names its format.',
        },
        ...atRevision,
        'concord-mod-revision': { description: 'The revision of the last change of the key.' },
      },
    },
    304: { description: 'Unchanged.', raw: '' },
    404: notFound,
    406: { description: 'The value cannot be returned as the accepted type.' },
  },
  handle: get,
} as const

const DELETE = {
  method: 'DELETE',
  tag: KEYS,
  permission: 'store',
  summary: 'Delete a key',
  description: 'Deleting an absent key changes nothing, and is not an error.',
  headers: { ...conditions, ...idempotencyKey },
  responses: {
    200: {
      description: 'The key is absent now.',
      schema: exactObject({ deleted: { type: 'boolean' }, revision }),
      headers: atRevision,
    },
    412: conditionFailed,
  },
  handle: remove,
} as const

const inPath = exactObject({ key })
const inQuery = { key }
const fruit = { key: 'fruit' }

export const kvRoutes: readonly Route[] = [
  {
    ...PUT,
    path: '/kv/:key',
    params: inPath,
    query: writing(putQuery),
    examples: [
      {
        summary: 'A value that expires in a minute',
        params: fruit,
        body: { value: { colour: 'red' }, ttl: 60 },
      },
      {
        summary: 'Only if it is absent',
        params: { key: 'lock' },
        headers: { 'If-None-Match': '*' },
        body: { value: 'mine' },
      },
    ],
  },
  {
    ...GET,
    path: '/kv/:key',
    params: inPath,
    query: reading(withTtl),
    examples: [
      { summary: 'The value', params: fruit },
      { summary: 'With the remaining seconds', params: fruit, query: { with_ttl: true } },
    ],
  },
  {
    ...DELETE,
    path: '/kv/:key',
    params: inPath,
    query: writing(),
    examples: [{ summary: 'Delete', params: { key: 'lock' } }],
  },
  {
    ...PUT,
    path: '/kv',
    query: writing({ ...inQuery, ...putQuery }, ['key']),
    examples: [{ summary: 'A key with slashes', query: { key: 'app/a/b' }, body: { value: 1 } }],
  },
  {
    ...DELETE,
    path: '/kv',
    query: writing(inQuery, ['key']),
    examples: [{ summary: 'A key with slashes', query: { key: 'app/a/b' } }],
  },
  {
    method: 'POST',
    path: '/kv/:key/touch',
    tag: TTLS,
    permission: 'store',
    summary: 'Set the TTL',
    description: 'An absent or expired key is not revived. To touch the key `bulk`, use `/kv/bulk/touch`.',
    params: inPath,
    query: writing(),
    body: exactObject({ ttl }),
    headers: { ...conditions, ...idempotencyKey },
    responses: { 200: written, 404: notFound, 412: conditionFailed },
    examples: [{ summary: 'Two minutes from now', params: fruit, body: { ttl: 120 } }],
    handle: touch,
  },
  {
    method: 'GET',
    path: '/kv/:key/ttl',
    tag: TTLS,
    permission: 'store',
    summary: 'Read the TTL',
    params: inPath,
    query: reading(),
    responses: {
      200: {
        description: 'Seconds left.',
        schema: exactObject({ ttl: ttlOrNull }),
        headers: atRevision,
      },
      404: notFound,
    },
    examples: [{ summary: 'Seconds left', params: fruit }],
    handle: ttlOf,
  },
]
