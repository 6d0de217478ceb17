/** The store of counts, through express-rate-limit. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import express from 'express'
import { MemoryStore, type Options, rateLimit } from 'express-rate-limit'
import { rateLimitStore } from '../../../runtime/adapters/express-rate-limit.ts'
import { connect } from '../../../runtime/index.ts'
import { Stream } from '../../../runtime/testing/prng.ts'
import { stopSystemClock } from '../../support/clock.ts'
import { atEnd, fileNode, memoryNode, temporary } from '../../support/node.ts'
import { seeds } from '../../support/seeds.ts'
import { AWKWARD_NAMES, serve } from './support.ts'

const HOUR_MS = 3_600_000
const config = { plugins: { coordination: true } }

/** Returns a function that makes a request, and gives its status and the requests that remain. */
async function limited(t: TestContext, options: Partial<Options>): Promise<() => Promise<string>> {
  const app = express()
  const logger = { warn: () => undefined, error: () => undefined }
  app.use(rateLimit({ windowMs: HOUR_MS, limit: 3, logger, ...options }))
  app.get('/', (_, response) => void response.end())
  app.use((_error: unknown, _: unknown, response: express.Response, _next: unknown) => {
    response.status(500).end()
  })
  const url = await serve(t, app)
  return async () => {
    const response = await fetch(url)
    await response.text()
    return `${response.status} ${response.headers.get('x-ratelimit-remaining')}`
  }
}

for (const seed of seeds(20)) {
  test(`counts like the memory store, also across windows (seed ${seed})`, async (t) => {
    const clock = stopSystemClock(t)
    const startMs = Date.now()
    t.mock.method(Date, 'now', () => startMs + clock.nowMs)
    const [expected, actual] = [new MemoryStore(), rateLimitStore(await memoryNode(t, config))]
    t.after(() => expected.shutdown())
    for (const store of [expected, actual]) rateLimit({ store, windowMs: HOUR_MS })
    const random = new Stream(seed, 'limits')
    for (let step = 0; step < 200; step++) {
      if (random.chance(0.03)) await clock.advance(0.37 * HOUR_MS)
      const client = random.pick(['a', 'a', 'a', '', '::1/56', ...AWKWARD_NAMES])
      const method = random.pick([
        'increment',
        'increment',
        'increment',
        'decrement',
        'resetKey',
        'get',
      ] as const)
      // The library takes back only hits that it has counted; for another client the memory store would begin a window.
      if (method === 'decrement' && (await expected.get(client)) === undefined) continue
      const [wanted, found] = [await expected[method](client), await actual[method](client)]
      assert.equal(found?.totalHits ?? 0, wanted?.totalHits ?? 0, `step ${step}: ${method}`)
      if (!found || !wanted) continue
      const apartMs = Math.abs(found.resetTime.getTime() - wanted.resetTime!.getTime())
      assert.ok(apartMs < 0.1 * HOUR_MS, `step ${step}: the windows end ${apartMs} ms apart`)
    }
  })
}

test('two applications share one limit, one of them through connect() under a narrow token', async (t) => {
  const dir = await temporary(t)
  const node = await fileNode(t, dir, { plugins: { ...config.plugins, auth: true } })
  const grants = [{ prefix: 'limits/express/', permissions: ['write'] as const }]
  const { token } = await node.plugin('auth').createToken({ name: 'app', grants })
  const remote = await connect(join(dir, 'data'), { token })
  atEnd(t, () => remote.close())
  const apps = [
    await limited(t, { store: rateLimitStore(node.with({ token })) }),
    await limited(t, { store: rateLimitStore(remote) }),
  ]
  const answers = await Promise.all([...apps, ...apps, ...apps].map((request) => request()))
  assert.deepEqual(answers.sort(), ['200 0', '200 1', '200 2', '429 0', '429 0', '429 0'])
})

test('limiters with other prefixes or windows count apart, also with a window of 60 days', async (t) => {
  const db = await memoryNode(t, config)
  for (const [prefix, windowMs] of [
    ['a/', HOUR_MS],
    ['b/', HOUR_MS],
    ['a/', 60 * 24 * HOUR_MS],
  ] as const) {
    const store = rateLimitStore(db, { prefix })
    rateLimit({ store, windowMs })
    const { totalHits, resetTime } = await store.increment('client')
    assert.equal(totalHits, 1)
    assert.equal(Math.round((resetTime.getTime() - Date.now()) / HOUR_MS), windowMs / HOUR_MS)
  }
})

test('a failure of the store is an error or passes, and is never over the limit', async (t) => {
  const db = await memoryNode(t, config)
  const strict = await limited(t, { store: rateLimitStore(db) })
  const lenient = await limited(t, { store: rateLimitStore(db), passOnStoreError: true })
  await db.close()
  assert.deepEqual([await strict(), await lenient()], ['500 null', '200 null'])
})
