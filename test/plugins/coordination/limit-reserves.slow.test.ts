// Calls of a rate limit that need no write: refusals, and permits that a process has taken in advance.

import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'
import type { LimitOptions } from '../../../plugins/coordination/index.ts'
import type { Config, Store } from '../../../runtime/index.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { memoryNode } from '../../support/node.ts'

const ALGORITHMS = ['fixed-window', 'sliding-window', 'token-bucket'] as const
const plugins = { coordination: true } as const

async function clusterOf(t: TestContext, more: Config['plugins'] = {}) {
  const cluster = await testCluster({
    config: { plugins: { ...plugins, ...more }, log: { level: 'silent' } },
  })
  t.after(() => cluster.close())
  const { name } = await cluster.leader()
  const stores = cluster.nodes.map(({ db }) => db)
  const follower = cluster.nodes.find((node) => node.name !== name)!
  return { cluster, stores, leader: cluster.node(name).db, follower }
}

const entriesOf = async (db: Store): Promise<number> => (await db.status()).commitIndex

async function admitted(db: Store, key: string, options: LimitOptions, calls: number): Promise<number> {
  let count = 0
  for (let call = 0; call < calls; call++) if ((await db.limit(key, options)).ok) count++
  return count
}

test('a refusal adds nothing to the log on any member, and answers as the command does', async (t) => {
  const { cluster, stores, leader } = await clusterOf(t)
  for (const algorithm of ALGORITHMS) {
    const rate = { limit: 2, window: 600, algorithm }
    assert.equal(await cluster.settle(admitted(leader, 'k', rate, 2)), 2)
    await cluster.advance(300)
    const before = await entriesOf(leader)
    for (const db of stores) assert.equal(await cluster.settle(admitted(db, 'k', rate, 20)), 0)
    const read = await cluster.settle(leader.limit('k', rate))
    assert.equal(await entriesOf(leader), before)
    const written = await cluster.settle(leader.limit('k', { ...rate, requestId: algorithm }))
    assert.deepEqual({ ...read, resetMs: 0 }, { ...written, resetMs: 0 })
    assert.ok(read.resetMs >= written.resetMs && read.resetMs < written.resetMs + 100)
  }
})

test('a member that lags refuses neither after a reset nor for a revoked token', async (t) => {
  const { cluster, leader, follower } = await clusterOf(t, { auth: { embedded: 'trusted' } })
  const rate = { limit: 1, window: 600 }
  const grants = [{ prefix: 'limits/', permissions: ['write' as const] }]
  const { token } = await cluster.settle(leader.tokens.create({ name: 'app', grants }))
  const narrow = follower.db.with({ token })
  const callAfter = async (change: () => Promise<unknown>, db: Store = narrow) => {
    await cluster.advance(300)
    cluster.partition([follower.name])
    await cluster.settle(change())
    const call = db.limit('k', rate)
    call.catch(() => undefined)
    await cluster.advance(1)
    cluster.heal()
    return cluster.settle(call)
  }
  assert.equal(await cluster.settle(admitted(narrow, 'k', rate, 3)), 1)
  // A call with a token catches up while it is authorized, so only one without depends on the read of the counter.
  for (const db of [narrow, follower.db]) {
    assert.equal((await callAfter(() => leader.resetLimit('k'), db)).ok, true)
    assert.equal(await cluster.settle(admitted(db, 'k', rate, 2)), 0)
  }
  await assert.rejects(
    callAfter(() => leader.tokens.revoke({ id: token })),
    { code: 'UNAUTHORIZED' },
  )
})

test('a full counter keeps the order of calls, and still checks guards and begins blocks', async (t) => {
  const db = await memoryNode(t, { plugins })
  const take = { key: 'k', limit: 1, window: 600 }
  await db.limits.take(take)
  const [before, , after] = await Promise.all([
    db.limits.take(take),
    db.limits.reset({ key: 'k' }),
    db.limits.take(take),
  ])
  assert.deepEqual([before.ok, after.ok], [false, true])
  const guard = { key: 'gone', createRevision: 1 }
  await assert.rejects(db.limits.take({ ...take, guard }), { code: 'GUARD_FAILED' })
  await assert.rejects(db.with({ guard }).limits.take(take), { code: 'GUARD_FAILED' })
  await db.limits.take({ ...take, blockFor: 6000 })
  assert.ok((await db.limits.take(take)).resetMs > 600_000)
})

test('members with a reserve admit the whole limit with a fraction of the writes', async (t) => {
  const { cluster, stores, leader } = await clusterOf(t)
  const rate = { limit: 1000, window: 600, reserve: 20 }
  assert.equal((await cluster.settle(leader.limit('cold', rate))).used, 1)
  assert.equal((await cluster.settle(leader.limit('cold', { ...rate, cost: 0 }))).used, 1)
  const before = await entriesOf(leader)
  const counts = await cluster.settle(Promise.all(stores.map((db) => admitted(db, 'k', rate, 400))))
  const sum = counts.reduce((all, count) => all + count)
  assert.ok(sum <= 1000 && sum >= 1000 - 3 * 19, String(sum))
  assert.ok((await entriesOf(leader)) - before < 200)
})

test('calls at the same time share the writes of a reserve, and waste none of it', async (t) => {
  const { cluster, leader } = await clusterOf(t)
  for (const algorithm of ['fixed-window', 'sliding-window'] as const) {
    const rate = { limit: 10_000, window: 600, algorithm, reserve: 20 }
    await cluster.settle(admitted(leader, 'k', rate, 40))
    const results = await cluster.settle(
      Promise.all(Array.from({ length: 300 }, () => leader.limit('k', rate))),
    )
    assert.equal(new Set(results.map(({ used }) => used)).size, 300)
    const { used } = await cluster.settle(leader.limit('k', { ...rate, cost: 0 }))
    assert.ok(used >= 340 && used < 360, String(used))
  }
})

for (const algorithm of ALGORITHMS) {
  test(`a ${algorithm} with reserves admits no more than its limit, whenever the permits are used`, async (t) => {
    const { cluster, leader: db } = await clusterOf(t)
    const [limit, windowMs] = [320, 16_000]
    const rate = { limit, window: windowMs / 1000, algorithm, reserve: 16 }
    /** Each admitted call took effect between the first two times. */
    const calls: { fromMs: number; toMs: number; endMs: number }[] = []
    const call = async (options: LimitOptions) => {
      const fromMs = cluster.now
      const { ok, resetMs } = await db.limit('k', options)
      if (ok) calls.push({ fromMs, toMs: cluster.now, endMs: cluster.now + resetMs })
    }
    const burst = (count: number, options: LimitOptions) =>
      cluster.settle(Promise.all(Array.from({ length: count }, () => call(options))))
    const plain = { ...rate, reserve: 1 }
    // The 16th call takes 15 permits. They are used late, while other calls take all that the store gives.
    for (let at = 0; at < 16; at++) await burst(1, rate)
    const takenMs = cluster.now
    await cluster.advance(900)
    const usedMs = cluster.now
    await burst(15, rate)
    assert.ok(calls.length === 31 && calls.at(-1)!.toMs === usedMs, 'the permits need no round trip')
    await burst(limit, plain)
    await cluster.advance(takenMs + windowMs + 100 - cluster.now)
    await burst(limit, plain)
    await cluster.advance(2000)
    await burst(limit, plain)
    assert.ok(calls.length > 2 * limit - 32)
    for (const { fromMs, endMs } of calls) {
      const later = calls.filter((other) => other.fromMs >= fromMs).sort((a, b) => a.toMs - b.toMs)
      if (algorithm === 'fixed-window')
        assert.ok(calls.filter((other) => Math.abs(other.endMs - endMs) < 200).length <= limit)
      else if (algorithm === 'sliding-window')
        assert.ok(later.filter(({ toMs }) => toMs < fromMs + windowMs - 1).length <= limit)
      else
        later.forEach(({ toMs }, at) => assert.ok(at + 1 <= limit + ((toMs - fromMs + 1) * limit) / windowMs))
    }
  })
}

test('a reset and a block reach a reserve within a second, and its permits outlast a pause', async (t) => {
  const { cluster, leader, follower } = await clusterOf(t)
  const rate = { limit: 1000, window: 600, reserve: 20 }
  const used = async () => (await cluster.settle(leader.limit('k', { ...rate, cost: 0 }))).used
  const calls = (count: number) => cluster.settle(admitted(follower.db, 'k', rate, count))
  await calls(40)
  const taken = await used()
  assert.ok(taken > 42)
  await cluster.advance(5000)
  await calls(2)
  assert.equal(await used(), taken + 1)

  await cluster.settle(leader.resetLimit('k'))
  await cluster.advance(1000)
  await calls(2)
  assert.ok((await used()) >= 2)

  await calls(40)
  await cluster.settle(leader.limit('k', { limit: 1000, window: 600, cost: 1000, blockFor: 60 }))
  await cluster.advance(1000)
  assert.equal(await calls(3), 0)
})

test('permits that are too few for one call serve the next ones', async (t) => {
  const { cluster, leader } = await clusterOf(t)
  const rate = { limit: 100_000, window: 600, algorithm: 'sliding-window', reserve: 20 } as const
  assert.equal(await cluster.settle(admitted(leader, 'k', { ...rate, cost: 11 }, 20)), 20)
  const { used } = await cluster.settle(leader.limit('k', { ...rate, cost: 0 }))
  assert.ok(used >= 220 && used < 240, String(used))
})

test('a count that is set for a shorter time, as a block, ends the permits of a reserve', async (t) => {
  const { cluster, leader, follower } = await clusterOf(t)
  const add = () => cluster.settle(follower.db.limits.add({ key: 'k', ttl: 600, reserve: 20, limit: 1000 }))
  for (let call = 0; call < 40; call++) await add()
  await cluster.settle(leader.limits.count({ key: 'k', mode: 'set', by: 1001, ttl: 60 }))
  await cluster.advance(1000)
  assert.equal((await add()).count, 1002)
})

test('a reserve serves only its own caller, no guarded call, and refuses bad sizes', async (t) => {
  const db = await memoryNode(t, { plugins: { ...plugins, auth: { embedded: 'trusted' } } })
  const rate = { limit: 1000, window: 600, reserve: 20 }
  const { token } = await db.tokens.create({
    name: 'other',
    grants: [{ prefix: 'app/', permissions: ['write'] }],
  })
  await db.put('lease', 1)
  const guarded = db.with({ guard: (await db.getEntry('lease'))! })
  for (const store of [db, guarded]) await admitted(store, 'k', rate, 40)
  await db.delete('lease')
  await assert.rejects(guarded.limit('k', rate), { code: 'GUARD_FAILED' })
  await assert.rejects(db.with({ token }).limit('k', rate), { code: 'FORBIDDEN' })
  await assert.rejects(db.limit('k', { ...rate, token }), { code: 'FORBIDDEN' })
  await assert.rejects(db.limit('k', { ...rate, signal: AbortSignal.abort() }), { name: 'AbortError' })
  for (const reserve of [0, 1.5, '20', null])
    await assert.rejects(db.limit('k', { ...rate, reserve: reserve as number }), {
      code: 'INVALID_ARGUMENT',
      message: /reserve/,
    })
})
