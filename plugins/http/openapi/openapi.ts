/**
 * Generates the OpenAPI 3.1 document of the HTTP API. Each route declares JSON schemas for its path parameters, query
 * and body. Requests are validated against those same schemas (validation.ts), so the document need not be kept in step
 * by hand.
 *
 * Each route becomes one OpenAPI "operation". This file adds what routes have in common and do not declare themselves:
 *
 * - The "envelope" around a successful JSON response, which is `{ status: 'ok', data }`.
 * - The usual error responses, such as 400 and 503, and the two formats of their bodies.
 * - The two ways to send a token.
 */
import type { JsonSchema, OfferedRoute, Route, RouteResponse } from '../../../engine/plugin.ts'
import { EVENTS } from '../routes/event-source.ts'
import { propertiesOf } from '../routes/field-places.ts'
import { pageSchema } from '../routes/list-route.ts'
import { urlOf } from '../server/not-found.ts'
import { exactObject, object } from '../routes/schemas.ts'

type Json = Record<string, unknown>

/** Returns the document for the routes that plugins have offered. `version` becomes its `info.version`. */
export function openapi(offered: readonly OfferedRoute[], version: string): Json {
  const paths: Record<string, Json> = {}
  for (const { route } of offered) {
    const path = pathOf(route)
    const item = (paths[path] ??= {})
    item[route.method.toLowerCase()] = operationOf(route)
  }
  return {
    openapi: '3.1.0',
    info: {
      title: 'Concord HTTP API',
      version,
      description:
        'A strongly consistent key-value store. Clients should check `code`; `outcome` shows whether a failed request may have been applied. A route that writes answers 400 to `If-Match`, `If-None-Match`, `Idempotency-Key` or `Content-Range` unless it lists that header.',
      license: { name: 'MIT', identifier: 'MIT' },
    },
    servers: [{ url: '/' }],
    tags: [...new Set(offered.map(({ route }) => route.tag))].map((name) => ({ name })),
    paths,
    components: {
      securitySchemes,
      schemas: { Error: errorSchema, Problem: problemSchema, Page: pageSchema },
    },
  }
}

/** Returns a route's full path in OpenAPI's notation. For example, `/kv/:key` becomes `/api/v1/kv/{key}`. */
export function pathOf(route: Route): string {
  return urlOf(route).replaceAll(/:(\w+)/g, '{$1}')
}

function operationOf(route: Route): Json {
  // Some routes leave the check of permissions to the store. `needs` then names the permission that the store checks.
  const { method, summary, description, tag, permission, needs = permission } = route
  const words = pathOf(route)
    .split(/\W+/)
    .filter((word) => word !== '' && word !== 'api' && word !== 'v1')
  const operation: Json = {
    // `GET /api/v1/kv/{key}` gets the id `get-kv-key`. The suffix `-root` marks a route outside `/api/v1`, which could
    // otherwise get the same id as one inside.
    operationId: [method.toLowerCase(), ...words].join('-') + (route.atRoot === true ? '-root' : ''),
    summary,
    ...(description !== undefined && { description }),
    tags: [tag],
    'x-permission': needs,
    security: permission === 'public' ? [] : [{ BearerAuth: [] }, { ApiKeyAuth: [] }],
    parameters: parametersOf(route),
    responses: responsesOf(route),
  }
  return route.body === undefined && route.hasStream !== true
    ? operation
    : { ...operation, requestBody: bodyOf(route) }
}

/** Lists the parameters in a route's path, query and headers. Example values come from the route's first example. */
function parametersOf({ params, query, headers, examples = [] }: Route): Json[] {
  const [first] = examples
  // Makes one parameter of each property of an object schema.
  const of = (
    schema: JsonSchema | undefined,
    where: string,
    exampleValues: Readonly<Record<string, unknown>> | undefined,
  ) =>
    Object.entries((schema?.['properties'] ?? {}) as Record<string, Json>).map(
      ([name, { description, ...shape }]) => ({
        name,
        in: where,
        required: where === 'path' || ((schema?.['required'] ?? []) as readonly string[]).includes(name),
        ...(description !== undefined && { description }),
        schema: shape,
        ...(exampleValues?.[name] !== undefined && { example: exampleValues[name] }),
      }),
    )
  const fromHeaders = Object.entries(headers ?? {}).map(([name, { description, schema }]) => ({
    // `if-match` becomes `If-Match`.
    name: name.replaceAll(/(^|-)(\w)/g, (_, dash: string, letter: string) => dash + letter.toUpperCase()),
    in: 'header',
    required: false,
    description,
    schema,
  }))
  return [...of(params, 'path', first?.params), ...of(query, 'query', first?.query), ...fromHeaders]
}

/**
 * Describes the request body. A route with `hasStream` takes an upload of bytes. Other routes take JSON, and also the
 * media types in `bodyTypes`. A JSON body is required only if its schema has a required field.
 */
function bodyOf({ body, bodyTypes = [], hasStream, examples = [] }: Route): Json {
  if (hasStream === true) return { required: true, content: { 'application/octet-stream': {} } }
  const shown = examples.filter((example) => example.body !== undefined)
  const json: Json = { schema: body }
  if (shown.length > 0) {
    json['examples'] = Object.fromEntries(
      shown.map(({ summary, body: value }, at) => [`example${at + 1}`, { summary, value }]),
    )
  }
  const raw = bodyTypes.map((type) => [type, { schema: type.startsWith('text/') ? { type: 'string' } : {} }])
  const required = ((body?.['required'] ?? []) as unknown[]).length > 0
  return { required, content: { 'application/json': json, ...Object.fromEntries(raw) } }
}

function responsesOf(route: Route): Json {
  const ownResponses = Object.entries(route.responses).map(([status, response]) => [
    status,
    responseOf(Number(status), response, route),
  ])
  return { ...Object.fromEntries(ownResponses), ...commonResponses(route) }
}

/**
 * Describes one response that a route declares. The body depends on `raw`:
 *
 * - undefined: JSON, which is the envelope, or an error if the status is 400 or higher.
 * - a media type: a body of that type, without the envelope.
 * - `''`: no body, as in a 304.
 *
 * `streams` lists the media types in which the route can send an endless stream instead.
 */
function responseOf(
  status: number,
  { description, schema, raw, streams = [], headers }: RouteResponse,
  route: Route,
): Json {
  const shownHeaders = headers && {
    headers: Object.fromEntries(
      Object.entries(headers).map(([name, header]) => [name, { ...header, schema: { type: 'string' } }]),
    ),
  }
  const base = { description, ...shownHeaders }
  const streamed = Object.fromEntries(streams.map((type) => [type, { schema: { type: 'string' } }]))
  if (raw === '') return base
  if (raw !== undefined) return { ...base, content: { [raw]: { schema: schema ?? {} }, ...streamed } }
  if (status >= 400) return { ...base, content: refusal }
  const content: Json = { 'application/json': { schema: envelopeOf(schema, route) }, ...streamed }
  if (route.method === 'GET' && route.path.startsWith('/kv')) Object.assign(content, rawValues)
  return { ...base, content }
}

/** The media types in which a read of a key can return its bare value, without the envelope. */
const rawValues = { 'application/octet-stream': { schema: {} }, 'text/plain': { schema: { type: 'string' } } }

/** Returns the schema of `{ status: 'ok', data }`. The listing `GET /kv` also has the field `page`, for paging. */
function envelopeOf(data: JsonSchema | undefined, { path, method }: Route): Json {
  const page = path === '/kv' && method === 'GET' ? { page: { $ref: '#/components/schemas/Page' } } : {}
  const properties = { status: { const: 'ok' }, ...(data !== undefined && { data }), ...page }
  // `data` is required unless its schema is missing or empty. An empty schema accepts anything, even no data.
  const isThere = Object.keys(data ?? {}).length > 0
  return object(properties, isThere ? ['status', 'data'] : ['status'])
}

/**
 * Returns the responses that a route can give besides those that it declares. Some depend on the route's features. For
 * example, 409 is added only if the route takes a `guard`, which makes a write depend on another key. If the route
 * declares a status itself, its own description wins.
 */
function commonResponses({ permission, responses, headers, query, body }: Route): Json {
  const all: Record<number, string> = {
    ...(responses[200]?.streams?.includes(EVENTS) && {
      204: 'For an `EventSource` that has received a permanent error: it stops reconnecting.',
    }),
    ...('forward' in propertiesOf(query) && {
      307: 'With `forward=never`: the leader is at `Location`.',
    }),
    400: 'The request is invalid; the message names the field.',
    ...(permission !== 'public' && {
      401: 'The token is missing or invalid.',
      403: 'The token does not have the permission.',
    }),
    408: 'The request has not arrived completely in time; nothing was applied.',
    ...([query, body].some((schema) => 'guard' in propertiesOf(schema)) && {
      409: 'The guard does not hold, or the write conflicts with the state of the store.',
    }),
    413: 'The body, the value or the batch is too large.',
    415: 'The route does not accept the media type or the charset of the body.',
    ...(headers?.['idempotency-key'] && { 422: 'The Idempotency-Key belongs to another request.' }),
    429: 'Too many requests; retry after `Retry-After` seconds.',
    431: 'The path and the headers are too large.',
    500: 'An internal error of the node.',
    503: 'Temporarily unavailable. If the response has `Retry-After`, nothing was applied.',
    504: 'The deadline has passed; `outcome` says whether the request may have been applied.',
  }
  return Object.fromEntries(
    Object.entries(all)
      .filter(([status]) => !Object.hasOwn(responses, status))
      .map(([status, description]) => [status, { description, content: refusal }]),
  )
}

/** The two formats of an error's body: Concord's own, and the standard "problem details". */
const refusal = {
  'application/json': { schema: { $ref: '#/components/schemas/Error' } },
  'application/problem+json': { schema: { $ref: '#/components/schemas/Problem' } },
}

const outcome = {
  enum: ['not-applied', 'unknown'],
  description: 'Whether the request may have been applied.',
}

const errorSchema = exactObject({
  status: { const: 'error' },
  error: object(
    {
      code: { type: 'string' },
      message: { type: 'string' },
      outcome,
      retryable: { type: 'boolean' },
      details: { type: 'object' },
    },
    ['code', 'message', 'outcome', 'retryable'],
  ),
})

const problemSchema = object(
  {
    type: { type: 'string' },
    title: { type: 'string' },
    status: { type: 'integer' },
    detail: { type: 'string' },
    instance: { type: 'string' },
    code: { type: 'string' },
    outcome,
    retryable: { type: 'boolean' },
    details: { type: 'object' },
  },
  ['type', 'title', 'status', 'detail', 'code', 'outcome', 'retryable'],
)

const securitySchemes = {
  BearerAuth: { type: 'http', scheme: 'bearer', description: 'A token, `sk_concord_…`.' },
  ApiKeyAuth: { type: 'apiKey', in: 'header', name: 'X-API-Key', description: 'The same token.' },
}
