/** Rate limits are the same on every surface that has methods. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Subject } from './surfaces.ts'

export function rateLimitTests(subject: Subject): void {
  test('a counter without a limit is added to, extended, replaced, listed and reset', async () => {
    const { limits } = subject.db
    const key = 'counted/a'
    const absent = { ok: true, count: 0, resetMs: 0, existed: false }
    assert.deepEqual(await limits.count({ key, mode: 'extend', by: 1, ttl: 3600 }), absent)
    assert.deepEqual(await limits.count({ key, by: 2, ttl: 3600 }), {
      ...absent,
      count: 2,
      resetMs: 3_600_000,
    })
    const added = await limits.count({ key, by: -5, ttl: 7200 })
    assert.deepEqual([added.count, added.existed, added.resetMs <= 3_600_000], [-3, true, true])
    assert.equal((await limits.count({ key, mode: 'extend', ttl: 7200 })).resetMs, 7_200_000)
    assert.ok((await limits.count({ key, mode: 'extend', ttl: 1 })).resetMs > 3_600_000)
    const by = Number.MAX_SAFE_INTEGER
    assert.equal((await limits.count({ key, mode: 'set', by, ttl: 1800 })).resetMs, 1_800_000)
    assert.equal((await limits.count({ key, by: 9 })).count, by)
    const { counters } = await limits.list({ prefix: 'counted/' })
    assert.deepEqual(
      counters.map(({ algorithm, used }) => [algorithm, used]),
      [['count', by]],
    )
    assert.deepEqual(await limits.resetPrefix({ prefix: 'counted/' }), { count: 1 })
    assert.deepEqual(await limits.count({ key }), absent)
    await assert.rejects(limits.count({ key, mode: 'set' }), /ttl: found undefined/)
  })

  test('a reserve takes units in advance, and hands each out once', async () => {
    const { db } = subject
    const rate = { limit: 100, window: 3600, reserve: 5 }
    const seen: number[] = []
    let wasAhead = false
    const startMs = performance.now()
    for (let call = 0; call < 40; call++) {
      const { used } = await db.limit('reserved/a', rate)
      seen.push(used)
      wasAhead ||= (await db.limit('reserved/a', { ...rate, cost: 0 })).used > used
    }
    // A stall of a second at the beginning of a window may lose a reserve.
    const mayHaveStalled = performance.now() - startMs > 900
    const expected = mayHaveStalled ? [...new Set(seen)].sort((a, b) => a - b) : seen.map((_, at) => at + 1)
    assert.deepEqual([seen, wasAhead], [expected, true])
    await db.limits.count({ key: 'reserved/b', mode: 'set', ttl: 7200 })
    for (const count of [1, 2, 3])
      assert.equal((await db.limits.add({ key: 'reserved/b', ttl: 3600, reserve: 5 })).count, count)
    await db.limits.resetPrefix({ prefix: 'reserved/' })
  })

  test('a rate limit blocks a key, lists it, and resets it by prefix', async () => {
    const { db, direct } = subject
    const options = { limit: 1, window: 3600, blockFor: 7200, whenFull: 'refuse' } as const
    for (const key of ['rate/a', 'rate/bb', 'rated']) assert.equal((await db.limit(key, options)).ok, true)
    assert.deepEqual(await db.limit('rate/a', options), {
      ok: false,
      remaining: 0,
      resetMs: 7_200_000,
      used: 1,
    })

    const first = await db.limits.list({ prefix: 'rate/', limit: 1 })
    const second = await db.limits.list({ prefix: 'rate/', after: first.next! })
    assert.deepEqual(
      [...first.counters, ...second.counters].map(({ key, used, blockedMs }) => [key, used, blockedMs > 0]),
      [
        ['rate/a', 1, true],
        ['rate/bb', 1, false],
      ],
    )
    assert.equal(second.next, null)
    assert.deepEqual(await db.limits.resetPrefix({ prefix: 'rate/' }), { count: 2 })
    assert.equal((await direct.limit('rate/a', options)).ok, true)
    assert.equal((await direct.limit('rated', options)).ok, false)
  })
}
