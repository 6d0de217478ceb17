/**
 * Builds a helpful error for an HTTP request that matches no route. There are three cases:
 *
 * - The path exists for other methods. The error is 405, with the allowed methods.
 * - The path belongs to a built-in plugin that is off. The error is 404, and says how to turn the plugin on.
 * - Otherwise the error is a plain 404. If the path is nearly right, the message suggests the correct one.
 *
 * Keys in paths cause mistakes of their own. A key may usually be written with plain slashes, as in
 * `/kv/flags/checkout`, because key-paths.ts encodes them before routing. But `/kv/app/ttl` means the TTL of the key
 * `app`, so the key `app/ttl` must be written `app%2Fttl`. If a path looks like such a mistake, the message shows the
 * correct form.
 */
import { API_BASE, ConcordError, type OfferedRoute, type Route, abridge } from '../../../engine/plugin.ts'
import { HttpError } from '../problem.ts'

/**
 * @param offered all routes of the node, each with the name of the plugin that offers it.
 * @returns a function that creates the error for a request's method and URL. The URL is a path with an optional query.
 */
export function notFoundIn(
  offered: readonly OfferedRoute[],
): (method: string, url: string) => HttpError | ConcordError {
  const patterns = patternsOf(offered)
  return (method, url) => {
    const [path] = url.split('?', 1)
    const hint = hasSlashInKey(path!) ? SLASH : mayHaveLostDots(path!) ? DOTS : ''
    const allowed = patterns.filter(({ pattern }) => pattern.test(path!)).flatMap(({ methods }) => methods)
    if (allowed.length === 0) {
      const plugin = ownerOf(path!)
      if (plugin !== undefined && !offered.some((offer) => offer.plugin === plugin))
        return pluginNotEnabled(path!, plugin)
      return new HttpError('NOT_FOUND', `API endpoint not found${hint || pathHint(path!, patterns)}`)
    }
    const allow = [...new Set(allowed)].sort().join(', ')
    const message = `${method}: this path accepts only ${allow}${hint}`
    return new HttpError('METHOD_NOT_ALLOWED', message, { headers: { allow } })
  }
}

/**
 * Maps the first segment of a path below `/api/v1` to the built-in plugin that serves it. The table is needed because a
 * plugin that is off has registered no routes.
 */
export const OWNERS: Readonly<Record<string, string>> = {
  audit: 'audit-log',
  backups: 'backup',
  caches: 'cache',
  'can-i': 'auth',
  'compact-history': 'event-stream',
  count: 'query',
  'delete-where': 'query',
  explain: 'query',
  history: 'event-stream',
  indexes: 'query',
  limits: 'coordination',
  locks: 'coordination',
  publish: 'event-stream',
  query: 'query',
  'query-page': 'query',
  revert: 'event-stream',
  roles: 'auth',
  schedules: 'coordination',
  subscribe: 'event-stream',
  tokens: 'auth',
  watch: 'event-stream',
}

function ownerOf(path: string): string | undefined {
  if (/^\/console\/?$/.test(path)) return 'console'
  const [, step = ''] = /^\/api\/v1\/([^/]+)/.exec(path) ?? []
  return Object.hasOwn(OWNERS, step) ? OWNERS[step] : undefined
}

const pluginNotEnabled = (path: string, plugin: string): ConcordError =>
  new ConcordError(
    'PLUGIN_NOT_ENABLED',
    `${abridge(path)} belongs to the plugin "${plugin}", which is not on at this node. Turn it on: plugins: { ${JSON.stringify(plugin)}: true }`,
    { details: { plugin } },
  )

/**
 * Returns a hint for a path that is nearly right, or an empty string if there is no hint.
 *
 * - If the prefix `/api/v1` is missing, incomplete or has a doubled slash, or if the path begins in upper case, the
 *   hint is the corrected path. For example, `/KV/a` gives "did you mean /api/v1/kv/a?".
 * - If nothing follows the prefix, the hint points to the OpenAPI document.
 */
function pathHint(path: string, patterns: readonly RoutePattern[]): string {
  const [, first = '', rest = ''] = /^\/*(?:api\/+)?(?:v1\/+)?([^/]*)(.*)$/i.exec(path) ?? []
  const meant = `${API_BASE}/${first.toLowerCase()}${rest}`
  if (/^\/*(?:api\/*)?(?:v1\/*)?$/i.test(path))
    return `; the API is below ${API_BASE}, and described by ${API_BASE}/openapi.json`
  return patterns.some(({ pattern }) => pattern.test(meant)) ? `; did you mean ${abridge(meant)}?` : ''
}

interface RoutePattern {
  readonly pattern: RegExp
  readonly methods: readonly string[]
}

/** Returns a route's full path. It begins with `API_BASE`, which is `/api/v1`, unless the route has `atRoot`. */
export const urlOf = ({ path, atRoot }: Route): string => (atRoot === true ? path : API_BASE + path)

/** Turns each route's path into a regular expression, in which a parameter such as `:key` matches one segment. */
function patternsOf(offered: readonly OfferedRoute[]): RoutePattern[] {
  return offered.map(({ route }) => {
    const steps = urlOf(route).replaceAll('.', '\\.').replaceAll(/:\w+/g, '[^/]*')
    return {
      pattern: new RegExp(`^${steps}$`),
      methods: route.method === 'GET' ? ['GET', 'HEAD'] : [route.method],
    }
  })
}

const SLASH = `; if the key ends like a route, or has a segment that is empty, . or .., write every / in it as %2F (${API_BASE}/kv/app%2Fttl), or pass it in the query (${API_BASE}/kv?key=app/ttl)`

/**
 * The hint for the keys `.` and `..`. URL libraries remove such segments from a path, even if they are percent-encoded.
 */
export const DOTS = `; the keys . and .. cannot be written in a path, only in the query: ${API_BASE}/kv?key=..`

/**
 * Whether the path may be what is left after the client's URL library has removed the key `.` or `..`. For example,
 * `/api/v1/kv/../touch` arrives as `/api/v1/touch`, and `/api/v1/kv/./touch` as `/api/v1/kv/touch`.
 */
const mayHaveLostDots = (path: string): boolean =>
  [`${API_BASE}/`, `${API_BASE}/touch`, `${API_BASE}/ttl`, `${API_BASE}/kv/touch`].includes(path)

/**
 * Whether the path has a further slash after `/kv/`, which the client may have meant as part of a key. key-paths.ts has
 * already encoded the slashes that it took as part of a key, so a remaining slash was taken as a separator. For
 * example, `/kv/a/ttl` is routed to the TTL of the key `a`, but the client may want the key `a/ttl`.
 */
const hasSlashInKey = (path: string): boolean => {
  const below = `${API_BASE}/kv/`
  return path.startsWith(below) && path.includes('/', below.length)
}
