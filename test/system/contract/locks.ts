/** Locks and elections are the same on every surface that has methods. */
import assert from 'node:assert/strict'
import { hostname } from 'node:os'
import { test } from 'node:test'
import { until } from '../../support/until.ts'
import type { Subject } from './surfaces.ts'

const ttl = 3600

export function lockTests(subject: Subject): void {
  test('a lock excludes others, passes on, and guards writes', async () => {
    const { db, direct } = subject
    const first = await direct.lock('contract', { ttl })
    await assert.rejects(db.lock('contract', { ttl, waitMs: 0 }), {
      code: 'LOCK_HELD',
      outcome: 'not-applied',
    })
    const next = db.lock('contract', { ttl, value: new Date(0) }, async ({ token, guard }) => {
      await db.put('contract/locked', token, { guard })
      return guard
    })
    await until('it waits', async () => (await db.locks.list({ name: 'contract' }))[0]!.waiting === 1)
    assert.deepEqual((await db.locks.list({ name: 'contract' }))[0]!.waiters[0]!.value, new Date(0))
    await first[Symbol.asyncDispose]()
    const guard = await next
    assert.ok((await db.get<number>('contract/locked'))! > first.token)
    await assert.rejects(db.put('contract/locked', 0, { guard }), { code: 'GUARD_FAILED' })
  })

  test('a holder hears of its removal long before its next renewal', async () => {
    const { db, direct } = subject
    const { guard, signal } = await db.lock('contract/removed', { ttl })
    await direct.delete(guard.key)
    await until('its signal aborts', () => signal.aborted)
    assert.equal(signal.reason.code, 'LOCK_LOST')
  })

  test('a lock and a registration are removed through a store whose guard has ended', async () => {
    const { db, direct } = subject
    const outer = await direct.lock('contract-outer', { ttl })
    const guarded = db.with({ guard: outer.guard })
    const inner = await guarded.lock('contract-inner', { ttl })
    const registration = await guarded.register('contract-guarded', { address: 'here', ttl })
    await outer.release()
    await inner.release()
    await registration.close()
    assert.deepEqual(await direct.locks.list({ name: 'contract-inner' }), [])
    assert.equal(await direct.get(`services/contract-guarded/${registration.id}`), undefined)
    await assert.rejects(guarded.lock('contract-inner', { ttl }), { code: 'GUARD_FAILED' })
  })

  test('a refused try leaves no ticket, and each caller keeps to its own permits', async () => {
    const { db, direct } = subject
    const take = (permits: number) => db.lock('contract-pool', { ttl, permits, waitMs: 0 })
    const held = [await take(2), await take(2)]
    await assert.rejects(take(2), { code: 'LOCK_HELD', outcome: 'not-applied' })
    held.push(await take(3))
    const [info] = await direct.locks.list({ name: 'contract-pool' })
    assert.deepEqual([info!.holders.length, info!.waiting], [3, 0])
    for (const lock of held) await lock.release()
  })

  test('an election has a leader that can be read and followed', async () => {
    const { db } = subject
    const observer = await db.observeLeader('contract')
    const beforeMs = Date.now()
    const elected = Promise.withResolvers<number>()
    const candidacy = await db.elect('contract', {
      ttl,
      value: 'me',
      onLeader: ({ token }) => elected.resolve(token),
    })
    assert.deepEqual(await db.leader('contract'), { value: 'me', token: await elected.promise })
    const { host, pid, sinceMs } = (await db.locks.list({ name: 'contract' }))[0]!.holders[0]!.process!
    assert.deepEqual([host, pid], [hostname(), process.pid])
    assert.ok(sinceMs >= beforeMs && sinceMs <= Date.now())
    await until('it is seen', () => observer.leader?.value === 'me')
    await candidacy.close()
    assert.equal(await db.leader('contract'), undefined)
    await until('its end is seen', () => observer.leader === undefined)
    await observer.close()
  })
}
