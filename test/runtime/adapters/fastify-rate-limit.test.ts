/** The store of counts, through @fastify/rate-limit. */
import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import rateLimit, { type RateLimitPluginOptions } from '@fastify/rate-limit'
import fastify from 'fastify'
import { rateLimitStore } from '../../../runtime/adapters/fastify-rate-limit.ts'
import { Stream } from '../../../runtime/testing/prng.ts'
import { atEnd, memoryNode } from '../../support/node.ts'
import { seeds } from '../../support/seeds.ts'
import { AWKWARD_NAMES, stopAllClocks } from './support.ts'

const HOUR_MS = 3_600_000
const CLIENTS = ['a', 'b', '', ...AWKWARD_NAMES]
const config = { plugins: { coordination: true } }

const ROUTES = {
  '/global': undefined,
  '/also-global': undefined,
  '/own': { max: 2 },
  '/same-options': { max: 2 },
  '/none': { max: 0 },
  '/no-window': { max: 1, timeWindow: 0 },
  '/ban': { max: 1, ban: 2, timeWindow: '2 hours' },
  '/continue': { max: 1, ban: 3, continueExceeding: true },
  '/functions': { max: (_: unknown, key: string) => key.length, timeWindow: () => HOUR_MS / 2 },
}

/** Returns a function that makes a request, and gives its status, the requests that remain and the seconds until the reset. */
async function limited(
  t: TestContext,
  options: RateLimitPluginOptions,
): Promise<(url: string, client?: number) => Promise<string>> {
  const app = fastify()
  atEnd(t, () => app.close())
  await app.register(rateLimit, {
    max: 3,
    timeWindow: HOUR_MS,
    keyGenerator: ({ headers }) => CLIENTS[Number(headers['client'])]!,
    ...options,
  })
  for (const [url, own] of Object.entries(ROUTES))
    app.get(url, { config: own ? { rateLimit: own } : {} }, () => '')
  const unlimited = { config: { rateLimit: false as const } }
  app.get('/hook', { ...unlimited, preHandler: app.rateLimit({ max: 1 }) }, () => '')
  const check = app.createRateLimit({ max: 2 })
  for (const [url, increment] of [
    ['/take', true],
    ['/peek', false],
  ] as const)
    app.get(url, unlimited, (request) => check(request, { increment }))
  app.get('/refund', unlimited, (request) => check(request, { refund: true }))
  return async (url, client = 0) => {
    const { statusCode, headers, body } = await app.inject({ url, headers: { client } })
    const limit = ['remaining', 'reset'].map((name) => headers[`x-ratelimit-${name}`] ?? '-').join(' ')
    return `${statusCode} ${limit}${statusCode === 200 || statusCode === 500 ? body : ''}`
  }
}

for (const seed of seeds(20)) {
  test(`answers like the memory store, with options for each route (seed ${seed})`, async (t) => {
    const clock = stopAllClocks(t)
    const expected = await limited(t, {})
    const actual = await limited(t, { store: rateLimitStore(await memoryNode(t, config)) })
    const random = new Stream(seed, 'fastify')
    const statuses = new Set<string>()
    for (let step = 0; step < 300; step++) {
      if (random.chance(0.03)) await clock.advance(0.37 * HOUR_MS)
      const url = random.pick([
        ...Object.keys(ROUTES),
        '/ban',
        '/continue',
        '/hook',
        '/take',
        '/peek',
        '/refund',
      ])
      const client = random.chance(0.7) ? 0 : random.below(CLIENTS.length)
      const answer = await actual(url, client)
      assert.equal(answer, await expected(url, client), `step ${step}: ${url}`)
      statuses.add(answer.slice(0, 3))
    }
    assert.deepEqual(statuses, new Set(['200', '403', '429']))
  })
}

for (const reserve of [undefined, 10]) {
  test(`refunds free what was taken and no more, also in parallel, with reserve ${reserve}`, async (t) => {
    const request = await limited(t, { store: rateLimitStore(await memoryNode(t, config), { reserve }) })
    const burst = (url: string): Promise<string[]> =>
      Promise.all(Array.from({ length: 20 }, () => request(url)))
    for (let login = 0; login < 10; login++) {
      assert.match(await request('/take'), /"remaining":1,/)
      assert.match(await request('/refund'), /"remaining":2,/)
    }
    await request('/take')
    for (const answer of await burst('/refund')) assert.match(answer, /"remaining":2,/)
    const admitted = (await burst('/take')).filter((answer) => answer.includes('"isExceeded":false'))
    assert.equal(admitted.length, 2)
  })
}

test('exponentialBackoff doubles the wait, and the client is refused for all of it', async (t) => {
  const clock = stopAllClocks(t)
  const options = { max: 1, exponentialBackoff: true }
  const expected = await limited(t, options)
  const actual = await limited(t, { ...options, store: rateLimitStore(await memoryNode(t, config)) })
  for (let count = 0; count < 4; count++) assert.equal(await actual('/global'), await expected('/global'))
  // The memory store announces four hours and forgets the client after one. The library's store for Redis waits, too.
  await clock.advance(3 * HOUR_MS)
  assert.equal(await actual('/global'), `429 0 ${8 * 3600}`)
  await clock.advance(9 * HOUR_MS)
  assert.equal(await actual('/global'), '200 0 3600')
  for (let count = 0; count < 70; count++) assert.match(await actual('/global'), /^429 0 \d+$/)
})

test('a failure of the store is no 429, and skipOnError lets the request pass', async (t) => {
  const db = await memoryNode(t, config)
  const strict = await limited(t, { store: rateLimitStore(db) })
  const lenient = await limited(t, { store: rateLimitStore(db), skipOnError: true })
  await db.close()
  assert.match(await strict('/global'), /^500 .*STOPPED/)
  assert.match(await strict('/peek'), /^500 .*STOPPED/)
  assert.match(await lenient('/global'), /^200/)
})

test('bad options are refused by name', async (t) => {
  const db = await memoryNode(t, config)
  assert.throws(() => rateLimitStore(db, { nameSpace: 'a' } as never), /nameSpace/)
  const request = await limited(t, { store: rateLimitStore(db), timeWindow: () => Number.NaN })
  assert.match(await request('/global'), /^500 .*timeWindow: found NaN/)
})
