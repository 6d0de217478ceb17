/**
 * Keys with plain slashes in a path. Before routing, `/kv/flags/checkout` becomes `/kv/flags%2Fcheckout`: so validation,
 * permissions, metrics and traces see one route, and one key.
 */
import { API_BASE, type OfferedRoute } from '../../../core/plugin.ts'
import { urlOf } from './not-found.ts'

const BELOW = `${API_BASE}/kv/`

/** The steps of a route's path below `/kv`; a parameter begins with a colon. */
type Template = readonly string[]

const fits = (template: Template, steps: readonly string[]): boolean =>
  template.length === steps.length && template.every((step, at) => step[0] === ':' || step === steps[at])

/**
 * Empty steps and dots are merged or removed by proxies and URL libraries, or come from an empty variable. A client that has
 * encoded one slash meant the plain ones as the start of a route.
 */
const isAmbiguous = (step: string): boolean =>
  step === '' || step === '.' || step === '..' || step.includes('/')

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
    const steps = decoded(written)
    // Whatever the method: `DELETE /kv/a/ttl` is a mistake, and must not delete the key `a/ttl`.
    if (steps === undefined || templates.some((template) => fits(template, steps))) return url
    const ending = endings.find((one) => one.length < steps.length && fits(one, steps.slice(-one.length)))
    const keySteps = steps.length - (ending?.length ?? 0)
    if (steps.slice(0, keySteps).some(isAmbiguous)) return url
    const key = written.slice(0, keySteps).join('%2F')
    return BELOW + [key, ...written.slice(keySteps)].join('/') + url.slice(path.length)
  }
}

/** Undefined for an invalid escape, which the router refuses. */
function decoded(steps: readonly string[]): string[] | undefined {
  try {
    return steps.map(decodeURIComponent)
  } catch {
    return undefined
  }
}
