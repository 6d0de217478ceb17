/** CORS and the rate limit. Each needs its own optional package. */
import type { FastifyInstance } from 'fastify'
import type { OfferedRoute } from '../../../engine/plugin.ts'
import { HttpError } from '../problem.ts'
import type { AppOwner } from './app.ts'
import type { ClientKey } from './client-key.ts'
import { rateCountsOn } from './rate-counts.ts'

export async function addCorsAndRateLimit(
  app: FastifyInstance,
  { clock, config, peers, requestEvents, tracer }: AppOwner,
  offered: readonly OfferedRoute[],
  clientKey: ClientKey,
): Promise<void> {
  const { corsOrigins, rateLimit, rateWindowMs } = config
  if (peers.cors !== undefined) {
    // Normalized as browsers send it: lower case, and without the default port.
    const origin = corsOrigins.includes('*')
      ? '*'
      : corsOrigins.map((rawOrigin) => URL.parse(rawOrigin)?.origin ?? rawOrigin)
    await app.register(peers.cors, {
      origin,
      methods: ['GET', 'HEAD', 'PUT', 'POST', 'PATCH', 'DELETE'],
      exposedHeaders: exposedHeaders(offered, {
        hasRateLimit: peers.rateLimit !== undefined,
        hasTraces: tracer !== undefined,
      }),
    })
  }
  if (peers.rateLimit !== undefined) {
    await app.register(peers.rateLimit, {
      max: rateLimit,
      timeWindow: rateWindowMs,
      store: rateCountsOn(clock, rateWindowMs),
      keyGenerator: clientKey,
      errorResponseBuilder: () => {
        requestEvents.limited('rate')
        return new HttpError('RATE_LIMITED', `more than ${rateLimit} requests in ${rateWindowMs} ms`)
      },
    })
  }
}

const ERROR_HEADERS = ['allow', 'location', 'retry-after', 'www-authenticate']
/** Of `@fastify/rate-limit`. */
const RATE_LIMIT_HEADERS = ['x-ratelimit-limit', 'x-ratelimit-remaining', 'x-ratelimit-reset']
const TRACE_HEADERS = ['traceparent', 'tracestate']

/**
 * The response headers that a page of another origin may read: those that the routes declare, and those that any response
 * may have.
 */
function exposedHeaders(
  offered: readonly OfferedRoute[],
  { hasRateLimit, hasTraces }: { readonly hasRateLimit: boolean; readonly hasTraces: boolean },
): string[] {
  const declared = offered.flatMap(({ route }) =>
    Object.values(route.responses).flatMap(({ headers }) => Object.keys(headers ?? {})),
  )
  const all = [...declared, ...ERROR_HEADERS]
  if (hasRateLimit) all.push(...RATE_LIMIT_HEADERS)
  if (hasTraces) all.push(...TRACE_HEADERS)
  return [...new Set(all.map((name) => name.toLowerCase()))].sort()
}
