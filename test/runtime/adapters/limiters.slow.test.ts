/** The limiters for rate-limiter-flexible and @fastify/rate-limit, in two processes. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import rateLimit from '@fastify/rate-limit'
import fastify from 'fastify'
import flexible from 'rate-limiter-flexible'
import { rateLimitStore as expressStore } from '../../../runtime/adapters/express-rate-limit.ts'
import { rateLimitStore } from '../../../runtime/adapters/fastify-rate-limit.ts'
import { rateLimiter } from '../../../runtime/adapters/rate-limiter-flexible.ts'
import type { Store } from '../../../runtime/index.ts'
import { stopSystemClock } from '../../support/clock.ts'
import { fileNode, memoryNode, temporary } from '../../support/node.ts'
import { otherProcess } from './other-process.ts'

const LIBRARIES = ['flexible', 'fastify'] as const
const libraries = { flexible, fastify, rateLimit, rateLimiter, rateLimitStore }

/** Returns a function that tells whether a call passes. The other process runs its source, so it uses only its arguments. */
async function application(db: Store, use: typeof libraries): Promise<(library: string) => Promise<boolean>> {
  const limiter = use.rateLimiter(use.flexible, db, { points: 25, duration: 3600, blockDuration: 600 })
  const app = use.fastify()
  await app.register(use.rateLimit, { store: use.rateLimitStore(db), continueExceeding: true })
  app.get('/', { config: { rateLimit: { max: 25, timeWindow: '1 hour' } } }, () => '')
  await app.ready()
  return async (library) => {
    if (library === 'fastify') return (await app.inject('/')).statusCode === 200
    const outcome: unknown = await limiter.consume('ada').then(
      () => true,
      (refusal: unknown) => refusal,
    )
    if (outcome instanceof Error) throw outcome
    return outcome === true
  }
}

test('two processes under a narrow token admit exactly the limit of a burst', async (t) => {
  const dir = await temporary(t)
  const node = await fileNode(t, dir, { plugins: { coordination: true, auth: true } })
  const grants = LIBRARIES.map((name) => ({ prefix: `limits/${name}/`, permissions: ['write'] as const }))
  const { token } = await node.plugin('auth').createToken({ name: 'app', grants })
  const here = await application(node.with({ token }), libraries)
  const there = await otherProcess<string, boolean>(
    t,
    join(dir, 'data'),
    token,
    `
    return (${String(application)})(db, {
      flexible: require('rate-limiter-flexible'),
      fastify: require('fastify'),
      rateLimit: require('@fastify/rate-limit'),
      ...require('concord-kv/adapters/rate-limiter-flexible'),
      ...require('concord-kv/adapters/fastify-rate-limit'),
    })`,
  )
  for (const library of LIBRARIES) {
    assert.deepEqual([await there(library), await here(library)], [true, true])
    const burst = await Promise.all(Array.from({ length: 80 }, (_, at) => (at % 4 ? there : here)(library)))
    assert.equal(burst.filter(Boolean).length, 23, library)
    assert.deepEqual([await there(library), await here(library)], [false, false])
  }
})

test('with a reserve, each limiter admits exactly its limit, and writes for few of the requests', async (t) => {
  stopSystemClock(t)
  const db = await memoryNode(t, { plugins: { coordination: true } })
  const [max, reserve] = [500, 20]
  const limiter = rateLimiter(flexible, db, { points: max, duration: 3600, reserve })
  const app = fastify()
  await app.register(rateLimit, { store: rateLimitStore(db, { reserve }), max, timeWindow: '1 hour' })
  app.get('/', () => '')
  const store = expressStore(db, { reserve })
  store.init({ windowMs: 3_600_000 })
  const passes = {
    flexible: () =>
      limiter.consume('ada').then(Boolean, (refusal: unknown) => assert.ok(!(refusal instanceof Error))),
    fastify: async () => (await app.inject('/')).statusCode === 200,
    express: async () => (await store.increment('ada')).totalHits <= max,
  }
  for (const [library, request] of Object.entries(passes)) {
    const { revision } = await db.status()
    let admitted = 0
    for (let at = 0; at < max + 20; at++) if (await request()) admitted++
    assert.equal(admitted, max, library)
    assert.ok((await db.status()).revision - revision < max / 2, library)
  }
  assert.throws(() => expressStore(db, { reserve: 0 }), { code: 'INVALID_OPTION', message: /reserve/ })
})
