/**
 * Responds to requests without a route: 405 with the allowed methods, or 404. For a key whose slashes must be encoded (see
 * key-paths.ts), the message shows the correct form.
 */
import { API_BASE, ConcordError, type OfferedRoute, type Route, abridge } from '../../../engine/plugin.ts'
import { HttpError } from '../problem.ts'

/** @returns a function that creates the error for a method and a URL, as in the request line, that match no route. */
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
      if (plugin !== undefined && !offered.some((one) => one.plugin === plugin))
        return pluginNotEnabled(path!, plugin)
      return new HttpError('NOT_FOUND', `API endpoint not found${hint || pathHint(path!, patterns)}`)
    }
    const allow = [...new Set(allowed)].sort().join(', ')
    const message = `${method}: this path accepts only ${allow}${hint}`
    return new HttpError('METHOD_NOT_ALLOWED', message, { headers: { allow } })
  }
}

/** The built-in plugins that have routes, by the first step of their paths below `/api/v1`. */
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

/** Suggests the route for a path that lacks its prefix, has a doubled slash, or is in upper case. */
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

/** The path of a route on the server. */
export const urlOf = ({ path, atRoot }: Route): string => (atRoot === true ? path : API_BASE + path)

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

/** URL libraries remove the steps `.` and `..` from a path, also when they are percent-encoded. */
export const DOTS = `; the keys . and .. cannot be written in a path, only in the query: ${API_BASE}/kv?key=..`

/** What is left of `/kv/..`, and of `/kv/../touch` and `/kv/./touch`. */
const mayHaveLostDots = (path: string): boolean =>
  [`${API_BASE}/`, `${API_BASE}/touch`, `${API_BASE}/ttl`, `${API_BASE}/kv/touch`].includes(path)

/** A slash that is left was not taken as part of a key. For `/kv/a/ttl`, too, the client may have meant `a%2Fttl`. */
const hasSlashInKey = (path: string): boolean => {
  const below = `${API_BASE}/kv/`
  return path.startsWith(below) && path.includes('/', below.length)
}
