/**
 * The rows for the HTTP routes. They come from the schemas of the node's routes, and so do the values that they send.
 *
 * - Misplaced: a field of the body in the query, a field of the query in the body, or a condition that the route lacks.
 * - Repeated: a field twice in the query, or in two places with different values.
 * - Wrong type: each field in turn, in the query and in the body.
 *
 * A handler gets a store that only records. A misplaced field counts as obeyed if the handler gets the same input, or
 * makes the same call of the store, as with the field in its place.
 */
import assert from 'node:assert/strict'
import { Agent, type IncomingMessage, request } from 'node:http'
import { text } from 'node:stream/consumers'
import type { TestContext } from 'node:test'
import { API_BASE } from '../../../engine/plugin-host/routes/routes.ts'
import type { JsonSchema, Route, RouteCall } from '../../../engine/plugin.ts'
import { recordingStore, type Row, type Subject, textOf, WRONG } from './table.ts'

type Place = 'query' | 'body'
type Fields = Readonly<Record<string, unknown>>

interface Sent {
  readonly query: readonly (readonly [name: string, value: unknown])[]
  readonly body: Fields
}

interface Seen {
  readonly status: number
  /** The response, if it is an error. */
  readonly error: string
  /** What the handler got, and the calls that it made of the store. Undefined if the request did not reach it. */
  readonly input?: string | undefined
  readonly calls?: string | undefined
}

const propertiesOf = (schema: JsonSchema | undefined): Readonly<Record<string, JsonSchema>> =>
  (schema?.['properties'] ?? {}) as Record<string, JsonSchema>

/** Returns one of two different values that the schema allows. */
function valueOf(name: string, schema: JsonSchema, which: 0 | 1): unknown {
  if ('const' in schema) return schema['const']
  const [form] = (schema['oneOf'] ?? schema['anyOf'] ?? []) as readonly JsonSchema[]
  if (form !== undefined) return valueOf(name, form, which)
  if (Array.isArray(schema['enum'])) return schema['enum'].at(-1 - which) ?? 'other'
  switch ([schema['type']].flat()[0]) {
    case 'boolean':
      return (schema['default'] === true) === (which === 1)
    case 'integer':
    case 'number':
      return Math.max(Number(schema['minimum'] ?? 0), 60) + which
    case 'array': {
      const length = Math.max(Number(schema['minItems'] ?? 0), 1)
      return Array.from({ length }, () => valueOf('', (schema['items'] ?? {}) as JsonSchema, which))
    }
    case 'object':
      return { ...requiredIn(schema, which), ...(!('properties' in schema) && { which }) }
    default:
      return name === 'guard' ? `${which + 1}:lock` : ['first', 'second'][which]
  }
}

const requiredIn = (schema: JsonSchema | undefined, which: 0 | 1 = 0): Fields =>
  Object.fromEntries(
    ((schema?.['required'] ?? []) as string[]).map((name) => [
      name,
      valueOf(name, propertiesOf(schema)[name] ?? {}, which),
    ]),
  )

const inQuery = (value: unknown): string => (typeof value === 'string' ? value : JSON.stringify(value))

/** Returns a function that sends a request to the route, and tells what became of it. */
function observe(
  t: TestContext,
  route: Route,
  { db, token }: Subject,
  agent: Agent,
): (sent: Sent) => Promise<Seen> {
  const reached: { readonly call: RouteCall; readonly calls: unknown[] }[] = []
  const { handle } = route
  // Many routes are constants of their module, so the nodes of later tests get the same object.
  t.after(() => Object.assign(route, { handle }))
  Object.assign(route, {
    handle(call: RouteCall) {
      const calls: unknown[] = []
      reached.push({ call, calls })
      return handle(Object.defineProperty(call, 'store', { value: recordingStore(calls) }))
    },
  })
  const path = (route.atRoot === true ? '' : API_BASE) + route.path.replaceAll(/:\w+/g, 'first')
  return async ({ query, body }) => {
    const search = new URLSearchParams(query.map(([name, value]): [string, string] => [name, inQuery(value)]))
    const json = Object.keys(body).length > 0 ? JSON.stringify(body) : ''
    const headers = {
      authorization: `Bearer ${token}`,
      ...(json !== '' && { 'content-type': 'application/json', 'content-length': json.length }),
    }
    // `fetch` would not send the body of a GET.
    const response = await new Promise<IncomingMessage>((resolve, reject) => {
      const url = `${db.plugin('http').url}${path}?${search.toString()}`
      request(url, { method: route.method, headers, agent }, resolve).on('error', reject).end(json)
    })
    const answer = await text(response)
    const { call, calls = [] } = reached.pop() ?? {}
    return {
      status: response.statusCode!,
      error: response.statusCode! >= 400 ? answer : '',
      input: call && textOf([call.params, call.query, call.body ?? {}]),
      calls: calls.length > 0 ? textOf(calls) : undefined,
    }
  }
}

function* rowsOf(route: Route, send: (sent: Sent) => Promise<Seen>): Generator<Row> {
  const title = `${route.method} ${route.path}`
  const required = { query: Object.entries(requiredIn(route.query)), body: requiredIn(route.body) }
  /** Sends the required fields, but the field `name` only in the given places. */
  const sendWith = (name: string, ...placed: (readonly [Place, unknown])[]): Promise<Seen> => {
    const at = (place: Place) =>
      placed.filter(([one]) => one === place).map(([, one]) => [name, one] as const)
    const others = (fields: Sent['query']): Sent['query'] => fields.filter(([one]) => one !== name)
    return send({
      query: [...others(required.query), ...at('query')],
      body: Object.fromEntries([...others(Object.entries(required.body)), ...at('body')]),
    })
  }
  const faultOf = (name: string, { status, error, input, calls }: Seen): string | undefined =>
    status === 400 && error.includes(name) ? undefined : `${status} ${calls ?? input ?? ''} ${error}`
  const refused = (name: string, mistake: string, ...placed: (readonly [Place, unknown])[]): Row => ({
    title: `${title}: ${name} ${mistake}`,
    fault: async () => faultOf(name, await sendWith(name, ...placed)),
  })
  const misplaced = (name: string, value: unknown, place: Place, other: Place): Row => ({
    title: `${title}: ${name} in the ${other}`,
    async fault() {
      const wellPlaced = await sendWith(name, [place, value])
      assert.ok(wellPlaced.input, `valueOf has no valid value for it: ${wellPlaced.error}`)
      const seen = await sendWith(name, [other, value])
      if (seen.input === wellPlaced.input) return undefined
      // The same call of the store proves nothing if the handler also makes it without the field.
      const isSameCall = seen.calls !== undefined && seen.calls === wellPlaced.calls
      return isSameCall && (await sendWith(name)).calls !== seen.calls ? undefined : faultOf(name, seen)
    },
  })

  for (const [place, other] of [
    ['query', 'body'],
    ['body', 'query'],
  ] as const) {
    // The body of an upload is the file.
    const hasOther = route.hasStream !== true
    for (const [name, schema] of Object.entries(propertiesOf(route[place]))) {
      const [first, second] = [valueOf(name, schema, 0), valueOf(name, schema, 1)]
      if (hasOther) yield misplaced(name, first, place, other)
      if (hasOther)
        yield refused(name, 'in both places, with different values', [place, first], [other, second])
      yield {
        title: `${title}: ${name} twice in the query`,
        async fault() {
          const seen = await sendWith(name, ['query', first], ['query', second])
          const addsUp = seen.input?.includes(textOf({ [name]: [first, second].flat() }).slice(1, -1))
          return addsUp === true ? undefined : faultOf(name, seen)
        },
      }
      if (!('type' in schema)) continue
      if (place === 'body' || hasOther) yield refused(name, 'of the wrong type, in the body', ['body', WRONG])
      // In a query, anything is a string.
      if (![schema['type']].flat().includes('string'))
        yield refused(name, 'of the wrong type, in the query', ['query', WRONG])
    }
  }

  for (const name of Object.keys(propertiesOf(route.params))) {
    yield refused(name, 'in the path, and another in the query', ['query', 'second'])
    if (route.hasStream !== true)
      yield refused(name, 'in the path, and another in the body', ['body', 'second'])
  }

  // Whoever sends a condition relies on it, so a write must not go ahead without it.
  if (route.method === 'GET' || route.effect === 'read' || route.hasStream === true) return
  const declared = { ...propertiesOf(route.query), ...propertiesOf(route.body) }
  const conditions = { guard: { key: 'lock', createRevision: 1 }, ifRevision: 1 }
  for (const [name, value] of Object.entries(conditions))
    if (!(name in declared))
      yield refused(name, 'in the body, which the route does not declare', ['body', value])
}

export function* routeRows(t: TestContext, subject: Subject): Generator<Row> {
  const agent = new Agent({ keepAlive: true })
  t.after(() => agent.destroy())
  for (const { route } of subject.ctx.routes.all) yield* rowsOf(route, observe(t, route, subject, agent))
}
