// Rate limits in a cluster and on a node. limit-slice.test.ts has the algorithms.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { LimitPage } from '../../../plugins/coordination/index.ts'
import { ConcordError, type Store } from '../../../runtime/index.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { memoryNode } from '../../support/node.ts'

const ALGORITHMS = ['fixed-window', 'sliding-window', 'token-bucket'] as const
const plugins = { coordination: true } as const

test('a limit is exact over all nodes through crashes, partitions and pauses', async (t) => {
  const cluster = await testCluster({ config: { plugins, log: { level: 'silent' } } })
  t.after(() => cluster.close())
  await cluster.leader()
  const limit = 30
  const admitted = new Map<string, number[]>(ALGORITHMS.map((algorithm) => [algorithm, []]))
  const failed = new Map<string, { algorithm: (typeof ALGORITHMS)[number]; requestId: string }>()
  let calls = 0
  let failures = 0
  async function take(node: string, call: NonNullable<ReturnType<typeof failed.get>>): Promise<void> {
    failed.delete(call.requestId)
    try {
      const { ok, used } = await cluster
        .node(node)
        .db.limit('k', { limit, window: 86_400, timeoutMs: 1500, ...call })
      if (ok) admitted.get(call.algorithm)!.push(used)
    } catch (error) {
      assert.ok(ConcordError.is(error), String(error))
      failures++
      failed.set(call.requestId, call)
    }
  }
  const burst = (): Promise<void[]> =>
    Promise.all(
      cluster.nodes.flatMap(({ name }) =>
        [...ALGORITHMS, ...ALGORITHMS].map((algorithm) =>
          take(name, { algorithm, requestId: `r${++calls}` }),
        ),
      ),
    )
  await cluster.settle(burst())
  const faults: [(name: string) => void, (name: string) => unknown][] = [
    [(name) => cluster.crash(name, { power: true }), (name) => cluster.start(name)],
    [(name) => cluster.partition([name]), () => cluster.heal()],
    [(name) => cluster.pause(name), (name) => cluster.resume(name)],
  ]
  for (const [begin, end] of faults) {
    const { name } = await cluster.leader()
    const during = burst()
    await cluster.advance(1)
    begin(name)
    await cluster.advance(2000)
    await end(name)
    await cluster.settle(during)
  }
  const { name } = await cluster.leader()
  await cluster.settle(Promise.all([...failed.values()].map((call) => take(name, call))))
  await cluster.settle(Promise.all([burst(), burst()]))
  assert.ok(failures > 0, 'the faults made calls fail')
  const eachOnce = Array.from({ length: limit }, (_, at) => at + 1)
  for (const [algorithm, used] of admitted)
    assert.deepEqual(
      used.toSorted((a, b) => a - b),
      eachOnce,
      algorithm,
    )
})

test('the first limit and the first guard of a cluster need only a quorum', async (t) => {
  const cluster = await testCluster({ config: { plugins, log: { level: 'silent' } } })
  t.after(() => cluster.close())
  const leader = await cluster.leader()
  cluster.crash(leader.name)
  const { db } = await cluster.leader()
  await cluster.settle(db.lock('job', ({ guard }) => db.put('done', 1, { guard })))
  assert.equal((await cluster.settle(db.limit('k', { limit: 2, window: 60 }))).remaining, 1)
})

test('without a leader, operations reject with NO_LEADER as a put does, and count nothing', async (t) => {
  const cluster = await testCluster({ config: { plugins, log: { level: 'silent' } } })
  t.after(() => cluster.close())
  const { db, name } = await cluster.leader()
  const options = { limit: 5, window: 600, timeoutMs: 200 }
  await db.limit('k', options)
  cluster.partition([name])
  await cluster.advance(5000)
  const expected = { code: 'NO_LEADER', outcome: 'not-applied', retryable: true }
  await assert.rejects(db.put('k', 1, { timeoutMs: 200 }), expected)
  await assert.rejects(db.limit('k', options), expected)
  await assert.rejects(db.locks.list({ timeoutMs: 200 }), expected)
  cluster.heal()
  assert.equal((await db.limit('k', { ...options, timeoutMs: 10_000 })).remaining, 3)
})

test('a counter is no key of the users, and ends by itself', async (t) => {
  const cluster = await testCluster({ nodes: 1, config: { plugins, log: { level: 'silent' } } })
  t.after(() => cluster.close())
  const { db } = await cluster.leader()
  const { revision: after } = await db.status()
  assert.equal((await db.limit('k', { limit: 1, window: 2 })).ok, true)
  assert.equal((await db.limit('k', { limit: 1, window: 2 })).ok, false)
  const { revision } = await db.status()
  await cluster.until(async () => (await db.status()).revision > revision)
  assert.equal(await db.resetLimit('k'), false)
  await db.put('user', 1)
  for await (const { changes } of db.watch({ after })) {
    if (changes.length === 0) continue
    assert.deepEqual(
      changes.map(({ key }) => key),
      ['user'],
    )
    break
  }
})

test('invalid limits are refused before anything is proposed; the grant follows from the key', async (t) => {
  const db = await memoryNode(t, { plugins: { ...plugins, auth: { embedded: 'trusted' } } })
  const grants = [{ prefix: 'limits/login/', permissions: ['write'] }] as const
  const { token } = await db.tokens.create({ name: 'login', grants })
  const { lastIndex } = await db.status()
  const valid = { limit: 5, window: 60 }
  for (const [key, options, message] of [
    ['', valid, /key: found "", expected a non-empty string/],
    ['x'.repeat(513), valid, /key: found .* 512 bytes/],
    ['k', undefined, /options: found undefined/],
    ['k', { ...valid, limit: -1 }, /limit: found -1/],
    ['k', { ...valid, limit: 1.5 }, /limit: found 1.5/],
    ['k', { ...valid, window: '1m' }, /window: found "1m"/],
    ['k', { ...valid, window: 1e-4 }, /window: found 0.0001/],
    ['k', { limit: 5, windowMs: 1000 }, /found "windowMs".* Did you mean "window", in seconds\?/],
    ['k', { ...valid, algorithm: 'leaky' }, /algorithm: found "leaky"/],
  ] as const)
    await assert.rejects(db.limit(key, options as never), {
      code: 'INVALID_ARGUMENT',
      outcome: 'not-applied',
      message,
    })
  await assert.rejects(db.limit('api/ada', { ...valid, token }), { code: 'FORBIDDEN' })
  for (const algorithm of ['fixed-window', 'sliding-window', 'token-bucket'] as const) {
    for (const never of [
      { limit: 0 },
      { limit: 0, cost: 0 },
      { limit: 0, cost: -1 },
      { cost: 6, reserve: 9 },
    ]) {
      const options = { ...valid, ...never, algorithm, blockFor: 60, token }
      const refusal = { ok: false, remaining: 0, resetMs: 60_000, used: 0 }
      assert.deepEqual(await db.limit('login/ada', options), refusal)
      await assert.rejects(db.limit('api/ada', options), { code: 'FORBIDDEN' })
    }
  }
  assert.equal((await db.status()).lastIndex, lastIndex)
  assert.equal((await db.limit('login/ada', { ...valid, token })).remaining, 4)
  assert.equal(await db.resetLimit('login/ada', { token }), true)
})

const HOURLY = { limit: 2, window: 3600 }
const SMALL = { limits: { memoryBytes: 1 << 20 }, log: { level: 'silent' } } as const

/** Calls with new keys in bursts, until a whole burst finds no room. Returns the number of counters. */
async function crawl(db: Store, prefix: string, burst = 500): Promise<number> {
  for (let count = 0, from = 0; from < 20_000; from += burst) {
    const keys = Array.from({ length: burst }, (_, at) => `${prefix}${from + at}`.padEnd(500, 'x'))
    const results = await Promise.all(keys.map((key) => db.limit(key, { ...HOURLY, whenFull: 'refuse' })))
    const admitted = results.filter(({ ok }) => ok).length
    if (admitted === 0) return count
    count += admitted
  }
  return assert.fail('the counters have no bound')
}

/** The crawl leaves room for a short key. */
const longKey = (name: string): string => name.padEnd(512, '.')

test('H98: a crawl fills only the share of the counters, and known keys are still limited on every node', async (t) => {
  const cluster = await testCluster({ config: { ...SMALL, plugins } })
  t.after(() => cluster.close())
  const leader = await cluster.leader()
  const follower = cluster.nodes.find(({ name }) => name !== leader.name)!
  const { db } = follower
  const [ada, bob] = [longKey('ada'), longKey('bob')]
  await db.limit(ada, HOURLY)
  const count = await cluster.settle(crawl(db, 'ip/', 2000))
  const { usedBytes, quotaBytes } = (await db.status()).memory
  assert.ok(usedBytes > quotaBytes * 0.24 && usedBytes < quotaBytes * 0.27, `${usedBytes} bytes`)
  assert.ok(follower.metric('concord_coordination_limit_memory_ratio')! > 0.98)
  await db.put('session', 'x'.repeat(500_000))
  assert.equal(await cluster.settle(db.lock('job', () => 'ran')), 'ran')

  assert.equal((await leader.db.limit(ada, HOURLY)).used, 2)
  assert.equal((await db.limit(ada, { ...HOURLY, whenFull: 'allow' })).ok, false)
  assert.equal((await db.limit(ada, { ...HOURLY, blockFor: 7200 })).resetMs, 7_200_000)

  const { lastIndex } = await leader.db.status()
  await assert.rejects(leader.db.limit(bob, HOURLY), {
    code: 'MEMORY_FULL',
    outcome: 'not-applied',
    message: /limitsMemoryShare/,
  })
  const resetMs = 3_600_000
  assert.deepEqual(await leader.db.limit(bob, { ...HOURLY, whenFull: 'allow' }), {
    ok: true,
    remaining: 1,
    resetMs,
    used: 1,
  })
  assert.deepEqual(await leader.db.limit(bob, { ...HOURLY, whenFull: 'refuse' }), {
    ok: false,
    remaining: 0,
    resetMs,
    used: 2,
  })
  assert.equal((await leader.db.status()).lastIndex, lastIndex)
  for (const result of ['error', 'allow', 'refuse'])
    assert.equal(leader.metric('concord_coordination_limit_overflows_total', { result }), 1)

  assert.deepEqual(await cluster.settle(db.limits.resetPrefix({ prefix: 'ip/' })), { count })
  assert.equal((await leader.db.limit(bob, HOURLY)).used, 1)
})

test('a follower without room counts on a counter that it has not applied yet', async (t) => {
  const cluster = await testCluster({ config: { ...SMALL, plugins } })
  t.after(() => cluster.close())
  const leader = await cluster.leader()
  const { name } = cluster.nodes.find((node) => node.name !== leader.name)!
  await cluster.settle(crawl(leader.db, 'ip/'))
  await leader.db.resetLimit('ip/0'.padEnd(500, 'x'))
  await cluster.stop(name)
  const coordination = { limitsMemoryShare: 0.1, limitsWhenFull: 'allow' } as const
  const { db } = await cluster.start(name, {}, { ...SMALL, plugins: { coordination } })
  await db.ready()
  for (let call = 0; call < 3; call++) assert.equal((await db.limit('bob', HOURLY)).used, 1)
  cluster.partition([name])
  await leader.db.limit('ada', { ...HOURLY, cost: 2 })
  cluster.heal()
  assert.equal((await db.limit('ada', HOURLY)).ok, false)
})

test('when keys have filled the whole quota, existing counters still count and refuse', async (t) => {
  const coordination = { limitsMemoryShare: 0.9 }
  const db = await memoryNode(t, { plugins: { coordination }, limits: { memoryBytes: 4 << 20 } })
  // More than the reserve that each plugin has at the quota.
  await Promise.all(Array.from({ length: 2000 }, (_, at) => db.limit(longKey(String(at)), HOURLY)))
  await db.limit('ada', HOURLY)
  let keys = 0
  for (const size of [100_000, 2000, 1])
    while (await db.put(`k${keys++}`, 'x'.repeat(size)).catch(() => false));
  assert.equal((await db.limit('ada', HOURLY)).used, 2)
  assert.equal((await db.limit('ada', HOURLY)).ok, false)
  await assert.rejects(db.limit(longKey('bob'), HOURLY), {
    code: 'MEMORY_FULL',
    outcome: 'not-applied',
    message: /memory quota exceeded/,
  })
  assert.equal((await db.limit(longKey('bob'), { ...HOURLY, whenFull: 'allow' })).ok, true)
  assert.equal((await db.limit('ada', { ...HOURLY, cost: 0 })).used, 2)
  assert.equal(await db.resetLimit('ada'), true)
})

test('a burst on one new key needs room for only one counter', async (t) => {
  const db = await memoryNode(t, { ...SMALL, plugins })
  const options = { ...HOURLY, whenFull: 'allow' } as const
  const results = await Promise.all(Array.from({ length: 1000 }, () => db.limit(longKey('ada'), options)))
  assert.equal(results.filter(({ ok }) => ok).length, 2)
})

test('a listing shows what each algorithm counts now, and the blocks', async (t) => {
  const cluster = await testCluster({ nodes: 1, config: { plugins, log: { level: 'silent' } } })
  t.after(() => cluster.close())
  const { db } = await cluster.leader()
  const takeFromEach = async (cost: number): Promise<void> => {
    for (const algorithm of ALGORITHMS) await db.limit('k', { limit: 10, window: 10, algorithm, cost })
  }
  const listed = async () =>
    (await db.limits.list()).counters.map(({ key, algorithm, window, used, resetMs, blockedMs }) =>
      [key, algorithm, window, used, Math.ceil(resetMs / 1000), Math.ceil(blockedMs / 1000)].join(' '),
    )
  await takeFromEach(2)
  await cluster.advance(5000)
  await takeFromEach(8)
  await db.limit('k', { limit: 10, window: 10, blockFor: 60 })
  await cluster.advance(2500)
  assert.deepEqual(await listed(), [
    'k fixed-window 10 10 58 58',
    'k sliding-window 10 10 8 0',
    'k token-bucket 10 6 6 0',
  ])
  await cluster.advance(3000)
  assert.deepEqual(await listed(), [
    'k fixed-window 10 0 55 55',
    'k sliding-window 10 8 5 0',
    'k token-bucket 10 3 3 0',
  ])
})

test('listings and resets by prefix cover keys of all lengths in pages, within the grants of a token', async (t) => {
  const db = await memoryNode(t, { plugins: { ...plugins, auth: { embedded: 'trusted' } } })
  const inside = ['ip/', 'ip/😀\nf1', longKey('ip/'), ...Array.from({ length: 300 }, (_, at) => `ip/${at}`)]
  // The name of the counter of `ip` continues with "f".
  const outside = ['ip', 'iq/1', 'a/ip/1']
  for (const window of [600, 3600])
    await Promise.all([...inside, ...outside].map((key) => db.limit(key, { limit: 1, window })))
  const grants = [{ prefix: 'limits/ip/', permissions: ['read', 'write'] }] as const
  const { limits } = db.with({ token: (await db.tokens.create({ name: 'ip', grants })).token })

  const keys: string[] = []
  for (let after: string | undefined | null; after !== null;) {
    const page: LimitPage = await limits.list({ prefix: 'ip/', limit: 101, after })
    assert.equal(page.counters.length, 101)
    keys.push(...page.counters.map(({ key }) => key))
    after = page.next
  }
  assert.deepEqual(keys.toSorted(), [...inside, ...inside].toSorted())
  assert.deepEqual(await db.limits.list({ prefix: 'ipf' }), { counters: [], next: null })
  for (const after of ['1:af1', '4:ip.1f1', '4:iq/0f1']) {
    const { counters } = await limits.list({ prefix: 'ip/', after })
    assert.ok(counters.length > 0 && counters.every(({ key }) => key.startsWith('ip/')))
  }
  await assert.rejects(limits.list({ prefix: 'ip' }), { code: 'FORBIDDEN' })
  await assert.rejects(limits.resetPrefix({ all: true }), { code: 'FORBIDDEN' })
  await assert.rejects(limits.list({ prefix: 'ip/', after: 'ip/1' }), /after: found "ip\/1"/)
  await assert.rejects(limits.list({ prefix: 'ip/', after: null as never }), /after: found null/)
  await assert.rejects(limits.list({ prefix: 'ip/', limit: 1001 }), /limit: found 1001/)
  await assert.rejects(db.limits.resetPrefix({ prefix: 'x'.repeat(513) }), /prefix: found .* 512 bytes/)
  await assert.rejects(db.limits.resetPrefix({} as never), { code: 'INVALID_ARGUMENT' })

  assert.deepEqual(await limits.resetPrefix({ prefix: 'ip/' }), { count: inside.length })
  assert.deepEqual([...new Set((await db.limits.list()).counters.map(({ key }) => key))], outside)
})

test('blockFor refuses a key on every node, through a restart, until its time or a reset', async (t) => {
  const cluster = await testCluster({ config: { plugins, log: { level: 'silent' } } })
  t.after(() => cluster.close())
  const { db, name } = await cluster.leader()
  const options = { limit: 1, window: 1, blockFor: 20 }
  for (const key of ['ada', 'bob']) {
    assert.equal((await db.limit(key, options)).ok, true)
    assert.deepEqual(await db.limit(key, options), { ok: false, remaining: 0, resetMs: 20_000, used: 1 })
  }
  cluster.crash(name)
  await cluster.advance(3000)
  await cluster.start(name)
  await cluster.leader()
  for (const node of cluster.nodes) assert.equal((await node.db.limit('ada', options)).ok, false)
  const restarted = cluster.node(name).db
  await restarted.resetLimit('bob')
  assert.equal((await restarted.limit('bob', options)).ok, true)
  await cluster.advance(20_000)
  assert.equal((await restarted.limit('ada', options)).ok, true)
})
