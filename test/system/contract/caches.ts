/** `db.cache`. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Store } from '../../../runtime/index.ts'
import type { Subject } from './surfaces.ts'

/** Calls each function of a handle on `db`. `other` is another store with the same data. */
export async function checkCache(db: Store, other: Store): Promise<void> {
  const [pages, elsewhere] = [db.cache('pages'), other.cache('pages')]
  const value = { at: new Date(0), big: 1n, bytes: Buffer.from('a'), map: new Map([[1, -0]]) }
  assert.equal(await pages.set('a', value, { ttl: 600, tags: ['product/7'] }), true)
  assert.deepEqual([await pages.get('a'), await elsewhere.get('a')], [value, value])
  assert.equal(await pages.getOrSet('b', () => null), null)
  assert.equal(await pages.getOrSet('b', () => 'loaded again'), null)
  assert.deepEqual((await pages.keys()).toSorted(), ['a', 'b'])

  await pages.invalidate({ tags: ['product/7'] })
  assert.equal(await elsewhere.get('a'), undefined)
  assert.deepEqual([await pages.delete('b'), await pages.delete('b')], [true, false])

  const { ticket } = await pages.lookup('c')
  await elsewhere.delete('c')
  assert.equal(await pages.set('c', 'stale', { ticket }), false)

  assert.equal(await elsewhere.set('d', 1), true)
  await pages.clear()
  assert.deepEqual(await elsewhere.keys(), [])
}

export function cacheTests(subject: Subject): void {
  test('a cache keeps its values exactly, and an invalidation holds for every caller', () =>
    checkCache(subject.db, subject.direct))

  test('a cache takes a value as it is at the call, and obeys the token and signal of its store', async () => {
    const { db } = subject
    const value = { n: 1 }
    const storing = db.cache('options').set('a', value)
    value.n = 2
    await storing
    assert.deepEqual(await db.cache('options').get('a'), { n: 1 })
    await assert.rejects(db.with({ token: 'wrong' }).cache('options').get('a'), { code: 'UNAUTHORIZED' })
    await assert.rejects(db.with({ signal: AbortSignal.abort() }).cache('options').get('a'), {
      name: 'AbortError',
    })
  })
}
