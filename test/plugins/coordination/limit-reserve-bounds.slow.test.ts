// The bounds of `reserve` on a simulated clock: no more than the limit, and how many fewer, when something disturbs a reserve.

import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'
import type { LimitOptions } from '../../../plugins/coordination/index.ts'
import type { Config, Store } from '../../../runtime/index.ts'
import { systemPorts } from '../../../runtime/system/system-ports.ts'
import { stopSystemClock } from '../../support/clock.ts'
import { memoryNode, temporary } from '../../support/node.ts'

const ALGORITHMS = ['fixed-window', 'sliding-window', 'token-bucket'] as const
const RATE = { limit: 1000, window: 600, reserve: 20 }

async function nodeOf(t: TestContext, config: Config = {}) {
  const clock = stopSystemClock(t)
  const db = await memoryNode(t, { ...config, plugins: { coordination: true, ...config.plugins } })
  return { clock, db }
}

async function admitted(db: Store, options: LimitOptions, calls: number, key = 'k'): Promise<number> {
  let count = 0
  for (let call = 0; call < calls; call++) if ((await db.limit(key, options)).ok) count++
  return count
}

const counted = async (db: Store, rate: LimitOptions = RATE, key = 'k'): Promise<number> =>
  (await db.limit(key, { ...rate, cost: 0 })).used

/** As another process: takes all that the store has left. */
async function takeRest(db: Store, rate: LimitOptions = RATE): Promise<void> {
  const plain = { ...rate, reserve: 1 }
  const { remaining } = await db.limit('k', { ...plain, cost: 0 })
  assert.equal((await db.limit('k', { ...plain, cost: remaining })).ok, true)
}

test('a burst of calls that cost several units leaves less than the reserve unused', async (t) => {
  const { db } = await nodeOf(t)
  for (const cost of [3, 11]) {
    const [key, rate] = [`k${cost}`, { ...RATE, limit: 10_000, cost }]
    await db.limit(key, rate)
    await Promise.all(Array.from({ length: 200 }, () => db.limit(key, rate)))
    const unused = (await counted(db, rate, key)) - 201 * cost
    assert.ok(unused >= 0 && unused < 20, `${unused} with the cost ${cost}`)
  }
})

test('a process that gives units back keeps its reserve from second to second', async (t) => {
  const { clock, db } = await nodeOf(t)
  const rate = { ...RATE, limit: Number.MAX_SAFE_INTEGER }
  const add = { key: 'k', ttl: 600, reserve: 20 }
  for (let request = 0; request < 100; request++) {
    for (const cost of [1, -1]) {
      await db.limit('k', { ...rate, cost })
      await db.limits.add({ ...add, by: cost })
    }
    await clock.advance(request % 10 === 9 ? 1500 : 200)
  }
  for (const unused of [await counted(db, rate), (await db.limits.count({ key: 'k' })).count])
    assert.ok(unused < 20, String(unused))
})

test('a reset in the first moment of a window ends a reserve, though the next window ends at the same time', async (t) => {
  const { clock, db } = await nodeOf(t)
  await admitted(db, RATE, 40)
  await db.limits.reset({ key: 'k' })
  await db.limit('k', { ...RATE, cost: 999 })
  await clock.advance(1000)
  assert.equal(await admitted(db, RATE, 20), 1)
})

test('a reserve ends while the machine is suspended', async (t) => {
  const { db } = await nodeOf(t)
  for (const algorithm of ALGORITHMS) {
    const rate = { ...RATE, algorithm }
    await admitted(db, rate, 40)
    await db.limit('k', { ...rate, cost: 1000, blockFor: 60 })
    assert.equal((await db.limit('k', rate)).ok, true)
    const wakeMs = systemPorts.clock.wallMs() + 1000
    systemPorts.clock.wallMs = () => wakeMs
    assert.equal((await db.limit('k', rate)).ok, false, algorithm)
  }
})

test('after a restore, a reserve that the backup does not count ends within a second', async (t) => {
  const { clock, db } = await nodeOf(t, { plugins: { backup: { dir: await temporary(t) } } })
  await db.limit('k', { ...RATE, cost: 100 })
  await clock.advance(100)
  const { name } = await db.backup.create()
  await admitted(db, RATE, 40)
  assert.ok((await counted(db)) > 141)
  await db.backup.restore({ name })
  await clock.advance(1000)
  assert.equal(await admitted(db, RATE, 1000), 900)
})

test('a process remembers the last 5,000 to 10,000 keys, and hands out no permit of an earlier one', async (t) => {
  const { db } = await nodeOf(t)
  const crawl = (prefix: string, keys: number) =>
    Promise.all(Array.from({ length: keys }, (_, at) => db.limit(prefix + at, RATE)))
  await admitted(db, RATE, 40)
  await takeRest(db)
  await crawl('a', 5000)
  assert.equal(await admitted(db, RATE, 1), 1)
  // The same keys again, and as many new ones.
  for (const prefix of ['a', 'b']) await crawl(prefix, 5000)
  assert.equal(await admitted(db, RATE, 20), 0)
})

test('a narrow token takes a reserve of each algorithm, and loses it within a second of its revocation', async (t) => {
  const { clock, db } = await nodeOf(t, { plugins: { auth: { embedded: 'trusted' } } })
  const grants = [{ prefix: 'limits/k', permissions: ['write' as const] }]
  const { token } = await db.tokens.create({ name: 'app', grants })
  const narrow = db.with({ token })
  const rates = ALGORITHMS.map((algorithm) => ({ ...RATE, algorithm }))
  for (const rate of rates) {
    assert.equal(await admitted(narrow, rate, 40), 40)
    const before = await counted(db, rate)
    assert.equal(await admitted(narrow, rate, 2), 2)
    assert.equal(await counted(db, rate), before, rate.algorithm)
    await assert.rejects(narrow.limit('other', rate), { code: 'FORBIDDEN' })
  }
  await db.tokens.revoke({ id: token })
  await clock.advance(1000)
  for (const rate of [...rates, ...rates])
    await assert.rejects(narrow.limit('k', rate), { code: 'UNAUTHORIZED' })
})

test('without room for new counters, a reserve counts on existing ones, and follows whenFull for others', async (t) => {
  const { clock, db } = await nodeOf(t, {
    limits: { memoryBytes: 4 << 20 },
    plugins: { coordination: { limitsMemoryShare: 0.01 } },
  })
  const rate = { ...RATE, limit: 200 }
  await db.limit('k', rate)
  const full = { ...rate, whenFull: 'refuse' } as const
  for (let at = 0; (await db.limit(String(at).padEnd(500, 'x'), full)).ok; at++);
  assert.equal(await admitted(db, rate, 210), 199)

  const key = 'new'.padEnd(500, 'x')
  assert.equal(await admitted(db, { ...rate, whenFull: 'allow' }, 40, key), 40)
  assert.equal(await admitted(db, full, 5, key), 0)
  await assert.rejects(db.limit(key, rate), { code: 'MEMORY_FULL' })
  await db.limits.resetPrefix({ all: true })
  await clock.advance(1000)
  assert.equal(await admitted(db, { ...rate, whenFull: 'allow' }, 210, key), 200)
})

test('a token bucket admits fewer only by the reserve of each period, and a burst by its refill plus two', async (t) => {
  const { clock, db } = await nodeOf(t)
  // A period of holding is a second, and refills 50 tokens.
  const rate = { limit: 1000, window: 20, algorithm: 'token-bucket', reserve: 20 } as const
  const burst = await admitted(db, rate, 1000, 'burst')
  assert.ok(burst >= 1000 - 19 - 50 - 2, String(burst))

  // Each period ends with permits that are not used.
  let sum = 0
  for (let period = 0; period < 5; period++) {
    sum += await admitted(db, rate, 60)
    await clock.advance(1000)
  }
  sum += (await db.limit('k', { ...rate, cost: 0 })).remaining
  assert.ok(sum < 1000 + 5 * 50 && sum >= 1000 + 5 * 50 - 5 * 19 - 50 - 2, String(sum))
})
