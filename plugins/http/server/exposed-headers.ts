/**
 * The response headers that a page of another origin may read: those that the routes declare, and those that any response
 * may have.
 */
import type { OfferedRoute } from '../../../core/plugin.ts'

const OF_ERRORS = ['allow', 'location', 'retry-after', 'www-authenticate']
/** Of `@fastify/rate-limit`. */
const OF_RATE_LIMIT = ['x-ratelimit-limit', 'x-ratelimit-remaining', 'x-ratelimit-reset']
const OF_TRACES = ['traceparent', 'tracestate']

export function exposedHeaders(
  offered: readonly OfferedRoute[],
  { hasRateLimit, hasTraces }: { readonly hasRateLimit: boolean; readonly hasTraces: boolean },
): string[] {
  const declared = offered.flatMap(({ route }) =>
    Object.values(route.responses).flatMap(({ headers }) => Object.keys(headers ?? {})),
  )
  const all = [...declared, ...OF_ERRORS]
  if (hasRateLimit) all.push(...OF_RATE_LIMIT)
  if (hasTraces) all.push(...OF_TRACES)
  return [...new Set(all.map((name) => name.toLowerCase()))].sort()
}
