/** The contract of the secondary storage. test/system/tools/better-auth.test.ts runs it under the library. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { secondaryStorage } from '../../../runtime/adapters/better-auth.ts'
import { stopSystemClock } from '../../support/clock.ts'
import { memoryNode } from '../../support/node.ts'
import { AWKWARD_NAMES, keysOf } from './support.ts'

test('any string is a key of its own for every call', async (t) => {
  const storage = secondaryStorage(await memoryNode(t))
  const names = ['', ...AWKWARD_NAMES]
  for (const [at, name] of names.entries()) await storage.set(name, `value ${at}`)
  for (const [at, name] of names.entries()) {
    assert.equal(await storage.get(name), `value ${at}`)
    assert.equal(await storage.getAndDelete(name), `value ${at}`)
    assert.equal(await storage.getAndDelete(name), null)
    assert.deepEqual([await storage.increment(name, 60), await storage.increment(name, 60)], [1, 2])
    assert.equal(await storage.get(name), '2')
    await storage.delete(name)
    assert.equal(await storage.get(name), null)
  }
})

test('a ttl is in seconds, and only the first increment sets it', async (t) => {
  const clock = stopSystemClock(t)
  const db = await memoryNode(t, { plugins: { coordination: true } })
  const { get, set, increment } = secondaryStorage(db)
  await Promise.all([set('short', 'a', 100), set('endless', 'b'), set('over', 'c'), set('digits', '7', 100)])
  await set('over', 'd', 0)
  assert.equal(await get('over'), null)
  assert.equal(await increment('dpop-proof:a|/b', 100), 1)
  await clock.advance(60_000)
  assert.deepEqual([await increment('dpop-proof:a|/b', 500), await increment('digits', 500)], [2, 8])
  await clock.advance(60_000)
  assert.deepEqual(await Promise.all(['short', 'endless', 'digits'].map(get)), [null, 'b', null])
  assert.equal(await increment('dpop-proof:a|/b', 100), 1)
})

test('of concurrent callers one gets a value, and each gets its own count', async (t) => {
  const { set, getAndDelete, increment } = secondaryStorage(await memoryNode(t))
  await Promise.all([set('token', 'secret'), set('digits', '0')])
  const callers = [1, 2, 3, 4, 5]
  const values = await Promise.all(callers.map(() => getAndDelete('token')))
  assert.deepEqual(values.filter(Boolean), ['secret'])
  for (const key of ['new', 'digits'])
    assert.deepEqual(new Set(await Promise.all(callers.map(() => increment(key, 60)))), new Set(callers))
})

for (const coordination of [true, false]) {
  test(`the rate limiter's counters are ${coordination ? 'limits' : 'keys without coordination'}`, async (t) => {
    const db = await memoryNode(t, { plugins: { coordination } })
    const { increment } = secondaryStorage(db)
    const keys = ['192.0.2.1|/sign-in', `2001:db8::|/${'x'.repeat(5000)}`, 'no-trusted-ip|/']
    for (const key of keys) assert.deepEqual([await increment(key, 60), await increment(key, 60)], [1, 2])
    assert.equal((await keysOf(db)).length, coordination ? 0 : keys.length)
  })
}

test('bad arguments are refused by name, and a value is not shown', async (t) => {
  const db = await memoryNode(t)
  assert.throws(() => secondaryStorage(db, { prefix: 'auth' }), /prefix: found "auth"/)
  assert.throws(() => secondaryStorage(db, { keyPrefix: 'a/' } as never), /keyPrefix/)
  const { set, increment } = secondaryStorage(db)
  await assert.rejects(increment('a', 0), /ttl: found 0/)
  await set('a', 'secret')
  await assert.rejects(increment('a', 1), /found a key with another value, expected a counter$/)
})
