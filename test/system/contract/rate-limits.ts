/** Rate limits are the same on every surface that has methods. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Subject } from './surfaces.ts'

export function rateLimitTests(subject: Subject): void {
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
