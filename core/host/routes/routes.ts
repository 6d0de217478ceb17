/**
 * The HTTP routes of plugins, as data: method, path, schemas, permission, and a handler. The http plugin serves them,
 * validates every call by their schemas and describes them in its OpenAPI document. While it is off they are not served,
 * so a plugin with routes need not check whether it is on.
 */
import { invalidArgument } from '../../base/arguments.ts'
import { ConcordError } from '../../errors.ts'
import type { Access, Permission } from '../../api/hook-events.ts'
import type { Effect, ResultMemory } from '../../api/operations.ts'
import type { Store } from '../../api/store.ts'
import type { JsonSchema } from '../contract.ts'

/** The path below which all routes are, except those at the root. */
export const API_BASE = '/api/v1'
/** The path at which a client requests a connection in the protocol of the node's own socket. */
export const CONNECT_PATH = `${API_BASE}/connect`
/** The name of that protocol in the header `Upgrade`. */
export const CONNECT_PROTOCOL = 'concord-endpoint'

/**
 * Who may call a route. `public`: every client. `store`: the store authorizes each of its calls, key by key;
 * for routes that do nothing else. `token`: callers with a known token. Any other: callers with this
 * permission on the cluster.
 */
export type RoutePermission = 'public' | 'store' | 'token' | Permission

/** The permissions that a caller needs in addition to those that the store checks; undefined: none are checked. */
export function accessFor(permission: RoutePermission): readonly Access[] | undefined {
  if (permission === 'public' || permission === 'store') return undefined
  return permission === 'token' ? [] : [{ permission }]
}

/** A call that shows what a route does. */
export interface RouteExample {
  /** A few words. */
  readonly summary: string
  /** Parameters of the path by name, unencoded: they are percent-encoded for the call. */
  readonly params?: Readonly<Record<string, string>> | undefined
  /** Parameters of the query. */
  readonly query?: Readonly<Record<string, string | number | boolean>> | undefined
  /** Request headers, besides `Content-Type`. */
  readonly headers?: Readonly<Record<string, string>> | undefined
  /** Sent as JSON. */
  readonly body?: unknown
  /** The expected status. Default 200. */
  readonly status?: number | undefined
}

/** The response of a route for one status. */
export interface RouteResponse {
  /** When, and what it means. */
  readonly description: string
  /** Schema of `data` in the envelope; with `raw`, of the whole body. */
  readonly schema?: JsonSchema | undefined
  /** The media type of a body that is not the envelope. */
  readonly raw?: string | undefined
  /**
   * Media types of the endless stream that the route sends when `Accept` names one of them. A client that accepts
   * `text/event-stream` gets errors as events, because a browser's `EventSource` gives up at any status but 200.
   */
  readonly streams?: readonly string[] | undefined
  /** The response headers that the route sets, by name. */
  readonly headers?: Readonly<Record<string, { readonly description: string }>> | undefined
}

/** A request header that a route evaluates. */
export interface RouteHeader {
  /** What it does. */
  readonly description: string
  /** Schema of its value. */
  readonly schema: JsonSchema
}

/** The route of a plugin for one method and path. */
export interface Route {
  /** `GET` routes serve `HEAD`, too. */
  readonly method: 'GET' | 'PUT' | 'POST' | 'PATCH' | 'DELETE'
  /** Below `/api/v1`, parameters with a colon: `/backups/:id`. */
  readonly path: string
  /** The path is at the root, not below `/api/v1`. */
  readonly atRoot?: boolean | undefined
  /** A few words. */
  readonly summary: string
  /** Further explanations, in sentences. */
  readonly description?: string | undefined
  /** Its heading in the API document. */
  readonly tag: string
  /** Who may call it. */
  readonly permission: RoutePermission
  /** The permission that the store checks for every call of a `store` route. Only for the API document. */
  readonly needs?: RoutePermission | undefined
  /** Schemas of type object, JSON Schema 2020-12. Other fields are refused; absent: there are no parameters. */
  readonly params?: JsonSchema | undefined
  /** Text is converted to numbers and booleans as the schema requires. */
  readonly query?: JsonSchema | undefined
  /**
   * Request headers that the route evaluates, by lower-case name; others are not validated. Unless the method is `GET`, a
   * request with `if-match` or `if-none-match` gets status 400 if that header is not listed here.
   */
  readonly headers?: Readonly<Record<string, RouteHeader>> | undefined
  /** Schema of a JSON body; absent: the body is ignored. A body without `required` fields may be omitted. */
  readonly body?: JsonSchema | undefined
  /** Other media types that the body may have; it is then passed unparsed, as `bytes`. */
  readonly bodyTypes?: readonly string[] | undefined
  /**
   * The body, of any media type, is passed as `stream`. The server's limits on its size and duration do not apply: the
   * handler has to set its own. Not together with `body` and `bodyTypes`.
   */
  readonly hasStream?: true | undefined
  /** Its calls are accepted beyond the server's limit on requests, as for an operation with `passes`. Default: they are not. */
  readonly isUrgent?: true | undefined
  /**
   * Whether the route only reads, where its method does not tell, as for `POST /query`. Default: only `GET` routes do.
   *
   * @internal
   */
  readonly effect?: Effect | undefined
  /**
   * The fields of its operation with `isLocal`. They are refused also in a query or a body that the route would ignore.
   *
   * @internal
   */
  readonly localFields?: readonly string[] | undefined
  /**
   * It is served instead of the derived route of an operation with `isFallback`, and is left out whenever that one is.
   *
   * @internal
   */
  readonly replacesFallback?: true | undefined
  /**
   * The plugin's operation that `handle` carries out without a call of the store, such as `tickets.list`: the events of
   * calls, and so metrics and the audit log, report each call of the route under this name. The `target` of the operation is
   * taken from the path. Default: only the store calls of `handle` have events.
   */
  readonly operation?: string | undefined
  /** The responses of the route itself; those of every route (401, 403, 503 …) are added. */
  readonly responses: Readonly<Record<number, RouteResponse>>
  /** Each is executed by the tests of the plugin that offers the route. */
  readonly examples?: readonly RouteExample[] | undefined
  /**
   * Handles a call. The result becomes `data` in the envelope; an `answer(…)` sets status, headers and body itself;
   * undefined gives an envelope without data. The code of an error determines the status.
   */
  readonly handle: (call: RouteCall) => unknown
}

/** A call that has passed the validation. */
export interface RouteCall {
  /** From the path, decoded. */
  readonly params: Readonly<Record<string, string>>
  /** From the query, as its schema says. */
  readonly query: Readonly<Record<string, string | number | boolean | undefined>>
  /** By lower-case name. */
  readonly headers: Readonly<Record<string, string | string[] | undefined>>
  /** Parsed JSON; undefined when there is none. Values of the store in it are still in their JSON forms. */
  readonly body: unknown
  /** A body of one of the route's `bodyTypes`. */
  readonly bytes: Uint8Array | undefined
  /**
   * The body, for a route with `hasStream`: the client can send only as fast as it is read here. Read it to its end, or
   * throw; the connection is closed if a part of it is left. Throws when the client has disconnected, or has sent nothing
   * for 30 s.
   */
  readonly stream?: AsyncIterable<Uint8Array> | undefined
  /** Media type of the body, without its parameters; `''` without a body. */
  readonly contentType: string
  /** The caller's token: for calls of the store and of services, never for a log. */
  readonly token: string | undefined
  /** The caller, if the route itself requires a permission. */
  readonly actor: string | undefined
  /** The store with the rights of the caller, and with the deadline and the consistency that were requested. */
  readonly store: Store
  /**
   * Counts what the response holds against the node's read budget, until it is sent. Add `memory.options` to reads whose values
   * only go to `toJson`.
   */
  readonly memory: ResultMemory
  /** Aborts when the client disconnects, or the node closes. */
  readonly signal: AbortSignal
  /**
   * For endless responses: like `signal`, but also aborts when the HTTP server stops accepting connections, because a closing
   * server waits for all responses.
   */
  readonly streamSignal: AbortSignal
  /** For work that ends by itself, such as a write: like `signal`, but a closing node first gives it up to 2 s to finish. */
  readonly resultSignal: AbortSignal
  /** The first media type in `Accept` that is one of these; undefined: none is named there. */
  accepts(types: readonly string[]): string | undefined
}

const ANSWER = Symbol('answer')

/** A response that sets more than data. */
export interface RouteAnswer {
  /** Distinguishes it from data. */
  readonly [ANSWER]: true
  /** The HTTP status. */
  readonly status: number
  /** By lower-case name. */
  readonly headers: Readonly<Record<string, string>>
  /** `data` of the envelope. */
  readonly data?: unknown
  /**
   * `data` as JSON text, which keeps its order of fields. Several parts are joined, or sent one after another if they are
   * large.
   */
  readonly json?: string | Iterable<string> | undefined
  /** Fields of the envelope besides `data`. */
  readonly beside?: Readonly<Record<string, unknown>> | undefined
  /**
   * The whole body instead of an envelope; `type` is its media type. An iterable is streamed. `reader` identifies the client
   * for the limit on its streams, if that is not its token or its address.
   */
  readonly raw?:
    | {
        readonly type: string
        readonly body: string | Uint8Array | AsyncIterable<string | Uint8Array>
        readonly reader?: string | undefined
      }
    | undefined
}

/** The argument of `answer`. */
export interface AnswerParts extends Partial<Omit<RouteAnswer, typeof ANSWER>> {}

/** Status 200 and no headers by default. */
export function answer(parts: AnswerParts): RouteAnswer {
  return { status: 200, headers: {}, ...parts, [ANSWER]: true }
}

/** Whether a handler has returned an `answer(…)` and not data. */
export function isAnswer(value: unknown): value is RouteAnswer {
  return typeof value === 'object' && value !== null && ANSWER in value
}

/** A route, and the plugin that offers it. */
export interface OfferedRoute {
  /** The plugin that offers it. */
  readonly plugin: string
  /** As it was added. */
  readonly route: Route
}

// The compiler checks that both lists are complete.
const METHODS: readonly unknown[] = Object.keys({
  GET: true,
  PUT: true,
  POST: true,
  PATCH: true,
  DELETE: true,
} satisfies Record<Route['method'], true>)
export const PERMISSIONS: readonly unknown[] = Object.keys({
  public: true,
  store: true,
  token: true,
  read: true,
  write: true,
  delete: true,
  admin: true,
} satisfies Record<RoutePermission, true>)
const PATH = /^(\/(:[a-z]\w*|[a-z0-9][a-z0-9._-]*))+$/

const placeOf = ({ method, path, atRoot }: Route): string =>
  `${method} ${atRoot === true ? '' : API_BASE}${path.replaceAll(/:\w+/g, ':')}`

/** All routes of a node. */
export class Routes {
  readonly #offered: OfferedRoute[] = []
  readonly #taken = new Map<string, string>()
  readonly #replacements = new Map<string, Route>()

  get all(): readonly OfferedRoute[] {
    return this.#offered
  }

  /** Adds the route or its replacement, unless one with this method and path exists. */
  addFallback(plugin: string, route: Route): void {
    const place = placeOf(route)
    if (!this.#taken.has(place)) this.add(plugin, this.#replacements.get(place) ?? route)
  }

  /** @throws `PLUGIN_INVALID` - a route without a permission, or one that another plugin has. */
  add(plugin: string, route: Route): void {
    const { method, path, permission, summary, tag, responses } = route
    const at = `${method} ${path}`
    const invalid = (field: string, found: unknown, expected: string): ConcordError =>
      invalidArgument(field, found, expected, {
        code: 'PLUGIN_INVALID',
        prefix: `plugin "${plugin}": route ${at}`,
        details: { plugin, route: at, field, expected },
      })
    if (!METHODS.includes(method)) throw invalid('method', method, METHODS.join(', '))
    if (typeof path !== 'string' || !PATH.test(path)) {
      throw invalid('path', path, 'lower-case words and parameters, such as "/backups/:id"')
    }
    if (!PERMISSIONS.includes(permission)) throw invalid('permission', permission, PERMISSIONS.join(', '))
    if (typeof route.handle !== 'function') throw invalid('handle', route.handle, 'a function')
    if (typeof summary !== 'string') throw invalid('summary', summary, 'a few words')
    if (typeof tag !== 'string') throw invalid('tag', tag, 'a heading')
    if (typeof responses !== 'object' || responses === null) {
      throw invalid('responses', responses, 'its responses, by status')
    }
    const place = placeOf(route)
    const { replacesFallback, ...replacement } = route
    if (replacesFallback === true) return void this.#replacements.set(place, replacement)
    const owner = this.#taken.get(place)
    if (owner !== undefined) {
      const text = `plugin "${plugin}": the route ${at} exists already, in plugin "${owner}"`
      throw new ConcordError('PLUGIN_INVALID', text, { details: { plugin, route: at, owner } })
    }
    this.#taken.set(place, plugin)
    this.#offered.push({ plugin, route })
  }
}
