/** Rate limiters with different limits count apart, although they have the same prefix. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import fastifyRateLimit from '@fastify/rate-limit'
import { rateLimit } from 'express-rate-limit'
import fastify from 'fastify'
import * as flexible from 'rate-limiter-flexible'
import { rateLimitStore as expressStore } from '../../../runtime/adapters/express-rate-limit.ts'
import { rateLimitStore as fastifyStore } from '../../../runtime/adapters/fastify-rate-limit.ts'
import { rateLimiter } from '../../../runtime/adapters/rate-limiter-flexible.ts'
import { atEnd, memoryNode } from '../../support/node.ts'

const HOUR_MS = 3_600_000
const config = { plugins: { coordination: true } }
/** Only the last limiter is like an earlier one. */
const LIMITS = [
  [3, HOUR_MS],
  [100, HOUR_MS],
  [3, 2 * HOUR_MS],
  [() => 3, HOUR_MS],
  [() => 100, HOUR_MS],
  [3, HOUR_MS],
] as const

test('express-rate-limit', async (t) => {
  const db = await memoryNode(t, config)
  const counts: number[] = []
  for (const [limit, windowMs] of LIMITS) {
    const store = expressStore(db)
    rateLimit({ store, limit, windowMs })
    counts.push((await store.increment('client')).totalHits)
  }
  assert.deepEqual(counts, [1, 1, 1, 1, 1, 2])
})

for (const routeConfig of [{}, { rateLimit: {} }]) {
  test(`@fastify/rate-limit, with the route config ${JSON.stringify(routeConfig)}`, async (t) => {
    const db = await memoryNode(t, config)
    const counts: number[] = []
    for (const [max, timeWindow] of LIMITS) {
      const app = fastify()
      atEnd(t, () => app.close())
      await app.register(fastifyRateLimit, { store: fastifyStore(db), max, timeWindow })
      app.get('/', { config: routeConfig }, () => '')
      const { headers } = await app.inject('/')
      counts.push(Number(headers['x-ratelimit-limit']) - Number(headers['x-ratelimit-remaining']))
    }
    assert.deepEqual(counts, [1, 1, 1, 1, 1, 2])
  })
}

test('rate-limiter-flexible, unless the limiters are given one keyPrefix', async (t) => {
  const db = await memoryNode(t, config)
  async function counts(options: { keyPrefix?: string }): Promise<number[]> {
    const consumed: number[] = []
    for (const [points, durationMs] of LIMITS) {
      if (typeof points !== 'number') continue
      const limiter = rateLimiter(flexible, db, { ...options, points, duration: durationMs / 1000 })
      consumed.push((await limiter.penalty('client')).consumedPoints)
    }
    return consumed
  }
  assert.deepEqual(await counts({}), [1, 1, 1, 2])
  assert.deepEqual(await counts({ keyPrefix: 'plan' }), [1, 2, 3, 4])
})
