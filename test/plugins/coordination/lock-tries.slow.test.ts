// Callers that do not wait for a lock, and callers that disagree on its permits, on the simulated clock.

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { definePlugin, ConcordError } from '../../../engine/plugin.ts'
import type { Concord } from '../../../runtime/index.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { coordinated, track } from './lock-fixture.ts'

const ttl = 3600
const HELD = { code: 'LOCK_HELD', outcome: 'not-applied' }

/** Undefined if the lock is held. */
const tryLock = (db: Concord, permits = 1) =>
  db.lock('job', { ttl, permits, waitMs: 0 }).catch((error: ConcordError) => {
    assert.equal(error.code, 'LOCK_HELD')
    return undefined
  })

const revisionOf = async (db: Concord): Promise<number> =>
  (await db.txn({ success: [{ op: 'get', key: 'any' }] })).revision

describe('a try', () => {
  test('writes once if the lock is free, and nothing if it is held', async (t) => {
    const { cluster, leader, a } = await coordinated(t)
    const before = await revisionOf(leader.db)
    await a.db.lock('job', { ttl, waitMs: 0 })
    for (const { db } of cluster.nodes) await assert.rejects(db.lock('job', { waitMs: 0 }), HELD)
    assert.equal(await revisionOf(leader.db), before + 1)
    assert.equal(a.metric('concord_coordination_lock_requests_total', { result: 'refused' }), 1)
  })

  test('in a burst at one node writes only if it gets a permit', async (t) => {
    const { leader, a } = await coordinated(t)
    const before = await revisionOf(leader.db)
    const locks = await Promise.all(Array.from({ length: 50 }, () => tryLock(a.db, 3)))
    assert.equal(locks.filter(Boolean).length, 3)
    assert.equal(await revisionOf(leader.db), before + 3)
  })

  test('that loses a race with another node has no ticket when it is refused', async (t) => {
    const { cluster, leader } = await coordinated(t)
    const answers = await Promise.all(
      cluster.nodes.map(({ db, name }) => db.locks.enqueue({ name: 'job', id: name, ttl, isTry: true })),
    )
    assert.deepEqual(answers.map(({ state }) => state).sort(), ['held', 'refused', 'refused'])
    const [info] = await leader.db.locks.list()
    assert.deepEqual([info!.holders.length, info!.waiting], [1, 0])
  })

  test('whose turn comes before its ticket is removed takes the lock', async (t) => {
    const { cluster, leader, a } = await coordinated(t)
    await a.db.lock('warm-up', () => {})
    for (let afterMs = 0; afterMs < 8; afterMs += 0.5) {
      const first = leader.db.locks.enqueue({ name: 'job', id: 'first', ttl })
      const second = track(a.db.locks.enqueue({ name: 'job', id: 'second', ttl, isTry: true }))
      await first
      await cluster.advance(afterMs)
      await leader.db.locks.release({ name: 'job', id: 'first' })
      const wasFirstInQueue = (await leader.db.get('locks/job/second')) !== undefined
      await cluster.until(() => second.isDone)
      if (wasFirstInQueue) assert.equal(second.value!.state, 'held', `released after ${afterMs} ms`)
      await leader.db.locks.release({ name: 'job', id: 'second' })
      await cluster.advance(50)
    }
  })

  for (const permits of [1, 3]) {
    test(`in a stream at all nodes is refused only while ${permits} others have the lock (H97)`, async (t) => {
      const { cluster } = await coordinated(t)
      const calls: { fromMs: number; toMs: number; hasHeld: boolean }[] = []
      for (let at = 0; at < 150; at++) {
        const call = { fromMs: cluster.now, toMs: Infinity, hasHeld: false }
        calls.push(call)
        void tryLock(cluster.nodes[at % 3]!.db, permits).then(async (lock) => {
          call.hasHeld = lock !== undefined
          await lock?.release()
          call.toMs = cluster.now
        })
        await cluster.advance(0.4)
      }
      await cluster.until(() => calls.every(({ toMs }) => toMs < Infinity))
      const holders = calls.filter(({ hasHeld }) => hasHeld)
      assert.ok(holders.length < calls.length)
      for (const call of calls.filter(({ hasHeld }) => !hasHeld)) {
        const beside = holders.filter(({ fromMs, toMs }) => fromMs <= call.toMs && toMs >= call.fromMs)
        assert.ok(beside.length >= permits, JSON.stringify(call))
      }
      assert.deepEqual(await cluster.nodes[0]!.db.locks.list(), [])
    })
  }

  test('at a follower that has not seen the release yet gets the lock', async (t) => {
    const { cluster, leader, a } = await coordinated(t)
    const lock = await leader.db.lock('job', { ttl })
    await assert.rejects(a.db.lock('job', { waitMs: 0 }), HELD)
    cluster.partition([a.name])
    await cluster.settle(lock.release())
    await assert.rejects(a.db.lock('job', { waitMs: 0, timeoutMs: 100 }), { code: /NO_LEADER|TIMEOUT/ })
    cluster.heal()
    await a.db.lock('job', { waitMs: 0 })
  })

  test('that is repeated with its id finds its lock again', async (t) => {
    const { a, b } = await coordinated(t)
    const attempt = { name: 'job', id: 'mine', ttl, isTry: true }
    const first = await a.db.locks.enqueue(attempt)
    assert.equal(first.state, 'held')
    for (const { db } of [a, b]) assert.deepEqual(await db.locks.enqueue(attempt), first)
  })

  test('is refused by more holders than one transaction can read', async (t) => {
    const cluster = await testCluster({
      nodes: 1,
      config: { limits: { batch: 2 }, plugins: { coordination: true } },
    })
    t.after(() => cluster.close())
    const { db } = await cluster.leader()
    for (let count = 0; count < 5; count++) assert.ok(await tryLock(db, 5))
    assert.equal(await tryLock(db, 5), undefined)
  })
})

describe('callers that disagree on the permits', () => {
  test('each enter while fewer than their own number hold the lock', async (t) => {
    const { cluster, leader, a, b } = await coordinated(t)
    const held = [await tryLock(a.db, 2), await tryLock(b.db, 2)]
    assert.equal(await tryLock(a.db, 2), undefined)
    held.push(await tryLock(b.db, 4))
    const [info] = await leader.db.locks.list()
    assert.deepEqual([info!.holders.length, info!.permits], [3, 4])

    const lower = track(a.db.lock('job', { ttl, permits: 2 }))
    await cluster.advance(50)
    assert.equal(await tryLock(b.db, 9), undefined, 'a try does not pass a waiter')
    const higher = track(a.db.lock('job', { ttl, permits: 9 }))
    await cluster.settle(held.pop()!.release())
    await cluster.advance(50)
    assert.deepEqual([lower.isDone, higher.isDone], [false, false])
    await cluster.settle(held.pop()!.release())
    await cluster.advance(50)
    assert.ok(lower.value && higher.value)
  })

  test('never hold the lock beside a caller with one permit', async (t) => {
    const { cluster, a, b } = await coordinated(t)
    const shared = await a.db.lock('job', { ttl, permits: 3 })
    const alone = track(b.db.lock('job', { ttl }))
    await cluster.advance(50)
    const later = track(a.db.lock('job', { ttl, permits: 3 }))
    await cluster.advance(50)
    assert.deepEqual([alone.isDone, later.isDone], [false, false])
    await cluster.settle(shared.release())
    await cluster.advance(50)
    assert.deepEqual([alone.isDone, later.isDone], [true, false])
    await cluster.settle(alone.value!.release())
    await cluster.advance(50)
    assert.ok(later.value)
  })
})

test('a lock fails with the refusal of a tap that keeps the plugin from reading the queues', async (t) => {
  let isRefusing = true
  const policy = definePlugin({
    name: 'policy',
    version: '1.0.0',
    apiVersion: 1,
    setup: (ctx) =>
      ctx.hooks.authorize.tap(({ caller, operation }) => {
        if (isRefusing && caller === 'plugin' && operation === 'entries')
          throw new ConcordError('FORBIDDEN', 'no calls of plugins')
      }),
  })
  const config = { use: [policy], plugins: { coordination: true, policy: true } }
  const cluster = await testCluster({ nodes: 1, config })
  t.after(() => cluster.close())
  const { db } = await cluster.leader()
  for (const waitMs of [undefined, 0])
    await assert.rejects(db.lock('job', { ttl, waitMs }), {
      code: 'FORBIDDEN',
      message: /no calls of plugins/,
    })
  isRefusing = false
  await cluster.advance(6000)
  await db.lock('job', { waitMs: 0 })
})
