// Rate limits in a cluster and on a node. limit-slice.test.ts has the algorithms.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ConcordError } from '../../../runtime/index.ts'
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
    ['k', { ...valid, limit: 0 }, /limit: found 0/],
    ['k', { ...valid, limit: 1.5 }, /limit: found 1.5/],
    ['k', { ...valid, window: '1m' }, /window: found "1m"/],
    ['k', { ...valid, window: 1e-4 }, /window: found 0.0001/],
    ['k', { limit: 5, windowMs: 1000 }, /found "windowMs".* Did you mean "window", in seconds\?/],
    ['k', { ...valid, cost: 6 }, /cost: found 6, expected at most the limit, 5/],
    ['k', { ...valid, algorithm: 'leaky' }, /algorithm: found "leaky"/],
  ] as const)
    await assert.rejects(db.limit(key, options as never), {
      code: 'INVALID_ARGUMENT',
      outcome: 'not-applied',
      message,
    })
  await assert.rejects(db.limit('api/ada', { ...valid, token }), { code: 'FORBIDDEN' })
  assert.equal((await db.status()).lastIndex, lastIndex)
  assert.equal((await db.limit('login/ada', { ...valid, token })).remaining, 4)
  assert.equal(await db.resetLimit('login/ada', { token }), true)
})

test('at the memory quota a new counter is an error, and reads and resets continue', async (t) => {
  const db = await memoryNode(t, { plugins, limits: { memoryBytes: 1 << 20 } })
  const options = { limit: 1, window: 3600 }
  const keyOf = (at: number): string => String(at).padEnd(512, 'x')
  const fill = async (): Promise<void> => {
    for (let from = 0; from < 5000; from += 100)
      await Promise.all(Array.from({ length: 100 }, (_, at) => db.limit(keyOf(from + at), options)))
  }
  await assert.rejects(fill(), { code: 'MEMORY_FULL', outcome: 'not-applied' })
  assert.equal((await db.limit(keyOf(0), { ...options, cost: 0 })).used, 1)
  assert.equal(await db.resetLimit(keyOf(0)), true)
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
