// Locks and semaphores on the simulated clock.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { describe, test } from 'node:test'
import type { LockOptions } from '../../../plugins/coordination/index.ts'
import { memoryNode } from '../../support/node.ts'
import { holdTimeDuringRealWork } from '../../support/real-work.ts'
import { MemoryPlace } from '../../system/rights/fixture.ts'
import { coordinated, track } from './lock-fixture.ts'

holdTimeDuringRealWork()

describe('a lock', () => {
  test('waits for its own timeoutMs if it has no waitMs, unlike a candidate', async (t) => {
    const { cluster, leader } = await coordinated(t, 1)
    const { db } = leader
    await db.lock('job')
    const limited = track(db.lock('job', { timeoutMs: 2000 }))
    const longer = track(db.lock('job', { timeoutMs: 2000, waitMs: 9000 }))
    const endless = track(db.with({ timeoutMs: 2000 }).lock('job'))
    await db.elect('job', { timeoutMs: 2000, onError: assert.ifError })
    await cluster.advance(1900)
    assert.equal(limited.isDone, false)
    await cluster.advance(3000)
    assert.deepEqual([limited.error?.code, longer.isDone, endless.isDone], ['LOCK_HELD', false, false])
    assert.equal((await db.locks.list())[0]!.waiting, 3)
    await assert.rejects(db.lock('job', { timeoutMs: -1 }), { code: 'INVALID_OPTION', message: /timeoutMs/ })
  })

  test('has a TTL of at most an hour, as has an election', async (t) => {
    const { db } = (await coordinated(t, 1)).leader
    const refusal = { code: 'INVALID_TTL', message: /found 3601, expected seconds from 0.1 to 3600/ }
    await assert.rejects(db.lock('job', { ttl: 3601 }), refusal)
    await assert.rejects(db.elect('job', { ttl: 3601 }), refusal)
    await db.lock('job', { ttl: 3600 })
    assert.equal((await db.locks.enqueue({ name: 'other', id: 'a', ttl: 86_400 })).state, 'held')
  })

  test('takes two commands without contention, and leaves no key', async (t) => {
    const { db } = (await coordinated(t, 1)).leader
    const before = await db.status()
    assert.equal(await db.lock('job', ({ token }) => token), before.revision + 1)
    const after = await db.status()
    assert.deepEqual([after.lastIndex - before.lastIndex, after.keys], [2, 0])
    await assert.rejects(
      db.lock('job', () => Promise.reject(new Error('own'))),
      /own/,
    )
    assert.deepEqual(await db.locks.list(), [])
  })

  test('passes on in the order of arrival, with rising tokens and one wake-up each', async (t) => {
    const { cluster, leader, a, b } = await coordinated(t)
    const first = await leader.db.lock('job', { value: 'first' })
    const order: number[] = []
    const tokens = [first.token]
    const sections: Promise<void>[] = []
    for (let at = 0; at < 6; at++) {
      const { db } = [a, b, leader][at % 3]!
      sections.push(
        db.lock('job', { ttl: 1 }, async ({ token }) => {
          order.push(at)
          tokens.push(token)
          await cluster.advance(20)
          order.push(at)
        }),
      )
      await cluster.advance(20)
    }
    await cluster.advance(1500)
    const [info] = await a.db.locks.list()
    assert.deepEqual([info!.name, info!.holders[0]!.value, info!.waiting], ['job', 'first', 6])
    assert.equal(a.metric('concord_coordination_lock_waiters'), 6)
    await cluster.settle(first.release())
    await Promise.all(sections)
    assert.deepEqual(order, [0, 0, 1, 1, 2, 2, 3, 3, 4, 4, 5, 5])
    assert.deepEqual(
      tokens.slice(1),
      info!.waiters.map(({ token }) => token),
    )
    assert.deepEqual(
      tokens,
      [...new Set(tokens)].toSorted((x, y) => x - y),
    )
    for (const node of cluster.nodes) assert.equal(node.metric('concord_coordination_lock_wakeups_total'), 2)
  })

  test('is independent of locks whose names extend its own, and of other keys below locks/', async (t) => {
    const { db } = (await coordinated(t, 1)).leader
    await db.putMany(['locks/a', 'locks/a/mine'].map((key) => ({ key, value: 'not a ticket' })))
    for (const name of ['a/b', 'a', 'a/']) await db.lock(name, { waitMs: 0 })
    const names = async (input: object) => (await db.locks.list(input)).map(({ name }) => name)
    assert.deepEqual(await names({}), ['a', 'a/', 'a/b'])
    assert.deepEqual(await names({ name: 'a' }), ['a'])
    assert.deepEqual(await names({ after: 'a', limit: 1 }), ['a/'])
  })

  test('held, aborted, overloaded and without a quorum are different answers, and leave no ticket', async (t) => {
    const { cluster, leader, a } = await coordinated(t, 3, { coordination: { waitersPerLock: 1 } })
    await leader.db.lock('job')
    await assert.rejects(a.db.lock('job', { waitMs: 0 }), { code: 'LOCK_HELD', outcome: 'not-applied' })
    const startedMs = cluster.now
    await assert.rejects(a.db.lock('job', { waitMs: 300 }), { code: 'LOCK_HELD' })
    assert.ok(cluster.now - startedMs >= 300 && cluster.now - startedMs < 350)
    for (const afterMs of [0.1, 50]) {
      const abort = new AbortController()
      const waiter = track(a.db.lock('job', { signal: abort.signal }))
      await cluster.advance(afterMs)
      if (afterMs > 1) await assert.rejects(a.db.lock('job'), { code: 'OVERLOADED' })
      abort.abort()
      await cluster.advance(50)
      assert.equal(waiter.error?.name, 'AbortError')
      assert.equal((await leader.db.locks.list())[0]!.waiting, 0)
    }
    // Longer than any election timeout, after which the node knows of no leader.
    const cutOff = track(a.db.lock('job', { waitMs: 2500, timeoutMs: 200 }))
    await cluster.advance(50)
    cluster.partition([a.name])
    await cluster.until(() => cutOff.isDone)
    assert.equal(cutOff.error?.code, 'NO_LEADER')
    await assert.rejects(a.db.lock('free', { timeoutMs: 200 }), { code: 'NO_LEADER' })
  })

  test('refuses bad input before anything is proposed', async (t) => {
    const { db } = (await coordinated(t, 1)).leader
    const { lastIndex } = await db.status()
    for (const name of ['', 'ü'.repeat(257), '\ud800', 1, undefined])
      await assert.rejects(db.lock(name as string), {
        code: 'INVALID_ARGUMENT',
        message: /^lock: name: found/,
      })
    for (const ttl of [0, 0.01, NaN, 1e6, '5'])
      await assert.rejects(db.lock('a', { ttl: ttl as number }), { code: 'INVALID_TTL' })
    for (const options of [
      { permits: 0 },
      { permits: 1.5 },
      { waitMs: -1 },
      { wait: 1 },
      { signal: 1 },
      null,
    ])
      await assert.rejects(db.lock('a', options as LockOptions), { code: 'INVALID_OPTION' })
    await assert.rejects(db.lock('a', { value: 'x'.repeat(5000) }), { code: 'VALUE_TOO_LARGE' })
    await assert.rejects(db.lock('a', {}, 1 as never), { code: 'INVALID_ARGUMENT' })
    await assert.rejects(db.lock('a', (() => {}) as never, { ttl: 5 } as never), /the options come before it/)
    await assert.rejects(db.locks.enqueue({ name: 'a', id: 'b/c' }), { code: 'INVALID_ARGUMENT' })
    await assert.rejects(db.elect('a', { onLeader: 1 as never }), { code: 'INVALID_OPTION' })
    assert.equal((await db.status()).lastIndex, lastIndex)
  })

  test('needs the grant that follows from its name, and is lost with it', async (t) => {
    const { cluster, leader } = await coordinated(t, 1, { auth: { embedded: 'trusted' } })
    const { db } = leader
    const grants = [{ prefix: 'locks/job/', permissions: ['read', 'write', 'delete'] }] as const
    const { id, token } = await db.tokens.create({ name: 'worker', grants })
    await assert.rejects(db.lock('other', { token }), { code: 'FORBIDDEN' })
    const lock = await db.with({ token }).lock('job', { ttl: 1 })
    const waiter = track(db.lock('job', { ttl: 1, token }))
    await cluster.advance(1500)
    assert.deepEqual([lock.signal.aborted, waiter.isDone], [false, false])
    await db.tokens.revoke({ id })
    await cluster.advance(400)
    assert.deepEqual([lock.signal.reason.cause.code, waiter.error?.code], ['UNAUTHORIZED', 'UNAUTHORIZED'])
  })

  test('a renewal in progress during the release neither reports a loss nor revives it', async (t) => {
    const { cluster, a } = await coordinated(t)
    for (const offsetMs of [-0.1, 0, 0.1, 1]) {
      const startedMs = cluster.now
      const lock = await a.db.lock('job', { ttl: 0.3 })
      await cluster.advance(startedMs + 100 + offsetMs - cluster.now)
      await cluster.settle(lock.release())
      await cluster.advance(20)
      assert.deepEqual(await a.db.locks.list(), [])
      await cluster.advance(300)
      assert.equal(lock.signal.aborted, false)
    }
  })

  test('that was broken during its function is reported as lost', async (t) => {
    const { db } = (await coordinated(t, 1)).leader
    const section = db.lock('job', async () => {
      const [info] = await db.locks.list()
      await db.locks.release({ name: 'job', id: info!.holders[0]!.id })
    })
    await assert.rejects(section, { code: 'LOCK_LOST', message: /was deleted/ })
  })

  test('a closing store aborts its holder, and releases when the function has ended', async (t) => {
    const { cluster, leader, a } = await coordinated(t)
    const events: string[] = []
    const holder = track(
      a.db.lock('job', async ({ signal }) => {
        await once(signal, 'abort')
        await cluster.advance(200)
        events.push('ended')
      }),
    )
    await cluster.advance(50)
    const own = track(a.db.lock('job'))
    const next = leader.db.lock('job', { waitMs: 1000 }, () => events.push('next'))
    await cluster.advance(50)
    await a.db.close()
    await next
    assert.deepEqual(
      [events, holder.error?.code, own.error?.code],
      [['ended', 'next'], 'LOCK_LOST', 'STOPPED'],
    )
  })
})

describe('under faults', () => {
  test('H87: a holder that is cut off aborts before the lock passes on, and its release returns at once', async (t) => {
    for (const who of ['a', 'leader'] as const) {
      const { cluster, b, ...nodes } = await coordinated(t)
      const events: string[] = []
      let reason = new Error()
      const holder = track(
        nodes[who].db.lock('job', { ttl: 3 }, async ({ signal }) => {
          await once(signal, 'abort')
          reason = signal.reason
          events.push('aborted')
          throw new Error('own')
        }),
      )
      await cluster.advance(1100)
      const next = b.db.lock('job', () => events.push(`next after ${holder.error?.message}`))
      await cluster.advance(50)
      cluster.partition([nodes[who].name])
      await next
      assert.deepEqual(events, ['aborted', 'next after own'])
      assert.match(reason.message, /"job" is lost: no renewal was confirmed for 2700 ms/)
      await cluster.close()
    }
  })

  test('H88: a dead holder is replaced within TTL + 0.5 s, also across a change of leader', async (t) => {
    const { cluster, leader, a } = await coordinated(t)
    await leader.db.lock('job', { ttl: 3 })
    const diedMs = cluster.now
    const next = a.db.lock('job')
    await cluster.advance(20)
    cluster.crash(leader.name)
    await next
    assert.ok(cluster.now - diedMs > 2900 && cluster.now - diedMs < 3500, `${cluster.now - diedMs} ms`)
  })

  test('a caller joins the queue again if a new leader has overwritten its ticket', async (t) => {
    const { cluster, leader } = await coordinated(t)
    cluster.partition([leader.name])
    const caller = track(leader.db.lock('job', { timeoutMs: 30_000 }, () => 'granted'))
    await cluster.advance(5000)
    cluster.heal()
    await cluster.advance(5000)
    assert.deepEqual(caller, { value: 'granted', isDone: true })
  })

  test('a paused holder is replaced, and learns of the loss before its function can succeed', async (t) => {
    const { cluster, a, b } = await coordinated(t)
    const proceed = Promise.withResolvers<void>()
    const holder = track(a.db.lock('job', { ttl: 1 }, () => proceed.promise))
    await cluster.advance(50)
    const waiter = track(a.db.lock('job', { ttl: 1 }))
    await cluster.advance(50)
    cluster.pause(a.name)
    const next = await b.db.lock('job')
    await cluster.advance(200)
    proceed.resolve()
    cluster.resume(a.name)
    await cluster.advance(500)
    assert.equal(holder.error?.code, 'LOCK_LOST')
    assert.match(holder.error.message, /this process was paused/)
    assert.equal(waiter.isDone, false)
    await cluster.settle(next.release())
    await cluster.until(() => waiter.isDone, 100)
    assert.ok(waiter.value!.token > next.token, 'the paused waiter has joined the queue again')
  })

  test('H87: the guard of a paused holder fails after its TTL, even without a successor', async (t) => {
    const { cluster, a, b } = await coordinated(t)
    const { guard } = await a.db.lock('job', { ttl: 1 })
    await cluster.advance(1200)
    await a.db.put('result', 'in time', { guard })
    cluster.pause(a.name)
    await cluster.advance(1010)
    const late = assert.rejects(a.db.put('result', 'late', { guard }), { code: 'GUARD_FAILED' })
    cluster.resume(a.name)
    await late
    assert.equal(await b.db.get('result'), 'in time')
  })

  test('one Raft election costs no lock and no place at the default TTL', async (t) => {
    const { cluster, leader, a, b } = await coordinated(t)
    const lock = await a.db.lock('job')
    const waiter = track(b.db.lock('job'))
    // The renewals are on their way when the leader stalls.
    await cluster.advance(3300)
    const { token } = (await a.db.locks.list())[0]!.waiters[0]!
    cluster.pause(leader.name)
    await cluster.advance(8000)
    cluster.resume(leader.name)
    await cluster.advance(500)
    assert.deepEqual([lock.signal.aborted, waiter.isDone], [false, false])
    await cluster.settle(lock.release())
    await cluster.until(() => waiter.isDone, 100)
    assert.equal(waiter.value!.token, token)
  })

  test('H88: a restart does not refill the TTL of a dead holder', async (t) => {
    const { cluster, leader } = await coordinated(t, 1)
    await leader.db.lock('job', { ttl: 3 })
    const diedMs = cluster.now
    cluster.crash(leader.name)
    await cluster.advance(2000)
    await (await cluster.start(leader.name)).db.lock('job')
    assert.ok(cluster.now - diedMs > 2900 && cluster.now - diedMs < 3500, `${cluster.now - diedMs} ms`)
  })

  test('an acquisition whose answer is lost is found again, or undone', async (t) => {
    const { cluster, leader, a } = await coordinated(t)
    const attempt = { name: 'job', id: 'mine' }
    assert.deepEqual(await a.db.locks.enqueue(attempt), await leader.db.locks.enqueue(attempt))
    await a.db.locks.release(attempt)
    const { lastIndex } = await leader.db.status()
    const lost = track(a.db.lock('job', { ttl: 600, timeoutMs: 100 }))
    while ((await leader.db.status()).lastIndex === lastIndex) await cluster.advance(0.05)
    cluster.partition([a.name])
    await cluster.advance(500)
    assert.equal(lost.error?.code, 'TIMEOUT')
    assert.equal((await leader.db.locks.list()).length, 1)
    cluster.heal()
    await leader.db.lock('job', { waitMs: 15_000 })
  })

  test('H89: a late release with its fencing token spares a later acquisition with the same id', async (t) => {
    const { locks } = (await coordinated(t, 1)).leader.db
    const attempt = { name: 'job', id: 'mine' }
    const first = { ...attempt, fencingToken: (await locks.enqueue(attempt)).token }
    await locks.renew(first)
    assert.deepEqual(await locks.release(first), { released: true })
    assert.deepEqual(await locks.release(first), { released: false })
    const second = { ...attempt, fencingToken: (await locks.enqueue(attempt)).token }
    assert.deepEqual(await locks.release(first), { released: false })
    assert.deepEqual(await locks.renew(second), { state: 'held' })
  })

  test('a renewal with a wrong token changes nothing', async (t) => {
    const { leader, a } = await coordinated(t)
    const ticket = { name: 'job', id: 'mine' }
    await leader.db.put('other', 1)
    const { token } = await leader.db.locks.enqueue({ ...ticket, ttl: 600 })
    // The follower has not loaded the queues yet.
    for (const { db } of [a, leader]) {
      for (const fencingToken of [token - 1, token + 1000])
        assert.deepEqual(await db.locks.renew({ ...ticket, fencingToken, ttl: 1 }), { state: 'lost' })
    }
    assert.equal((await leader.db.status()).revision, token)
  })

  test('a renewal spares an acquisition with the same id that its node has not seen yet', async (t) => {
    const { db } = (await coordinated(t)).leader
    const ticket = { name: 'job', id: 'mine', ttl: 600 }
    const { token: fencingToken } = await db.locks.enqueue(ticket)
    const [, , renewal] = await Promise.all([
      db.delete('locks/job/mine'),
      db.put('locks/job/mine', { permits: 1 }, { ttl: 600 }),
      db.locks.renew({ ...ticket, fencingToken, ttl: 1 }),
    ])
    assert.equal(renewal.state, 'lost')
    assert.ok((await db.getEntry('locks/job/mine'))!.ttl! > 500)
  })

  test('callers that find the queue full leave no ticket', async (t) => {
    const db = await memoryNode(t, { plugins: { coordination: { waitersPerLock: 1 } } })
    const answers = await Promise.all(['a', 'b', 'c', 'd'].map((id) => db.locks.enqueue({ name: 'job', id })))
    assert.deepEqual(
      answers.map(({ state }) => state),
      ['held', 'waiting', 'full', 'full'],
    )
    assert.equal((await db.locks.list())[0]!.waiting, 1)
  })

  test('a thousand holders that die together delay no renewal', async (t) => {
    const { cluster, leader } = await coordinated(t, 1)
    const { db } = leader
    const lock = await db.lock('job', { ttl: 0.1 })
    for (const part of ['a', 'b']) {
      const items = Array.from({ length: 500 }, (_, at) => ({
        key: `locks/${part}${at}/id`,
        value: { permits: 1 },
      }))
      await db.putMany(items, { ttl: 0.2 })
    }
    await cluster.advance(500)
    assert.deepEqual([lock.signal.aborted, leader.metric('concord_coordination_lock_holders')], [false, 1])
  })

  test('a restore ends every holding, and tokens keep rising', async (t) => {
    const place = new MemoryPlace()
    const { cluster, leader } = await coordinated(t, 1, { backup: { place: () => place } })
    const { db } = leader
    const lock = await db.lock('job', { ttl: 3 })
    const waiter = track(db.lock('job', { ttl: 3 }))
    await cluster.advance(20)
    const { backup } = db
    await backup.restore({ name: (await backup.create()).name })
    await cluster.until(() => waiter.isDone && lock.signal.aborted, 3500)
    assert.match(lock.signal.reason.message, /replaced by a restore/)
    assert.ok(waiter.value!.token > lock.token + 2)
  })
})

describe('a semaphore', () => {
  test('admits as many as it has permits, and gets those of a dead holder back', async (t) => {
    const { cluster, leader, a } = await coordinated(t)
    const options = { permits: 3, ttl: 1 }
    await Promise.all([a.db.lock('pool', options), a.db.lock('pool', options)])
    const waiters = Array.from({ length: 4 }, () => track(leader.db.lock('pool', options)))
    await cluster.advance(1200)
    assert.deepEqual(
      waiters.map(({ isDone }) => isDone),
      [true, false, false, false],
    )
    cluster.crash(a.name)
    await cluster.advance(1100)
    assert.deepEqual(
      waiters.map(({ isDone }) => isDone),
      [true, true, true, false],
    )
  })
})
