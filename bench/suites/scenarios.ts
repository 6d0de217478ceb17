/**
 * What applications keep in Concord, one request at a time, on a durable node in this process. Redis, if it is
 * installed, does the same work by a Unix socket, and also fsyncs before each response. The CPU time of its cases is
 * that of the client and the server together, because Concord does the work of both in this thread.
 */
import { randomUUID } from 'node:crypto'
import type { Redis } from 'ioredis'
import { definePlugin, operation } from '../../engine/plugin.ts'
import type { Concord, Config } from '../../runtime/index.ts'
import { type Case, expect, interleave, threadMicros } from '../measure.ts'
import { startRedis } from '../peers/redis.ts'
import { compare, type Comparison, cpuTime } from '../ratios.ts'
import { openStore } from '../stores.ts'
import { inSequence, type Suite } from '../suite.ts'
import { pick, randomKeys, randomObjects, randomStrings, scatter } from '../values.ts'

/** One request of an application. `n` counts the requests; `caller` is the number of the caller that makes it. */
type Request = (n: number, caller: number) => Promise<void> | void

export interface Scenario {
  readonly name: string
  readonly valueBytes: number
  /** Store what the requests expect to find. */
  concord(db: Concord): Promise<Request> | Request
  redis?(redis: Redis): Promise<Request> | Request
}

const CALLERS = 64
const TTL = 1800
const KEYS = 4096
/** Calls after which the path of a plugin's operation has reached its speed. */
const WARM_CALLS = 40_000

const sessionKeys = randomKeys(KEYS)
const profiles = randomObjects()
const sessions: Scenario = {
  name: 'session: store, load, extend',
  valueBytes: 120,
  concord: (db) => async (n) => {
    const at = scatter(n, sessionKeys)
    const [key, profile] = [sessionKeys[at]!, pick(profiles, at)]
    await db.put(key, profile, { ttl: TTL })
    const found = await db.get<typeof profile>(key)
    const extended = await db.touch(key, TTL)
    expect(found?.email === profile.email && extended.touched, 'session', found)
  },
  redis: (redis) => async (n) => {
    const at = scatter(n, sessionKeys)
    const [key, profile] = [sessionKeys[at]!, pick(profiles, at)]
    await redis.set(key, JSON.stringify(profile), 'EX', TTL)
    const found = JSON.parse((await redis.get(key))!) as typeof profile
    const extended = await redis.expire(key, TTL)
    expect(found.email === profile.email && extended === 1, 'session', found)
  },
}

const flagKeys = randomKeys(128, 'flags/')
const isOn = (n: number): boolean => n % 2 === 0
const flagsBy = (how: string, concord: Scenario['concord']): Scenario => ({
  name: `flag: ${how}`,
  valueBytes: 1,
  async concord(db) {
    await db.putMany(flagKeys.map((key, n) => ({ key, value: isOn(n) })))
    return concord(db)
  },
  async redis(redis) {
    await redis.mset(Object.fromEntries(flagKeys.map((key, n) => [key, String(isOn(n))])))
    return async (n) => expect((await redis.get(pick(flagKeys, n))) === String(isOn(n)), 'flag', n)
  },
})
const flags = flagsBy('linearizable get', (db) => async (n) => {
  expect((await db.get(pick(flagKeys, n))) === isOn(n), 'flag', n)
})
const mirroredFlags = flagsBy('from a mirror', async (db) => {
  const mirror = await db.mirror({ prefix: 'flags/' })
  return (n) => expect(mirror.get(pick(flagKeys, n)) === isOn(n), 'flag', n)
})

const cacheKeys = randomKeys(KEYS, 'cache/')
const pages = randomStrings(1024)
async function cached(
  get: (key: string) => Promise<unknown>,
  put: (key: string, page: string) => Promise<unknown>,
): Promise<Request> {
  await Promise.all(cacheKeys.map((key, at) => put(key, pick(pages, at))))
  return async (n) => {
    const at = scatter(n, cacheKeys)
    if (n % 10 === 0) await put(cacheKeys[at]!, pick(pages, at))
    else expect((await get(cacheKeys[at]!)) === pick(pages, at), 'cache', at)
  }
}
const cache: Scenario = {
  name: 'cache of 1 KiB: 9 reads, 1 write',
  valueBytes: 1024,
  concord: (db) =>
    cached(
      (key) => db.get(key),
      (key, page) => db.put(key, page, { ttl: TTL }),
    ),
  redis: (redis) =>
    cached(
      (key) => redis.get(key),
      (key, page) => redis.set(key, page, 'EX', TTL),
    ),
}

const clientKeys = randomKeys(1024, 'client:')
const WINDOW = { limit: 1_000_000, window: 60 }
const COUNT_IN_WINDOW = `local n = redis.call('INCR', KEYS[1]) if n == 1 then redis.call('EXPIRE', KEYS[1], ARGV[1]) end return n`
export const limits: Scenario = {
  name: 'rate limit: fixed window',
  valueBytes: 8,
  concord: (db) => async (n) => {
    const result = await db.limit(pick(clientKeys, n), { ...WINDOW, algorithm: 'fixed-window' })
    expect(result.ok && result.used > 0, 'limit', result)
  },
  async redis(redis) {
    const script = (await redis.script('LOAD', COUNT_IN_WINDOW)) as string
    return async (n) => {
      const used = (await redis.evalsha(script, 1, pick(clientKeys, n), WINDOW.window)) as number
      expect(used > 0 && used <= WINDOW.limit, 'limit', used)
    }
  },
}

const RELEASE_IF_OWN = `if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0`
/** The lock of Redis is the usual one of a single server: without a queue, a fencing token or renewal. */
export const locks: Scenario = {
  name: 'lock: acquire and release, uncontended',
  valueBytes: 36,
  concord: (db) => async (_, caller) => {
    const token = await db.lock(`job-${caller}`, (lock) => lock.token)
    expect(token > 0, 'lock', token)
  },
  async redis(redis) {
    const script = (await redis.script('LOAD', RELEASE_IF_OWN)) as string
    return async (_, caller) => {
      const [key, owner] = [`locks/job-${caller}`, randomUUID()]
      const acquired = await redis.set(key, owner, 'EX', 10, 'NX')
      const released = await redis.evalsha(script, 1, key, owner)
      expect(acquired === 'OK' && released === 1, 'lock', [acquired, released])
    }
  },
}

const plainKeys = randomKeys(1024)
const texts = randomStrings(100)
const puts: Scenario = {
  name: 'put of 100 B',
  valueBytes: 100,
  concord: (db) => async (n) => {
    const done = await db.put(pick(plainKeys, n), pick(texts, n))
    expect(done.revision > 0, 'put', done)
  },
}

export const empty = definePlugin({
  name: 'empty',
  version: '1.0.0',
  apiVersion: 1,
  setup: () => ({}),
  operations: {
    nothing: operation({
      summary: 'Returns true',
      input: { key: { type: 'string' } },
      access: ({ key }) => [{ permission: 'read', key }],
      effect: 'read',
      route: false,
      verb: false,
      run: () => true,
    }),
  },
})
interface WithEmpty {
  nothing(input: { readonly key: string }): Promise<boolean>
}
export const emptyOperations: Scenario = {
  name: "a plugin's operation that does nothing",
  valueBytes: 0,
  concord: (db) => async (n) => {
    const result = await (db as Concord & WithEmpty).nothing({ key: pick(plainKeys, n) })
    expect(result, 'an empty operation', result)
  },
}

const idOf = ({ name }: Scenario): string => `${name}, ${CALLERS} callers, fsync`
const redisIdOf = (scenario: Scenario): string => `Redis: ${idOf(scenario)}`

export const scenariosSuite: Suite = inSequence([
  onOneNode([sessions, flags, mirroredFlags, cache], {
    config: { plugins: { coordination: true, 'event-stream': true } },
  }),
  // Without the mirror, whose part in each write would count for these.
  onOneNode([limits, locks, puts, emptyOperations], {
    config: { use: [empty], plugins: { coordination: true, empty: true } } as Config,
    warmCalls: WARM_CALLS,
    costs: [
      cpuTime('limit / Redis', idOf(limits), redisIdOf(limits)),
      cpuTime('lock / Redis', idOf(locks), redisIdOf(locks)),
      cpuTime('an empty operation / a put', idOf(emptyOperations), idOf(puts)),
    ],
  }),
])

interface Setup {
  readonly config: Config
  readonly warmCalls?: number
  /** In addition to the comparison of each rate with that of Redis. */
  readonly costs?: readonly Comparison[]
}

function onOneNode(scenarios: readonly Scenario[], { config, warmCalls, costs = [] }: Setup): Suite {
  return async ({ plan, quick }) => {
    await using stack = new AsyncDisposableStack()
    const { db } = stack.use(await openStore('fsync', config))
    const server = await startRedis(stack, 'socket')
    const redis = await server?.connect({ pipelined: true })
    const cpuMicros = async (): Promise<number> => (await server!.cpuMicros()) + threadMicros()
    const cases: Case[] = []
    for (const scenario of scenarios) {
      cases.push(caseOf(idOf(scenario), scenario, await scenario.concord(db)))
      const request = redis && (await scenario.redis?.(redis))
      if (request !== undefined) cases.push({ ...caseOf(redisIdOf(scenario), scenario, request), cpuMicros })
    }
    const measured = await interleave(quick ? cases : cases.map((each) => ({ ...each, warmCalls })), plan)
    const rates = scenarios.map((each) => ({
      id: `${idOf(each)} / Redis`,
      of: idOf(each),
      against: redisIdOf(each),
    }))
    return { measured, ratios: compare(measured, [...rates, ...costs]) }
  }
}

export const caseOf = (id: string, { valueBytes }: Scenario, request: Request): Case => ({
  id,
  callers: CALLERS,
  conditions: { durable: 'fsync', valueBytes },
  async caller(work, caller) {
    for (let n = work.next(); n >= 0; n = work.next()) {
      const pending = request(n, caller)
      if (pending !== undefined) await pending
    }
  },
})
