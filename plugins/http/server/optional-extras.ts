/** What the config turns on, each by a package of its own: access for pages of other origins, and a limit on requests. */
import type { FastifyInstance } from 'fastify'
import type { OfferedRoute } from '../../../core/plugin.ts'
import { HttpError } from '../problem.ts'
import type { AppOwner } from './app.ts'
import type { ClientKey } from './client-key.ts'

export async function addExtras(
  app: FastifyInstance,
  { config, peers, requestEvents, tracer }: AppOwner,
  offered: readonly OfferedRoute[],
  clientKey: ClientKey,
): Promise<void> {
  const { corsOrigins, rateLimit, rateWindowMs } = config
  if (peers.cors !== undefined) {
    // As browsers write it: in small letters, and without the usual port.
    const origin = corsOrigins.includes('*')
      ? '*'
      : corsOrigins.map((each) => URL.parse(each)?.origin ?? each)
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
      keyGenerator: clientKey,
      errorResponseBuilder: () => {
        requestEvents.limited('rate')
        return new HttpError('RATE_LIMITED', `more than ${rateLimit} requests in ${rateWindowMs} ms`)
      },
    })
  }
}

const OF_ERRORS = ['allow', 'location', 'retry-after', 'www-authenticate']
/** Of `@fastify/rate-limit`. */
const OF_RATE_LIMIT = ['x-ratelimit-limit', 'x-ratelimit-remaining', 'x-ratelimit-reset']
const OF_TRACES = ['traceparent', 'tracestate']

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
  const all = [...declared, ...OF_ERRORS]
  if (hasRateLimit) all.push(...OF_RATE_LIMIT)
  if (hasTraces) all.push(...OF_TRACES)
  return [...new Set(all.map((name) => name.toLowerCase()))].sort()
}
