/** The adapters that count, when a crawl has filled the counters' share of the memory quota. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { promisify } from 'node:util'
import flexible from 'rate-limiter-flexible'
import { secondaryStorage } from '../../../runtime/adapters/better-auth.ts'
import { rateLimitStore } from '../../../runtime/adapters/fastify-rate-limit.ts'
import { rateLimiter } from '../../../runtime/adapters/rate-limiter-flexible.ts'
import { memoryNode } from '../../support/node.ts'

const NEW_CLIENT = {
  error: ['MEMORY_FULL', 'MEMORY_FULL', 'MEMORY_FULL'],
  allow: [1, 1, 1],
  refuse: ['refused', 6, Number.MAX_SAFE_INTEGER],
}

for (const limitsWhenFull of ['error', 'allow', 'refuse'] as const) {
  test(`after a crawl, sessions and known clients go on, and a new one gets "${limitsWhenFull}"`, async (t) => {
    const coordination = { limitsMemoryShare: 0.01, limitsWhenFull }
    const db = await memoryNode(t, { limits: { memoryBytes: 4 * 1024 * 1024 }, plugins: { coordination } })
    const limiter = rateLimiter(flexible, db, { points: 5, duration: 3600 })
    const store = new (rateLimitStore(db))({})
    const storage = secondaryStorage(db)
    const incr = promisify((client: string, done: Parameters<typeof store.incr>[1]) =>
      store.incr(client, done, 3_600_000, 5),
    )
    const visit = (client: string): Promise<unknown[]> =>
      Promise.all(
        [
          limiter.consume(client).then(({ consumedPoints }) => consumedPoints),
          incr(client).then((hits) => hits!.current),
          storage.increment(`192.0.2.1|/${client}`, 3600),
        ].map((call) => call.catch((error: { code?: string }) => error.code ?? 'refused')),
      )
    await visit('known')
    for (let page = 0; page < 400; page++) await visit(`page-${page}`)

    assert.deepEqual(await visit('a new client'), NEW_CLIENT[limitsWhenFull])
    assert.deepEqual(await visit('a new client'), NEW_CLIENT[limitsWhenFull])
    assert.deepEqual(await visit('known'), [2, 2, 2])
    await storage.set('session', 'ada', 3600)
    await limiter.block('known', 60)
    await assert.rejects(limiter.block('a new client', 60), { code: 'MEMORY_FULL' })
    await db.limits.resetPrefix({ all: true })
    assert.deepEqual(await visit('a new client'), [1, 1, 1])
  })
}
