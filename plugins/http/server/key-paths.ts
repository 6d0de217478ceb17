/**
 * Keys with plain slashes in a path. Before routing, `/kv/flags/checkout` becomes `/kv/flags%2Fcheckout`: so validation,
 * permissions, metrics and traces see one route, and one key.
 *
 * Routes such as `/kv/:key/ttl` have an "ending" after the key. `GET /kv/a/ttl` always means that route. But
 * `GET /kv/config/cache/ttl` is refused, because it may as well mean the value of the key `config/cache/ttl`.
 */
import { abridge, API_BASE, type OfferedRoute } from '../../../engine/plugin.ts'
import { HttpError } from '../problem.ts'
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
const isUnsafe = (segment: string): boolean =>
  segment === '' || segment === '.' || segment === '..' || segment.includes('/')

/** A path below `/kv`, as its client has written it. */
interface KeyPath {
  readonly key: readonly string[]
  readonly ending: readonly string[]
  readonly query: string
  /** Whether the request's method has a route for the ending, and also one for the whole path as a key. */
  readonly isAmbiguous: boolean
}

export class KeyPaths {
  readonly #routes: readonly { readonly method: string; readonly template: Template }[]
  /** The longest first. */
  readonly #endings: readonly Template[]

  constructor(offered: readonly OfferedRoute[]) {
    this.#routes = offered
      .filter(({ route }) => urlOf(route).startsWith(BELOW))
      .map(({ route }) => ({ method: route.method, template: urlOf(route).slice(BELOW.length).split('/') }))
    this.#endings = this.#routes
      .filter(
        ({ template: [first, second] }) => first === ':key' && second !== undefined && second[0] !== ':',
      )
      .map(({ template }) => template.slice(1))
      .toSorted((a, b) => b.length - a.length)
  }

  /** Returns the URL to route for the one in a request line. An ambiguous URL stays as it is, so it finds no route. */
  routedUrl(method: string, url: string): string {
    const path = this.#parse(method, url)
    if (path === undefined || path.isAmbiguous) return url
    return BELOW + [path.key.join('%2F'), ...path.ending].join('/') + path.query
  }

  /** Returns the error for an ambiguous URL, and undefined for any other. */
  ambiguityOf(method: string, url: string): HttpError | undefined {
    const path = this.#parse(method, url)
    if (path?.isAmbiguous !== true) return undefined
    const [key, ending] = [abridge(path.key.join('%2F')), path.ending.map((segment) => abridge(segment))]
    const text = `the path is ambiguous. For the key that ends in /${ending.join('/')}, write ${BELOW}${[key, ...ending].join('%2F')}. For the route, write ${BELOW}${[key, ...ending].join('/')}`
    return new HttpError('INVALID_REQUEST', text)
  }

  /** Undefined unless the URL has a key with plain slashes. */
  #parse(method: string, url: string): KeyPath | undefined {
    if (!url.startsWith(BELOW) || !url.includes('/', BELOW.length)) return undefined
    const [path = ''] = url.split(/[?#]/, 1)
    const written = path.slice(BELOW.length).split('/')
    const segments = decoded(written)
    // Whatever the method: `DELETE /kv/a/ttl` is a mistake, and must not delete the key `a/ttl`.
    if (segments === undefined || this.#routes.some(({ template }) => fits(template, segments)))
      return undefined
    const isEnding = (ending: Template): boolean =>
      ending.length < segments.length && fits(ending, segments.slice(-ending.length))
    const endingLength = this.#endings.find(isEnding)?.length ?? 0
    const keyLength = segments.length - endingLength
    if (segments.slice(0, keyLength).some(isUnsafe)) return undefined
    return {
      key: written.slice(0, keyLength),
      ending: written.slice(keyLength),
      query: url.slice(path.length),
      isAmbiguous:
        endingLength > 0 && this.#serves(method, []) && this.#serves(method, segments.slice(keyLength)),
    }
  }

  /** Whether the method has a route for a key that is followed by these segments. */
  #serves(method: string, ending: readonly string[]): boolean {
    const routed = method === 'HEAD' ? 'GET' : method
    return this.#routes.some((route) => route.method === routed && fits(route.template, [':key', ...ending]))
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
