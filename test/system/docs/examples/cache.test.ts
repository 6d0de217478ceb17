// docs/examples/cache.ts and docs/examples/follow.ts: a cache equals the store, also after restarts of the
// node and without its history.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Cache } from '../../../../docs/examples/cache.ts'
import { follow } from '../../../../docs/examples/follow.ts'
import { memoryNode } from '../../../support/node.ts'
import { until } from '../../../support/until.ts'
import { restarting } from './restarting.ts'

const LIMIT = { timeout: 60_000 }

test('puts, deletions and expiries reach the cache', LIMIT, async (t) => {
  const db = await memoryNode(t, { plugins: { 'event-stream': true } })
  await db.put('users/ada', 1)
  await db.put('other', 1)
  const cache = await Cache.open<number>(db, 'users/')
  assert.deepEqual([...cache], [['users/ada', 1]])
  const seen: number[][] = []
  cache.addEventListener('change', () => seen.push([...cache].map(([, value]) => value)))

  await db.put('users/bob', 2, { ttl: 0.01 })
  await until('both changes are seen', () => seen.length === 2)
  await db.delete('users/ada')
  await until('the cache is empty', () => cache.size === 0)
  assert.deepEqual(seen, [[1, 2], [1], []])

  await cache.close()
  await db.put('users/eve', 3)
  await cache.closed
  assert.equal(cache.size, 0)
})

test(
  'a cache follows a node that restarts, and drops keys that were deleted while the history is missing',
  LIMIT,
  async (t) => {
    const node = await restarting(t)
    await node.db.putMany(['a', 'b', 'c'].map((name) => ({ key: `k/${name}`, value: 1 })))
    const cache = await Cache.open<number>(node.client, 'k/')
    t.after(() => cache.close())
    assert.equal(cache.size, 3)

    await node.restart((db) => db.put('k/b', 2))
    await until('the cache is current', () => cache.get('k/b') === 2)
    await node.restart((db) => db.deleteMany(['k/a', 'k/b']), true)
    await until('the cache is current', () => cache.get('k/a') === undefined)
    assert.deepEqual([...cache], [['k/c', 1]])
    await node.db.put('k/d', 4)
    await until('the cache is current', () => cache.get('k/d') === 4)
  },
)

test('a permanent error is reported', LIMIT, async (t) => {
  const off = await memoryNode(t)
  await assert.rejects(Cache.open(off, ''), { code: 'PLUGIN_NOT_ENABLED' })

  const db = await memoryNode(t, { plugins: { 'event-stream': true, auth: true } })
  const auth = db.plugin('auth')
  const { token: admin } = await auth.bootstrap()
  const { token, id } = await auth.createToken({
    name: 'r',
    grants: [{ prefix: 'k/', permissions: ['read'] }],
  })
  await db.put('k/a', 1, { token: admin })
  const cache = await Cache.open<number>(db.with({ token }), 'k/')
  await auth.revokeToken(id)
  await db.put('k/a', 2, { token: admin })
  await assert.rejects(cache.closed, { code: 'UNAUTHORIZED' })
})

test('a watch ends when its store is closed', LIMIT, async (t) => {
  const db = await memoryNode(t, { plugins: { 'event-stream': true } })
  const { signal } = new AbortController()
  const batches = follow(db, { signal, retryMs: 1 })
  await batches.next()
  await db.close()
  await assert.rejects(
    async () => {
      for await (const _ of batches);
    },
    { code: 'STOPPED' },
  )
})
