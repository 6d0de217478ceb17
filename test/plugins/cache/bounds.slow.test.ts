// The bounds and refusals of the cache's operations and commands.

import assert from 'node:assert/strict'
import { join } from 'node:path'
import { setImmediate } from 'node:timers/promises'
import { test } from 'node:test'
import { slice } from '../../../plugins/cache/slice.ts'
import { connect } from '../../../runtime/index.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { atEnd, fileNode, memoryNode, temporary } from '../../support/node.ts'

const config = { plugins: { cache: true } }
const names = (length: number) => Array.from({ length }, (_, at) => `n${at}`)

test('a malformed command is refused before it touches the state', () => {
  for (const command of [
    [-1, { op: 'trim' }],
    [65_536, { op: 'clear', name: 'x'.repeat(65) }],
    [65_536, { op: 'delete', name: 'a', id: 7, writeId: null }],
  ])
    assert.deepEqual(slice.apply(undefined as never, command as never, undefined as never), [false, 0])
})

test('a node bounds pages of keys, deletions, and the sets of all callers', async (t) => {
  const { caches } = await memoryNode(t, config)
  for (const key of names(4)) await caches.set({ name: 'a', key: key.padEnd(100_000), value: 1 })
  assert.equal((await caches.keys({ name: 'a' })).keys.length, 3)
  await assert.rejects(
    caches.deleteMany({ name: 'a', keys: names(1025) }),
    /found 1025, expected at most 1024/,
  )
  const value = 'x'.repeat(1_000_000)
  const results = await Promise.all(names(18).map((key) => caches.set({ name: 'b', key, value })))
  assert.equal(
    results.findIndex(({ stored }) => !stored),
    17,
  )
})

test('a burst of large hits is not decoded all at once', async (t) => {
  const cache = (await memoryNode(t, config)).cache('a')
  await cache.set('k', Buffer.alloc(1_000_000))
  let hits = 0
  const reads = Promise.all(
    names(300).map(async () => (await cache.get('k', { timeoutMs: 60_000 })) && hits++),
  )
  await setImmediate()
  const early = hits
  await reads
  assert.deepEqual([early < 300, hits], [true, 300])
})

test('a client answers with a loaded value that no request can carry', async (t) => {
  const dir = await temporary(t)
  await fileNode(t, dir, config)
  const db = await connect(join(dir, 'data'), { timeoutMs: 60_000 })
  atEnd(t, () => db.close())
  const value = Buffer.alloc(130 * 2 ** 20)
  assert.ok((await db.cache('a').getOrSet('k', () => value)) === value)
})

test('an older load with many tags is refused beside a newer one', async (t) => {
  const cache = (await memoryNode(t, config)).cache('a')
  const [tags, early] = [names(300), await cache.lookup('k')]
  await cache.set('k', 'new', { tags })
  assert.deepEqual(
    [await cache.set('k', 'old', { tags, ticket: early.ticket }), await cache.get('k')],
    [false, 'new'],
  )
})

test('a retired cache misses at once, and counts its values as unavailable', async (t) => {
  const db = await memoryNode(t, { plugins: { cache: true, prometheus: { listen: false } } })
  await db.cache('a').set('k', 1)
  await db.cluster.retire('cache')
  assert.deepEqual([await db.cache('a').get('k'), await db.cache('a').set('k', 2)], [undefined, false])
  assert.match(await db.plugin('prometheus').text(), /uncached_total\{cache="a",reason="unavailable"\} 1/)
})

test('without a leader the first write fails, and the callers behind a load share the next one', async (t) => {
  const cluster = await testCluster({ nodes: 3, seed: 1, config })
  t.after(() => cluster.close())
  const { db } = await cluster.leader()
  cluster.partition(['n1'], ['n2'], ['n3'])
  await cluster.advance(10_000)
  await assert.rejects(db.caches.begin({ name: 'a' }), { code: /NO_LEADER|TIMEOUT/ })
  const cache = db.cache('a', { onError() {} })
  await cache.get('k')
  const source = Promise.withResolvers<void>()
  let loads = 0
  const calls = []
  for (let count = 0; count < 4; count++) {
    calls.push(cache.getOrSet('k', () => source.promise.then(() => ++loads)))
    await cluster.advance(100)
  }
  source.resolve()
  assert.deepEqual(await cluster.settle(Promise.all(calls)), [1, 2, 2, 2])
})

test('a node that has not yet applied a newer load with many tags does not replace it by an older one', async (t) => {
  const cluster = await testCluster({ nodes: 3, seed: 1, config })
  t.after(() => cluster.close())
  const leader = await cluster.leader()
  const [behind, third] = cluster.nodes.filter(({ name }) => name !== leader.name)
  const cache = leader.db.cache('a')
  const early = await cache.lookup('k')
  await cache.set('other', 1)
  cluster.partition([behind!.name], [leader.name, third!.name])
  await cache.set('k', 'new', { tags: names(300), ticket: (await cache.lookup('k')).ticket })
  await cluster.advance(10_000)
  const storing = behind!.db.caches.set({
    name: 'a',
    key: 'k',
    value: 'old',
    ticket: early.ticket,
    timeoutMs: 60_000,
  })
  cluster.heal()
  assert.deepEqual([await cluster.settle(storing), await cache.get('k')], [{ stored: false }, undefined])
})

test('a sweep leaves the items that were stored after its invalidation, and those that have not expired', async (t) => {
  const cluster = await testCluster({ nodes: 1, seed: 1, config })
  t.after(() => cluster.close())
  const cache = (await cluster.leader()).db.cache('a')
  const tags = ['tag']
  await Promise.all([
    cache.set('before', 1, { tags }),
    cache.invalidate({ tags }),
    cache.set('after', 1, { tags, ttl: 600 }),
  ])
  await cluster.advance(5000)
  assert.deepEqual(await cache.keys(), ['after'])
})
