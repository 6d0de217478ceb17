// What a cache evicts, and what it leaves to other data.

import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { cache as plugin } from '../../../plugins/cache/index.ts'
import { connect } from '../../../runtime/index.ts'
import { pluginConformance, testCluster } from '../../../runtime/testing/index.ts'
import { atEnd, fileNode, memoryNode, temporary } from '../../support/node.ts'
import { outcome } from '../../support/outcome.ts'

const times = <T>(length: number, call: (at: number) => Promise<T>) =>
  Promise.all(Array.from({ length }, (_, at) => call(at)))

test('random calls never exceed the budget as the quota counts it, read no old value, and leave nothing behind', async (t) => {
  const cluster = await testCluster({
    nodes: 1,
    seed: 1,
    config: { plugins: { cache: { maxBytes: 100_000 } } },
  })
  t.after(() => cluster.close())
  const { db } = await cluster.leader()
  const usedBytes = async () => (await db.status()).memory.usedBytes
  await db.caches.begin({ name: 'a' })
  const before = (await usedBytes()) - (await db.caches.list()).bytes
  let seed = 7
  const below = (bound: number) => (seed = (seed * 48_271) % 2_147_483_647) % bound
  const text = (count: number) => ['k', 'é', '語'][below(3)]!.repeat([1, 200, 900][below(3)]!) + below(count)
  const caches = ['a', 'ü'].map((name) => ({
    cache: db.cache(name),
    model: new Map<string, { value: string; tags: string[] }>(),
  }))
  let hits = 0
  for (let step = 0; step < 2000; step++) {
    const { cache, model } = caches[below(2)]!
    const [key, tags, choice] = [text(3), Array.from({ length: below(3) }, () => text(2)), below(100)]
    if (choice < 50) {
      const value = String(step).padEnd(below(20) === 0 ? 35_000 : below(500))
      assert.equal(await cache.set(key, value, { tags, ttl: below(3) === 0 ? 0.1 : undefined }), true)
      model.set(key, { value, tags })
    } else if (choice < 55) {
      const existed = model.delete(key)
      assert.ok(!(await cache.delete(key)) || existed)
    } else if (choice < 62) {
      await cache.invalidate({ tags })
      for (const [each, item] of model) if (item.tags.some((tag) => tags.includes(tag))) model.delete(each)
    } else if (choice < 63) {
      await cache.clear()
      model.clear()
    } else {
      const value = await cache.get(key)
      if (value !== undefined && ++hits) assert.equal(value, model.get(key)?.value)
    }
    const { bytes } = await db.caches.list()
    assert.ok(bytes <= 100_000 && (await usedBytes()) - before <= bytes, `step ${step}`)
  }
  assert.ok(hits > 100)
  for (const { cache } of caches) await cache.clear()
  await cluster.advance(3000)
  const left = await db.caches.list()
  assert.deepEqual(left.caches, [])
  assert.ok(left.bytes < 100_000 / 16 + 200)
})

test('cleared, invalidated and expired items leave before the oldest, and reads write nothing', async (t) => {
  const cluster = await testCluster({
    nodes: 1,
    seed: 1,
    config: { plugins: { cache: { maxBytes: 100_000 } } },
  })
  t.after(() => cluster.close())
  const { db } = await cluster.leader()
  const [cache, other, value] = [db.cache('a'), db.cache('b'), 'x'.repeat(22_000)]
  await cache.set('oldest', value)
  await cache.set('expired', value, { ttl: 0.01 })
  await cache.set('tagged', value, { tags: ['tag'] })
  await other.set('cleared', value)
  await cluster.advance(20)
  await Promise.all([
    other.clear(),
    cache.invalidate({ tags: ['tag'] }),
    times(3, (at) => cache.set(`new${at}`, value)),
  ])
  assert.deepEqual(await cache.keys(), ['new0', 'new1', 'new2', 'oldest'])
  const { revision } = await db.status()
  assert.deepEqual([await cache.get('oldest'), await cache.get('expired')], [value, undefined])
  assert.equal((await db.status()).revision, revision)
  await cache.set('new3', value)
  assert.deepEqual(await cache.keys(), ['new0', 'new1', 'new2', 'new3'])
})

test('a large value displaces many small ones in several commands', async (t) => {
  const db = await memoryNode(t, { plugins: { cache: { maxBytes: 2 ** 21 } } })
  const cache = db.cache('a')
  await times(5000, (at) => cache.set(String(at), at))
  assert.equal((await cache.keys()).length, (await db.caches.list()).caches[0]!.items)
  const { revision } = await db.status()
  assert.equal(await cache.set('large', Buffer.alloc(1_000_000)), true)
  assert.ok((await db.status()).revision >= revision + 3)
})

test('a burst of sets through a client fails no call, and leaves no earlier value', async (t) => {
  const dir = await temporary(t)
  await fileNode(t, dir, { plugins: { cache: true } })
  const db = await connect(join(dir, 'data'), { timeoutMs: 60_000 })
  atEnd(t, () => db.close())
  const [cache, value] = [db.cache('a'), 'x'.repeat(100_000)]
  const tags = Array.from({ length: 20 }, (_, at) => `tag/${at}`)
  await cache.set('unrelated', 1)
  await times(300, (at) => cache.set(String(at), 'earlier', { tags }))
  const [stored] = await Promise.all([
    times(1200, (at) => cache.set(String(at), value)),
    db.put('session', 1),
  ])
  assert.deepEqual([stored[0], stored[100]], [true, false])
  const kept = [...stored.keys()].filter((at) => stored[at]).map(String)
  assert.deepEqual(await cache.keys(), [...kept.sort(), 'unrelated'])
})

test('a load does not follow a later set whose item has expired or was evicted', async (t) => {
  const cluster = await testCluster({
    nodes: 1,
    seed: 1,
    config: { plugins: { cache: { maxBytes: 100_000 } } },
  })
  t.after(() => cluster.close())
  const cache = (await cluster.leader()).db.cache('a')
  const { ticket } = await cache.lookup('k')
  await cache.set('expired', 'new', { ttl: 1 })
  await cluster.advance(3000)
  assert.deepEqual(
    [await cache.set('expired', 'old', { ticket }), await cache.set('other', 1, { ticket })],
    [false, true],
  )
  await cache.set('replaced', 'new')
  await cache.set('replaced', 'new', { ttl: 1, ticket: (await cache.lookup('replaced')).ticket })
  await cluster.advance(3000)
  assert.equal(await cache.set('replaced', 'old', { ticket }), false)
  await cache.set('evicted', 'new')
  await times(5, (at) => cache.set(String(at), 'x'.repeat(30_000)))
  assert.deepEqual(
    [await cache.get('evicted'), await cache.set('evicted', 'old', { ticket })],
    [undefined, false],
  )
})

test('deleteMany ends although its first keys are set again and again', async (t) => {
  const db = await memoryNode(t, { plugins: { cache: true } })
  const cache = db.cache('a')
  const tags = Array.from({ length: 20 }, (_, at) => `tag/${at}`)
  const fill = (count: number) => times(count, (at) => cache.set(String(at), at, { tags }))
  await fill(300)
  const deleted = outcome(db.caches.deleteMany({ name: 'a', keys: await cache.keys() }))
  for (let round = 0; round < 8; round++) await fill(200)
  assert.deepEqual([deleted.value, await cache.get('299')], [{ ok: true }, undefined])
})

test('the cache gives way to other data, and a full store fails none of its calls', async (t) => {
  const config = { limits: { memoryBytes: 2 ** 22 }, plugins: { cache: { maxBytes: 2 ** 30 } } }
  const cluster = await testCluster({ nodes: 1, seed: 1, config })
  t.after(() => cluster.close())
  const { db } = await cluster.leader()
  const [cache, value] = [db.cache('a'), 'x'.repeat(100_000)]
  const [stored] = await Promise.all([
    times(400, (at) => cache.set(String(at), value)),
    db.put('session', value),
  ])
  assert.deepEqual([stored[0], stored[399]], [true, false])
  for (let at = 0; at < 400; at++) {
    await db.put(`data/${at}`, value.slice(0, 10_000))
    await cluster.advance(2000)
  }
  assert.equal(await cache.set('k', 'earlier'), true)
  await assert.rejects(
    times(1000, (at) => db.put(`rest/${at}`, 'x')),
    { code: 'MEMORY_FULL' },
  )
  assert.equal(await cache.set('k', value), false)
  const { revision } = await db.status()
  assert.equal(await cache.getOrSet('k', () => value), value)
  assert.equal((await db.status()).revision, revision)
  await Promise.all([cache.delete('k'), cache.invalidate({ tags: ['tag'] }), cache.clear()])
})

test('the plugin passes conformance', async () => {
  const warnings: unknown[] = []
  const findings = await pluginConformance(plugin, {
    async exercise(_, db) {
      await db.caches.set({ name: 'a', key: 'k', value: 1, ttl: 60, tags: ['tag'] })
      await db.caches.invalidate({ name: 'a', tags: ['tag'] })
      await db.caches.delete({ name: 'a', key: 'k' })
      await db.caches.clear({ name: 'a' })
    },
    onWarning: (warning) => void warnings.push(warning),
  })
  assert.deepEqual([findings, warnings], [[], []])
})
