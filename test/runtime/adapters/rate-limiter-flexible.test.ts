/** The limiter, through rate-limiter-flexible. */
import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import * as flexible from 'rate-limiter-flexible'
import { rateLimiter } from '../../../runtime/adapters/rate-limiter-flexible.ts'
import { Stream } from '../../../runtime/testing/prng.ts'
import { memoryNode } from '../../support/node.ts'
import { seeds } from '../../support/seeds.ts'
import { AWKWARD_NAMES, stopAllClocks } from './support.ts'

const { BurstyRateLimiter, RateLimiterMemory, RateLimiterQueue, RateLimiterRes, RateLimiterUnion } = flexible
const HOUR = 3600
const store = (t: TestContext) => memoryNode(t, { plugins: { coordination: true } })

/** What a call resolves or rejects with, as plain data. */
const outcomeOf = (call: Promise<unknown>): Promise<unknown> =>
  call.then(
    (value) => JSON.parse(JSON.stringify({ value })),
    (refusal: unknown) =>
      refusal instanceof Error ? Promise.reject(refusal) : JSON.parse(JSON.stringify({ refusal })),
  )

const VARIANTS = {
  'a window': { duration: HOUR },
  'a long block': { duration: HOUR, blockDuration: 3 * HOUR },
  'a short block': { duration: HOUR, blockDuration: HOUR / 4, keyPrefix: '' },
  'no end': { duration: 0 },
}

for (const seed of seeds(20)) {
  for (const [name, variant] of Object.entries(VARIANTS)) {
    test(`answers like RateLimiterMemory, with ${name} (seed ${seed})`, async (t) => {
      const clock = stopAllClocks(t)
      const options = { points: 4, ...variant }
      const expected = new RateLimiterMemory(options)
      const actual: flexible.RateLimiterAbstract = rateLimiter(flexible, await store(t), options)
      const random = new Stream(seed, name)
      for (let step = 0; step < 200; step++) {
        if (random.chance(0.05)) await clock.advance(0.37 * HOUR * 1000)
        const key = random.chance(0.8) ? random.pick(['a', 7]) : random.pick(['', ...AWKWARD_NAMES])
        const [points, seconds] = [random.pick([0, 1, 1, 2, 6]), random.pick([0, HOUR / 2, 2 * HOUR])]
        const call = random.pick<(limiter: flexible.RateLimiterAbstract) => Promise<unknown>>([
          (limiter) => limiter.consume(key),
          (limiter) => limiter.consume(key, points),
          (limiter) => limiter.consume(key, points, { customDuration: seconds }),
          (limiter) => limiter.penalty(key, points),
          (limiter) => limiter.reward(key, points),
          (limiter) => limiter.get(key),
          (limiter) => limiter.delete(key),
          (limiter) => (points < 2 ? limiter.set(key, points, seconds) : limiter.block(key, seconds)),
        ])
        // The memory store forgets a key by a timer, which does not follow the test's clock.
        const expiresAt = expected
          .dump()
          .storage.find((record) => record.key === (expected.keyPrefix ? String(key) : key))?.expiresAt
        if ((expiresAt ?? Infinity) <= Date.now()) await expected.delete(key)
        const [wanted, found] = (await Promise.all(
          [expected, actual].map((limiter) => outcomeOf(call(limiter))),
        )) as {
          refusal?: { isFirstInDuration: boolean }
        }[]
        // The library's stores disagree on whether the call that begins a block is the first of a duration.
        if ('blockDuration' in variant && wanted?.refusal && found?.refusal)
          wanted.refusal.isFirstInDuration = found.refusal.isFirstInDuration
        assert.deepEqual(found, wanted, `step ${step}: ${String(call)}`)
      }
    })
  }
}

test("the library's unions, bursts, queues and wrappers accept the limiter", async (t) => {
  stopAllClocks(t)
  const db = await store(t)
  const play = async (
    create: (options: {
      keyPrefix: string
      points: number
      duration: number
    }) => flexible.RateLimiterAbstract,
  ) => {
    const limiter = (keyPrefix: string, points: number) => create({ keyPrefix, points, duration: HOUR })
    const composed = [
      new RateLimiterUnion(limiter('narrow', 1), limiter('wide', 2)),
      new BurstyRateLimiter(limiter('steady', 1), limiter('burst', 1)),
      new flexible.RLWrapperBlackAndWhite({ limiter: limiter('listed', 2), blackList: ['b'] }),
      new flexible.RLWrapperTimeouts({ limiter: limiter('timed', 2), timeoutMs: 60_000 }),
    ]
    const outcomes: unknown[] = [await new RateLimiterQueue(limiter('queue', 5)).removeTokens(2)]
    for (const each of composed)
      for (const key of ['a', 'a', 'a', 'b']) outcomes.push(await outcomeOf(each.consume(key)))
    return outcomes
  }
  assert.deepEqual(
    await play((options) => rateLimiter(flexible, db, options)),
    await play((options) => new RateLimiterMemory(options)),
  )
})

test('a block of 60 days holds, and ends', async (t) => {
  const clock = stopAllClocks(t)
  const limiter = rateLimiter(flexible, await store(t), { points: 1, duration: 1 })
  await limiter.block('a', 60 * 24 * HOUR)
  await clock.advance(59 * 24 * HOUR * 1000)
  await assert.rejects(limiter.consume('a'), { msBeforeNext: 24 * HOUR * 1000 })
  await clock.advance(25 * HOUR * 1000)
  assert.equal((await limiter.consume('a')).consumedPoints, 1)
})

test('a failure of the store is an Error, unless an insurance limiter or a block in memory answers', async (t) => {
  const db = await store(t)
  const options = { points: 1, duration: HOUR }
  const plain = rateLimiter(flexible, db, { ...options, inMemoryBlockOnConsumed: 1 })
  const insured = rateLimiter(flexible, db, { ...options, insuranceLimiter: new RateLimiterMemory(options) })
  await plain.consume('a')
  await db.close()
  await assert.rejects(plain.consume('a'), RateLimiterRes)
  await assert.rejects(plain.consume('b'), { code: 'STOPPED' })
  assert.equal((await insured.consume('a')).consumedPoints, 1)
  await assert.rejects(insured.consume('a'), RateLimiterRes)
})

test('bad arguments are refused by name', async (t) => {
  const db = await store(t)
  const options = { points: 1, duration: 1 }
  assert.throws(() => rateLimiter(db as never, db, options), /library: found object, expected the module/)
  assert.throws(() => rateLimiter(flexible, db, { ...options, tableName: 'a' } as never), /tableName/)
  assert.throws(() => rateLimiter(flexible, db, { ...options, prefix: 'a' }), /prefix: found "a"/)
  await assert.rejects(rateLimiter(flexible, db, options).consume('a', 0.5), /points: found 0.5/)
})
