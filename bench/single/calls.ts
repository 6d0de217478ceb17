/**
 * One call at a time, beside plain ioredis.
 *
 * The "limit" rows measure one call of a rate limiter. An admitted request normally costs a write. With "reserve 20",
 * one write counts 20 requests in advance, so the process can admit the next 19 without writing.
 */
import type { Redis } from 'ioredis'
import type { LimitOptions } from '../../plugins/coordination/index.ts'
import type { Store } from '../../runtime/index.ts'
import { expect } from '../measure.ts'
import { startRedis } from '../peers/redis.ts'
import { openStore } from '../stores.ts'
import { merge, type Settings, type Suite, type SuiteResult } from '../suite.ts'
import { pick, randomKeys, randomStrings, scatter } from '../values.ts'
import { startNode, startThree } from './nodes.ts'
import { type Caller, type Counts, oneAtATime } from './rounds.ts'

const KEYS = randomKeys(1024)
export const VALUES = randomStrings(100, 1024)
const WINDOW = 600
const BATCH = 500
const COUNT = `local n = redis.call('INCR', KEYS[1]) if n == 1 then redis.call('EXPIRE', KEYS[1], ${WINDOW}) end return {n, redis.call('PTTL', KEYS[1])}`
const RELEASE = `if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0`

export const countsOf = ({ quick, plan }: Settings, warm: number, calls: number): Counts =>
  quick ? { warm: 10, calls: 10, rounds: 2 } : { warm, calls, rounds: 2 * plan.rounds + 1 }

export const getFrom = (store: Store | Redis) => async (n: number) => {
  const found: unknown = await store.get(pick(KEYS, n))
  expect(found === pick(VALUES, n), 'get', found)
}
export const putTo = (db: Store) => async (n: number) => {
  const { revision } = await db.put(pick(KEYS, n), pick(VALUES, n))
  expect(revision > 0, 'put', revision)
}
/** Stores the values that `getFrom` expects. */
export const fillByPuts = (db: Store): Promise<unknown> => Promise.all(KEYS.map((_, n) => putTo(db)(n)))
const setIn = (redis: Redis) => async (n: number) => {
  const answer = await redis.set(pick(KEYS, n), pick(VALUES, n))
  expect(answer === 'OK', 'SET', answer)
}

/** Redis has every write on disk, too. */
export const durableCalls: Suite = async (settings, say) => {
  await using stack = new AsyncDisposableStack()
  const server = (await startRedis(stack, 'socket'))!
  const redis = await server.connect({ pipelined: false })
  const results: SuiteResult[] = []
  const measure = async (
    what: string,
    ours: Caller,
    theirs: Caller['call'],
    warm: number,
    calls: number,
  ): Promise<void> => {
    say(what)
    results.push(
      await oneAtATime(what, [ours, { call: theirs, pids: [server.pid] }], countsOf(settings, warm, calls)),
    )
  }
  {
    await using own = new AsyncDisposableStack()
    const { db, pids } = await startNode(own)
    await Promise.all([fillByPuts(db), ...KEYS.map((_, n) => setIn(redis)(n))])
    await measure('get by socket', { call: getFrom(db), pids }, getFrom(redis), 8000, 500)
    await measure('durable put by socket', { call: putTo(db), pids }, setIn(redis), 5000, 150)
  }
  {
    await using own = new AsyncDisposableStack()
    const { db, pids } = await startNode(own, { plugins: { coordination: true } })
    const release = (await redis.script('LOAD', RELEASE)) as string
    const ours = async (): Promise<void> =>
      expect((await db.lock('job', ({ token }) => token)) > 0, 'lock', 0)
    const theirs = async (n: number): Promise<void> => {
      const answers = [await redis.set('job', n, 'EX', 10, 'NX'), await redis.evalsha(release, 1, 'job', n)]
      expect(answers.join() === 'OK,1', 'SET NX', answers)
    }
    await measure('lock by socket', { call: ours, pids }, theirs, 1000, 60)
  }
  {
    await using own = new AsyncDisposableStack()
    const { db, pids } = await startThree(own)
    await measure('durable put at the leader of three', { call: putTo(db), pids }, setIn(redis), 3000, 80)
  }
  const { db } = stack.use(await openStore('fsync'))
  const many = randomKeys(settings.quick ? 1024 : 131_072)
  const batchOf = (n: number): { key: string; value: string }[] =>
    Array.from({ length: BATCH }, (_, at) => ({
      key: many[scatter(n * BATCH + at, many)]!,
      value: pick(VALUES, n + at),
    }))
  const ours = async (n: number): Promise<void> =>
    expect((await db.putMany(batchOf(n))).length === BATCH, 'putMany', n)
  const theirs = async (n: number): Promise<void> =>
    expect((await redis.mset(batchOf(n).flatMap(({ key, value }) => [key, value]))) === 'OK', 'MSET', n)
  await measure('putMany of 500 in the process', { call: ours, pids: [] }, theirs, 300, 30)
  return merge(results)
}

/** Redis runs without a log, as it does for rate limits. Concord has its default storage. */
export const limitCalls: Suite = async (settings, say) => {
  await using stack = new AsyncDisposableStack()
  const server = (await startRedis(stack, 'socket', { hasLog: false }))!
  const redis = await server.connect({ pipelined: false })
  const script = (await redis.script('LOAD', COUNT)) as string
  const { db, pids } = await startNode(stack, { plugins: { coordination: true } })
  const kinds: readonly (readonly [what: string, keys: number, options: LimitOptions])[] = [
    ['admitted limit', 1024, { limit: 1e6, window: WINDOW }],
    ['limit of a hot key with reserve 20', 8, { limit: 1e6, window: WINDOW, reserve: 20 }],
    ['refused limit', 4, { limit: 1, window: WINDOW }],
  ]
  const results: SuiteResult[] = []
  for (const [what, count, options] of kinds) {
    say(what)
    const keys = randomKeys(count)
    const isAdmitted = (n: number): boolean => n < count * options.limit
    const ours = async (n: number): Promise<void> => {
      const result = await db.limit(pick(keys, n), options)
      expect(result.ok === isAdmitted(n), what, result)
    }
    const theirs = async (n: number): Promise<void> => {
      const [used] = (await redis.evalsha(script, 1, pick(keys, n))) as [number]
      expect(used <= options.limit === isAdmitted(n), 'INCR', used)
    }
    results.push(
      await oneAtATime(
        what,
        [
          { call: ours, pids },
          { call: theirs, pids: [server.pid] },
        ],
        countsOf(settings, 2000, 150),
      ),
    )
  }
  return merge(results)
}
