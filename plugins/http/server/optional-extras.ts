/** What the config turns on, each by a package of its own: access for pages of other origins, and a limit on requests. */
import type { FastifyInstance } from 'fastify'
import type { OfferedRoute } from '../../../core/plugin.ts'
import type { AppOwner } from './app.ts'
import type { ClientKey } from './client-key.ts'
import { exposedHeaders } from './exposed-headers.ts'
import { HttpError } from '../problem.ts'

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
