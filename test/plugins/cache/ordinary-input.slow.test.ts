// What libraries give a cache: many tags, endless TTLs, rows of database drivers, and thousands of items at once.

import assert from 'node:assert/strict'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { pino } from 'pino'
import { keyv5Store, keyvStore } from '../../../runtime/adapters/keyv.ts'
import { storageDriver } from '../../../runtime/adapters/unstorage.ts'
import { type Cache, type Config, connect } from '../../../runtime/index.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { atEnd, fileNode, memoryNode, temporary } from '../../support/node.ts'
import { rounds } from '../../support/repeats.ts'
import { until } from '../../support/until.ts'

const names = (length: number) => Array.from({ length }, (_, at) => `n${at}`)
const WIDE = { tags: names(345) }

async function nodeAndClient(t: TestContext, config: Config = {}) {
  const dir = await temporary(t)
  const node = await fileNode(t, dir, { ...config, plugins: { cache: true, ...config.plugins } })
  const client = await connect(join(dir, 'data'), { timeoutMs: 60_000 })
  atEnd(t, () => client.close())
  return { node, client }
}

async function simulated(t: TestContext, maxBytes?: number) {
  const cluster = await testCluster({ nodes: 1, seed: 1, config: { plugins: { cache: { maxBytes } } } })
  t.after(() => cluster.close())
  return { cluster, db: (await cluster.leader()).db }
}

test('no call rejects for its number of tags, and none leaves an old value', async (t) => {
  const { node, client } = await nodeAndClient(t)
  for (const db of [node, client])
    for (const count of [256, 257, 2048, 2049, 10_000, rounds(10_001, 100_000)]) {
      const [cache, tags, isCached] = [db.cache('a'), names(count), count <= 2048]
      await cache.set('k', 'old')
      assert.equal(await cache.set('k', 'new', { tags }), isCached)
      assert.equal(await cache.get('k'), isCached ? 'new' : undefined)
      await cache.invalidate({ tags: tags.slice(-1) })
      assert.equal(await cache.getOrSet('k', () => 'loaded', { tags }), 'loaded')
      assert.equal(await cache.get('k', { tags }), isCached ? 'loaded' : undefined)
      const ways = [() => cache.invalidate({ tags }), () => db.caches.invalidate({ name: 'a', tags })]
      for (const invalidate of ways) {
        await Promise.all([cache.set('k', 1, { tags: tags.slice(-1) }), cache.set('other', 1)])
        await invalidate()
        assert.deepEqual(await cache.keys(), count > 10_000 ? [] : ['other'])
      }
      assert.deepEqual(await db.caches.set({ name: 'a', key: 'k', value: 1, tags }), { stored: isCached })
    }
})

const ENDS: Record<string, (cache: Cache) => Promise<unknown>> = {
  delete: async (cache) =>
    assert.deepEqual([await cache.delete('k'), await cache.delete('k')], [true, false]),
  'its last tag': (cache) => cache.invalidate({ tags: ['n344'] }),
  'a tag whose invalidation is forgotten since': (cache) => cache.invalidate({ tags: names(900).slice(344) }),
  clear: (cache) => cache.clear(),
  'a set that expires': (cache) => cache.set('k', 'new', { ttl: 1 }),
  'a wide set that expires': (cache) => cache.set('k', 'new', { ...WIDE, ttl: 1 }),
  'a set that is refused': (cache) => cache.set('k', 'x'.repeat(49_900)),
}

for (const [name, end] of Object.entries(ENDS))
  test(`an item with 345 tags ends with ${name}, and so does a load from before`, async (t) => {
    const { cluster, db } = await simulated(t, 100_000)
    const cache = db.cache('a')
    const value = { page: Buffer.from('old') }
    assert.equal(await cache.set('k', value, { ...WIDE, ticket: (await cache.lookup('k')).ticket }), true)
    await cache.invalidate({ tags: ['unrelated'] })
    const { value: found, ticket } = await cache.lookup('k')
    assert.deepEqual([found, await cache.keys()], [value, ['k']])
    await end(cache)
    await cluster.advance(5000)
    assert.deepEqual([await cache.get('k'), await cache.keys()], [undefined, []])
    assert.deepEqual(
      [await cache.set('k', value, { ...WIDE, ticket }), await cache.get('k')],
      [false, undefined],
    )
  })

test('items with many and with few tags replace each other in the order of the calls', async (t) => {
  const { cluster, db } = await simulated(t)
  const cache = db.cache('a')
  for (const options of [
    [WIDE, {}, WIDE],
    [{}, WIDE, {}],
  ]) {
    await Promise.all(options.map((each, at) => cache.set('k', at, each)))
    assert.deepEqual([await cache.get('k'), await cache.keys()], [2, ['k']])
  }
  const refresh = async (value: string, options: object) =>
    cache.set('k', value, { ...options, ticket: (await cache.lookup('k')).ticket })
  assert.deepEqual([await refresh('wide', WIDE), await cache.get('k')], [false, undefined])
  assert.deepEqual([await refresh('wide', WIDE), await refresh('narrow', { ttl: 1 })], [true, true])
  await cluster.advance(5000)
  assert.equal(await cache.get('k'), undefined)
})

test('an older load does not replace a newer one, whichever has many tags', async (t) => {
  const { cluster, db } = await simulated(t)
  const cache = db.cache('a')
  for (const [ofNew, ofOld] of [
    [WIDE, {}],
    [{}, WIDE],
  ])
    for (const isAwaited of [true, false]) {
      const early = await cache.lookup('k')
      await cache.set('other', 1)
      const storing = cache.set('k', 'new', { ...ofNew, ttl: 1, ticket: (await cache.lookup('k')).ticket })
      if (isAwaited) await storing
      assert.equal(await cache.set('k', 'old', { ...ofOld, ticket: early.ticket }), false)
      if (isAwaited) assert.equal(await cache.get('k'), 'new')
      await cluster.advance(5000)
      assert.equal(await cache.get('k'), undefined)
    }
})

test('close() finishes the queued writes of an adapter', async (t) => {
  const { node, client } = await nodeAndClient(t)
  const driver = storageDriver(client, { cache: 'a' })
  await driver.setItem('k', 'old')
  const writes = Promise.all([...names(600).map((key) => driver.setItem(key, '1')), driver.removeItem('k')])
  await driver.getItem('other')
  await Promise.all([client.close(), writes])
  assert.deepEqual(
    [await node.cache('a').get('unstorage/k'), (await node.cache('a').keys()).length],
    [undefined, 600],
  )
})

test('the ttl of a cache applies unless a call has its own, which may be endless', async (t) => {
  const { cluster, db } = await simulated(t)
  const cache = db.cache<number>('a', { ttl: 1 })
  for (const ttl of [undefined, 60, null, Infinity]) {
    await cache.set(`${ttl}`, 1, { ttl })
    await cache.getOrSet(`${ttl} loaded`, () => 1, { ttl })
  }
  await cluster.advance(2000)
  assert.deepEqual(await cache.keys(), [
    '60',
    '60 loaded',
    'Infinity',
    'Infinity loaded',
    'null',
    'null loaded',
  ])
})

test('proxies and subclasses of Array work for ten callers at once, also through a client', async (t) => {
  class Rows extends Array {}
  const row = { id: 1, at: new Date(0), roles: new Set(['a']) }
  for (const [name, db] of Object.entries(await nodeAndClient(t))) {
    const cache = db.cache<Rows>(name)
    const all = await Promise.all(names(10).map(() => cache.getOrSet('k', () => Rows.of(new Proxy(row, {})))))
    for (const rows of [...all, await cache.get('k')]) assert.deepEqual({ ...rows![0] }, row)
    assert.equal(new Set(all.map(([first]) => first!.roles)).size, 10)
    assert.equal(await cache.set('k', Rows.of(1)), true)
  }
})

test('getOrSet gives its loaded value to a token that may only read, and passes on the errors of its load', async (t) => {
  const db = await memoryNode(t, { plugins: { cache: true, auth: { embedded: 'trusted' } } })
  const grants = [{ prefix: 'cache/a', permissions: ['read'] as const }]
  const reader = db.with({ token: (await db.plugin('auth').createToken({ name: 'reader', grants })).token })
  await db.cache('a').set('other', 1)
  assert.equal(await reader.cache('a').getOrSet('k', () => 'loaded'), 'loaded')
  await assert.rejects(reader.cache('a', { onError() {} }).set('k', 1), { code: 'FORBIDDEN' })
  await assert.rejects(
    reader.cache('b').getOrSet('k', () => 1),
    { code: 'FORBIDDEN' },
  )
  const ofLoad: unknown = await db.put('', 1).catch((error: unknown) => error)
  await assert.rejects(
    db.cache('a').getOrSet('k', () => Promise.reject(ofLoad)),
    (error) => error === ofLoad,
  )
})

test('the adapters store 10,000 items at once, or many large ones, in the order of their calls', async (t) => {
  const { db } = await simulated(t)
  const keyv5 = keyv5Store(db, { cache: 'small' })
  const large = names(150).map((key) => ({ key, value: 'x'.repeat(100_000) }))
  await Promise.all([
    ...names(10_001).map((key) => keyv5.set(key, 'x'.repeat(1000))),
    keyv5.delete('n10000'),
    keyvStore(db, { cache: 'large' }).setMany(large),
    storageDriver(db, { cache: 'large' }).setItems(large),
  ])
  assert.deepEqual(
    (await db.caches.list()).caches.map(({ items }) => items),
    [300, 10_000],
  )
})

test('uncached values are counted by reason, and one that is too large is logged once for each cache', async (t) => {
  const logged: string[] = []
  const logger = pino(
    {},
    { write: (line) => void (line.includes('too large') && logged.push(JSON.parse(line).cache)) },
  )
  const { node, client } = await nodeAndClient(t, {
    log: { logger },
    plugins: { prometheus: { listen: false } },
  })
  const cache = client.cache('a')
  const { ticket } = await cache.lookup('k')
  for (const name of ['a', 'a', 'b']) await client.cache(name).set('k', Buffer.alloc(2 ** 21))
  await client.cache('c').set('k', Buffer.alloc(40 * 2 ** 20))
  await cache.set('k', 1, { ticket })
  await cache.set('k', 1, { ticket: '' })
  await cache.set('k', 1, { tags: names(3000) })
  const stored = await Promise.all(names(100).map((key) => cache.set(key, 'x'.repeat(100_000))))
  const burst = stored.filter((isStored) => !isStored).length
  for (const [reason, count] of Object.entries({
    too_large: 2,
    outdated: 1,
    unavailable: 1,
    too_many_tags: 1,
    burst,
  })) {
    const line = `concord_cache_uncached_total{cache="a",reason="${reason}"} ${count}\n`
    await until(line, async () => (await node.plugin('prometheus').text()).includes(line))
  }
  assert.deepEqual(logged, ['a', 'b', 'c'])
})
