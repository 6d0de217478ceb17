/**
 * Keys with plain slashes in a path. Before routing, `/kv/flags/checkout` becomes `/kv/flags%2Fcheckout`: so validation,
 * permissions, metrics and traces see one route, and one key.
 */
import { API_BASE, type OfferedRoute } from '../../../engine/plugin.ts'
import { urlOf } from './not-found.ts'

const BELOW = `${API_BASE}/kv/`

/** The segments of a route's path below `/kv`; a parameter begins with a colon. */
type Template = readonly string[]

const fits = (template: Template, segments: readonly string[]): boolean =>
  template.length === segments.length &&
  template.every((segment, at) => segment[0] === ':' || segment === segments[at])

/**
 * Empty segments and dots are merged or removed by proxies and URL libraries, or come from an empty variable. A client that has
 * encoded one slash meant the plain ones as the start of a route.
 */
const isAmbiguous = (segment: string): boolean =>
  segment === '' || segment === '.' || segment === '..' || segment.includes('/')

/** @returns a function from the URL in a request line to the URL that is routed. */
export function keySlashEncoder(offered: readonly OfferedRoute[]): (url: string) => string {
  const templates: readonly Template[] = offered
    .map(({ route }) => urlOf(route))
    .filter((url) => url.startsWith(BELOW))
    .map((url) => url.slice(BELOW.length).split('/'))
  /** What follows the key in routes such as `/kv/:key/ttl`, the longest first. */
  const endings = templates
    .filter(([first, second]) => first === ':key' && second !== undefined && second[0] !== ':')
    .map((template) => template.slice(1))
    .toSorted((a, b) => b.length - a.length)
  return (url) => {
    if (!url.startsWith(BELOW) || !url.includes('/', BELOW.length)) return url
    const [path = ''] = url.split(/[?#]/, 1)
    const written = path.slice(BELOW.length).split('/')
    const segments = decoded(written)
    // Whatever the method: `DELETE /kv/a/ttl` is a mistake, and must not delete the key `a/ttl`.
    if (segments === undefined || templates.some((template) => fits(template, segments))) return url
    const ending = endings.find(
      (candidate) => candidate.length < segments.length && fits(candidate, segments.slice(-candidate.length)),
    )
    const keySegments = segments.length - (ending?.length ?? 0)
    if (segments.slice(0, keySegments).some(isAmbiguous)) return url
    const key = written.slice(0, keySegments).join('%2F')
    return BELOW + [key, ...written.slice(keySegments)].join('/') + url.slice(path.length)
  }
}

/** Undefined for an invalid escape, which the router refuses. */
function decoded(segments: readonly string[]): string[] | undefined {
  try {
    return segments.map(decodeURIComponent)
  } catch {
    return undefined
  }
}
