/**
 * Derives the HTTP route of an operation from its declaration: the input is the query if the operation reads and has only
 * scalar fields, else a JSON body; a stream is sent as lines of JSON. If a caller sends a field in the other place, the
 * plugin `http` moves it before the handler runs.
 */
import { escapeLine } from '../../helpers/control-characters.ts'
import { derivedStream } from '../../helpers/derived-stream.ts'
import { fromJson, toJson } from '../../../core/codec/tagged-json.ts'
import type { JsonSchema } from '../contract.ts'
import type { Access } from '../../../core/api/hook-events.ts'
import { AbortError, ConcordError } from '../../../core/errors.ts'
import type { Registered } from '../operations/operation-calls.ts'
import { GUARD_IN_BODY, GUARD_IN_QUERY, acceptsGuard } from '../operations/operation-guard.ts'
import { capitalized, schemaOf, toleratedFields } from '../operations/operation-input.ts'
import {
  type Field,
  type Fields,
  type Operation,
  isRequired,
  kebab,
  remoteFields,
} from '../operations/operation.ts'
import type { OperationStream } from '../operations/operation-stream.ts'
import { type Route, type RouteCall, type RoutePermission, answer } from './routes.ts'
import { invalidOption } from '../../calls/call-options.ts'
import { parseGuard } from '../../calls/write/guard.ts'
import { callPlugin, callWaitingMethod } from '../../calls/store-methods.ts'

const LINES = 'application/x-ndjson'

/** Query parameters of every operation's route, besides its fields. */
const OF_EVERY_CALL = {
  timeout_ms: {
    type: 'integer',
    minimum: 1,
    maximum: 2_147_483_647,
    description: 'How long the call may take, in milliseconds. Default: of the node.',
  },
  consistency: {
    type: 'string',
    enum: ['leader', 'strong', 'eventual'],
    description: 'Of what it reads.',
  },
  forward: {
    type: 'string',
    enum: ['never'],
    description:
      '`never`: a node that does not lead answers 307, with `Location` at its leader. 503 when it is not known where.',
  },
} as const

const OF_A_REQUEST = {
  'idempotency-key': {
    description: 'A retry with the same key applies once; the same key with another call is 422.',
    schema: { type: 'string', minLength: 1, maxLength: 128 },
  },
} as const

/** Undefined if the operation has no route. */
export const routeOf = ({ plugin, name, operation }: Registered): Route | undefined =>
  operation.route === false ? undefined : operationRoute(plugin, name, operation)

/**
 * Derives the route of an operation from its declaration. For plugins that serve an operation in further forms: declare
 * `route: false`, and add a modified copy of this route in `setup`.
 *
 * @param plugin its name.
 * @param name of the operation, such as `tickets.list`.
 */
export function operationRoute(plugin: string, name: string, operation: Operation): Route {
  const { summary, access, effect, requestId } = operation
  const input = remoteFields(operation.input)
  const localFields = Object.keys(operation.input ?? {}).filter((field) => !Object.hasOwn(input, field))
  const route = operation.route === false ? {} : (operation.route ?? {})
  const isFlat = Object.values(input).every(({ type }) => type !== 'array' && type !== 'value')
  const { method = effect === 'read' && isFlat ? 'GET' : 'POST', examples, tag = title(plugin) } = route
  const path = route.path ?? `/${kebab(name).replace('.', '/')}`
  const inPath = new Set([...path.matchAll(/:(\w+)/g)].map(([, field]) => field!))
  const rest = Object.keys(input).filter((field) => !inPath.has(field))
  const hasBody = method !== 'GET' && method !== 'DELETE'
  const inQuery = hasBody ? (route.query ?? []) : rest
  const inBody = rest.filter((field) => !inQuery.includes(field))
  const schema = schemaOf(input)
  // Without fields in the query, unknown parameters are ignored. Strict operations refuse them, so that a misspelt
  // `?dryrun=true` does not delete keys.
  const ignoresUnknown = inQuery.length === 0 && toleratedFields(operation) === undefined
  // A guard is only offered where nodes of earlier versions refuse it, instead of ignoring it. COMPAT(wire, 1d2f6fa6)
  const guardInBody = acceptsGuard(operation) && inBody.length > 0 && { guard: GUARD_IN_BODY }
  const guardInQuery = acceptsGuard(operation) &&
    inBody.length === 0 &&
    !ignoresUnknown && { guard: GUARD_IN_QUERY }
  return {
    method,
    path,
    tag,
    summary: capitalized(summary),
    examples,
    effect,
    // The operation itself checks the permissions that it declares, however it is called.
    permission: access === 'public' ? 'public' : 'store',
    needs: needsOf(access),
    ...(operation.passes && { isUrgent: true }),
    ...(localFields.length > 0 && { localFields }),
    ...(inPath.size > 0 && { params: partOf(schema, [...inPath]) }),
    query: {
      ...partOf(schema, inQuery, { ...OF_EVERY_CALL, ...guardInQuery }),
      ...(ignoresUnknown && { additionalProperties: true }),
    },
    ...(inBody.length > 0 && {
      body: partOf(schema, inBody, { ...durationsOrNull(input, schema, inBody), ...guardInBody }),
    }),
    ...(requestId === true && { headers: OF_A_REQUEST }),
    responses: { ...route.responses, 200: { ...response(operation), ...route.responses?.[200] } },
    handle: (call) => handle({ plugin, name, operation }, new Set(inQuery), guardInQuery !== false, call),
  }
}

/** The permission for the API document, if it is the same for every input. */
function needsOf(access: Registered['operation']['access']): RoutePermission | undefined {
  if (!Array.isArray(access) || access.length > 1) return undefined
  const [only] = access as readonly Access[]
  if (only === undefined) return 'token'
  return only.key === undefined && only.prefix === undefined ? only.permission : undefined
}

const title = (plugin: string): string => capitalized(plugin).replaceAll('-', ' ')

const response = ({ stream, result = {} }: Registered['operation']): Route['responses'][number] =>
  stream === true
    ? {
        description: 'A record a line, as they come; a last one with `error`, if it ends by one.',
        raw: LINES,
      }
    : { description: 'The result.', schema: result ?? {} }

function partOf(schema: JsonSchema, fields: readonly string[], more: object = {}): JsonSchema {
  const { properties, required } = schema as {
    readonly properties: Readonly<Record<string, JsonSchema>>
    readonly required: readonly string[]
  }
  return {
    ...schema,
    properties: { ...Object.fromEntries(fields.map((field) => [field, properties[field]])), ...more },
    required: required.filter((field) => fields.includes(field)),
  }
}

const mayBeNull = (field: Field): boolean =>
  field.type === 'duration' && !isRequired(field) && !('default' in field)

/** As in the results of reads, `"ttl": null` in a body means that there is none. */
function durationsOrNull(input: Fields, { properties }: JsonSchema, inBody: readonly string[]): object {
  const optional = inBody.filter((field) => mayBeNull(input[field]!))
  const schemas = properties as Readonly<Record<string, JsonSchema>>
  return Object.fromEntries(optional.map((field) => [field, { ...schemas[field], type: ['number', 'null'] }]))
}

/** @param inQuery the fields that are read from the query; other parameters never become input. */
async function handle(
  { plugin, name, operation }: Pick<Registered, 'plugin' | 'name' | 'operation'>,
  inQuery: ReadonlySet<string>,
  hasGuardInQuery: boolean,
  call: RouteCall,
): Promise<unknown> {
  const { params, query, body, headers } = call
  // An aborted write would end as `unknown`. Only an operation that takes long declares a timeout of its own.
  const isLong = operation.stream === true || operation.timeoutMs !== undefined
  const signal = isLong ? call.signal : call.resultSignal
  const fromQuery = Object.entries(query).filter(([field]) => inQuery.has(field))
  const found: Readonly<Record<string, unknown>> = {
    ...Object.fromEntries(fromQuery),
    ...(body as object | undefined),
    ...params,
  }
  const given: Record<string, unknown> = { signal, ...call.memory.options }
  if (operation.requestId === true) given['requestId'] = headers['idempotency-key']
  if (acceptsGuard(operation))
    given['guard'] = hasGuardInQuery ? parseGuard(query['guard'] as string | undefined) : found['guard']
  if (
    query['guard'] !== undefined &&
    operation.effect !== 'read' &&
    !hasGuardInQuery &&
    !inQuery.has('guard')
  )
    throw invalidOption('guard', query['guard'], 'none, because this route cannot check it')
  for (const [field, declared] of Object.entries(operation.input ?? {})) {
    if (found[field] === undefined || (found[field] === null && mayBeNull(declared))) continue
    const hasValues =
      declared.type === 'value' || (declared.type === 'array' && declared.items.type === 'object')
    given[field] = hasValues ? fromJson(found[field]) : found[field]
  }
  const result =
    (given['wait'] === true
      ? callWaitingMethod(call.store, name, { ...given, signal: call.signal, timeoutMs: query['timeout_ms'] })
      : undefined) ?? callPlugin(call.store, name, given, { plugin, isStream: operation.stream === true })
  if (operation.stream !== true) {
    const data = await result
    return answer(data === undefined ? {} : { data: toJson(withoutUndefined(data)) })
  }
  const stream = result as OperationStream
  await stream.opened() // a refusal can still set the status
  // The revision of a view is known with its first record.
  const first = stream.isOfView ? await stream.next() : undefined
  const { revision } = stream
  return answer({
    headers: revision === undefined ? {} : { 'concord-revision': String(revision) },
    raw: { type: LINES, body: lines(stream, first) },
  })
}

/** @param first what was already read from the stream. */
const lines = (stream: OperationStream, first: IteratorResult<unknown> | undefined): AsyncIterable<string> =>
  derivedStream(stream, async function* (records) {
    try {
      if (first?.done === false) yield lineOf(withoutUndefined(first.value))
      for await (const record of records) yield lineOf(withoutUndefined(record))
    } catch (error) {
      yield lineOf({ error: withoutUndefined(endReason(error)) })
    }
  })

const lineOf = (record: unknown): string => `${escapeLine(JSON.stringify(toJson(record)))}\n`

/** Fields of results that contain stored values. */
const VALUES: ReadonlySet<string> = new Set(['value', 'previous'])

function endReason(error: unknown): object {
  // Aborted by the closing node, not by the reader.
  const {
    code = 'INTERNAL',
    message,
    details,
  } = (
    error instanceof AbortError && ConcordError.is(error.cause) ? error.cause : error
  ) as Partial<ConcordError>
  return { code, message, details }
}

/** Removes undefined fields, which mean nothing in a result. In stored values they are kept. */
function withoutUndefined(result: unknown): unknown {
  if (result === undefined) return null
  if (Array.isArray(result)) return result.map(withoutUndefined)
  if (typeof result !== 'object' || result === null) return result
  if (Object.getPrototypeOf(result) !== Object.prototype) return result
  const fields = Object.entries(result).filter(([, value]) => value !== undefined)
  return Object.fromEntries(
    fields.map(([name, value]) => [name, VALUES.has(name) ? value : withoutUndefined(value)]),
  )
}
