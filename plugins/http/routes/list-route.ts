/**
 * `GET /kv`: lists the keys in the order of their bytes, page by page. Each page is a consistent snapshot at the
 * revision that it names; keys may change between two pages. The cursor is the last key, encoded.
 */
import type { FastifyRequest } from 'fastify'
import { answer, API_BASE, type Entry, type Route, type RouteCall } from '../../../engine/plugin.ts'
import { get, valueAndTtl } from './kv-handlers.ts'
import { HttpError } from '../problem.ts'
import { valueText } from './reply.ts'
import { anyJson, atRevision, exactObject, key, reading, revision } from './schemas.ts'
import { jsonObject } from './value-body.ts'

const LIMIT_MAX = 10_000
/** A page ends at this size, even if more keys were requested. */
const PAGE_BYTES = 4 * 1024 * 1024

type Shape = (entry: Entry) => string

async function list(call: RouteCall): Promise<unknown> {
  const { query } = call
  if (query['key'] !== undefined) {
    checkNotCombined('key', call, ['prefix', 'limit', 'cursor', 'keys_only'])
    return get(call)
  }
  if (query['keys_only'] === true) checkNotCombined('keys_only', call, ['with_ttl'])
  const { prefix = '', cursor, limit = LIMIT_MAX, keys_only: keysOnly, with_ttl: withTtl } = query
  const minRevision = query['min_revision'] as number | undefined
  const after = cursor === undefined ? undefined : keyIn(cursor as string)
  const range = { prefix: prefix as string, after, keysOnly: keysOnly === true }
  const entries = call.store.entries({ ...range, minRevision, ...call.memory.options })
  const shape = withTtl === true ? valueAndTtl : valueOnly
  const texts: (readonly [string, string])[] = []
  let bytes = 0
  let hasMore = false
  for await (const entry of entries) {
    hasMore = texts.length >= (limit as number) || bytes >= PAGE_BYTES
    if (hasMore) break
    const text = keysOnly === true ? '' : shape(entry)
    texts.push([entry.key, text])
    bytes += entry.key.length + text.length
    call.memory.hold(entry.key.length + text.length)
  }
  const last = texts.at(-1)?.[0]
  const next = hasMore && last !== undefined ? cursorAfter(last) : null
  const page = { next_cursor: next, has_more: hasMore, revision: entries.revision }
  return answer({
    headers: { 'concord-revision': String(entries.revision), ...linkTo(call, next) },
    json: keysOnly === true ? JSON.stringify(texts.map(([name]) => name)) : jsonObject(texts),
    beside: { page },
  })
}

/** Parameters that have no effect here are refused instead of ignored. */
function checkNotCombined(name: string, { query }: RouteCall, others: readonly string[]): void {
  const conflict = others.find((parameter) => query[parameter] !== undefined && query[parameter] !== false)
  if (conflict !== undefined)
    throw new HttpError('INVALID_REQUEST', `query: ${conflict} cannot be combined with ${name}`)
}

const valueOnly: Shape = ({ value }) => valueText(value)

const cursorAfter = (last: string): string => Buffer.from(last, 'utf8').toString('base64url')

function keyIn(cursor: string): string {
  const last = Buffer.from(cursor, 'base64url')
  const text = last.toString('utf8')
  if (last.length > 0 && cursorAfter(text) === cursor) return text
  throw new HttpError('INVALID_REQUEST', 'cursor: expected the next_cursor of an earlier page')
}

/**
 * The `Link` header of RFC 8288. It is relative to the URL of the request, because a proxy or an application may serve
 * the API below a path that this node does not know.
 */
function linkTo({ query }: RouteCall, next: string | null): Record<string, string> {
  if (next === null) return {}
  const again = new URLSearchParams()
  for (const [name, value] of Object.entries(query)) if (value !== undefined) again.set(name, String(value))
  again.set('cursor', next)
  return { link: `<?${again.toString()}>; rel="next"` }
}

/**
 * Clients that append `Link` to the origin of the server, as was possible while it was an absolute path, come to the root
 * path. They are redirected to the list.
 */
export const listRedirect = ({ method, url }: Pick<FastifyRequest, 'method' | 'url'>): string | undefined =>
  method === 'GET' && /^\/\?(.*&)?cursor=/.test(url) ? `${API_BASE}/kv${url.slice(1)}` : undefined

const query = reading({
  key: {
    ...key,
    description:
      'Reads just this key, as `GET /kv/{key}` does. This is useful for keys that contain slashes.',
  },
  prefix: { type: 'string', description: 'Only keys that begin with this.' },
  limit: {
    type: 'integer',
    minimum: 1,
    maximum: LIMIT_MAX,
    description: `Maximum number of keys on a page. Default ${LIMIT_MAX}.`,
  },
  cursor: {
    type: 'string',
    description: 'To get the next page, pass the `next_cursor` of the previous page.',
  },
  keys_only: { type: 'boolean', default: false, description: 'Returns an array of keys, without values.' },
  with_ttl: { type: 'boolean', default: false, description: 'Returns each key with `value` and `ttl`.' },
})

export const listRoute: Route = {
  method: 'GET',
  path: '/kv',
  tag: 'Key-Value Operations',
  permission: 'store',
  summary: 'List keys, or read one whose key is in the query',
  description:
    'Keys are sorted by their bytes. Besides `data`, the response has a field `page`, which gives the revision at which the page was read and says whether more keys follow.',
  query,
  headers: {
    'if-none-match': {
      description:
        'Applies only if you pass `key`. If that key still has this revision, the response is 304.',
      schema: { type: 'string' },
    },
  },
  responses: {
    200: {
      description:
        'The keys and their values. If you pass `keys_only`, it is an array of keys. If you pass `key`, it is the value of that key.',
      schema: {
        description: 'By key.',
        anyOf: [
          { type: 'object', additionalProperties: anyJson },
          { type: 'array', items: key },
        ],
      },
      headers: {
        link: { description: 'The next page, `rel="next"`, relative to the URL of the request.' },
        ...atRevision,
      },
    },
    304: { description: 'The key that you passed as `key` has not changed.', raw: '' },
    404: { description: 'The key that you passed as `key` is absent, or has expired.' },
    406: {
      description: 'You passed `key`, and its value cannot be returned in the type that `Accept` asks for.',
    },
  },
  examples: [
    { summary: 'The first ten', query: { limit: 10 } },
    { summary: 'Keys below a prefix', query: { prefix: 'app/', keys_only: true } },
    { summary: 'With the remaining seconds', query: { limit: 10, with_ttl: true } },
  ],
  handle: list,
}

/** The schema of a page for the OpenAPI document. */
export const pageSchema = exactObject({
  next_cursor: { type: ['string', 'null'] },
  has_more: { type: 'boolean' },
  revision,
})
