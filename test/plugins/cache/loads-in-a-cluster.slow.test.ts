// A cache through a partition and through deploys.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { testCluster } from '../../../runtime/testing/index.ts'

test('a node without a leader answers from the loader, waits only at first, and caches again afterwards', async (t) => {
  const config = { plugins: { cache: true }, reads: { consistency: 'eventual' } } as const
  const cluster = await testCluster({ nodes: 3, seed: 1, config })
  t.after(() => cluster.close())
  const leader = await cluster.leader()
  const [alone, third] = cluster.nodes.filter(({ name }) => name !== leader.name)
  const cache = alone!.db.cache('a')
  await cache.set('k', 'old')
  const { ticket } = await cache.lookup('other')
  cluster.partition([alone!.name], [leader.name, third!.name])
  await leader.db.cache('a').delete('k')
  let loads = 0
  const read = () => cache.getOrSet('k', async () => ++loads)
  const startedMs = cluster.now
  assert.deepEqual(await Promise.all([read(), read(), read()]), [1, 1, 1])
  for (let count = 2; count <= 50; count++) assert.equal(await read(), count)
  assert.ok(cluster.now - startedMs < 1500)
  const [begun, loaded] = [Promise.withResolvers<void>(), Promise.withResolvers<string>()]
  const earlier = cache.getOrSet('slow', () => (begun.resolve(), loaded.promise))
  await begun.promise
  const later = cache.getOrSet('slow', () => 'new')
  await cluster.advance(2000)
  loaded.resolve('old')
  assert.deepEqual([await earlier, await later], ['old', 'new'])
  assert.equal(await cache.set('other', 1, { ticket }), false)
  await assert.rejects(cache.invalidate({ tags: ['tag'] }), { code: /NO_LEADER|TIMEOUT|_LOST/ })
  await assert.rejects(cache.get('k'), { code: /NO_LEADER|TIMEOUT/ })

  cluster.heal()
  await cluster.advance(10_000)
  assert.deepEqual([await read(), await read()], [51, 51])
})

test('the callers that have joined a load that never ends share another one', async (t) => {
  const cluster = await testCluster({ nodes: 1, seed: 1, config: { plugins: { cache: true } } })
  t.after(() => cluster.close())
  const cache = (await cluster.leader()).db.cache('a')
  const stuck = Promise.withResolvers<number>()
  const first = cache.getOrSet('k', () => stuck.promise)
  await cluster.advance(1000)
  let loads = 0
  const others = Promise.all([1, 2, 3].map(() => cache.getOrSet('k', () => ++loads)))
  await cluster.advance(31_000)
  stuck.resolve(0)
  assert.deepEqual([await first, await others], [0, [1, 1, 1]])
})

for (const outcome of ['succeeds', 'fails'] as const) {
  test(`a load that ${outcome} after more than a minute leaves none of its callers waiting`, async (t) => {
    const cluster = await testCluster({ nodes: 1, seed: 1, config: { plugins: { cache: true } } })
    t.after(() => cluster.close())
    const cache = (await cluster.leader()).db.cache<object>('a')
    const loads: PromiseWithResolvers<object>[] = []
    const load = (): Promise<object> => loads[loads.push(Promise.withResolvers()) - 1]!.promise
    const first = cache.getOrSet('k', load).catch(() => 'failed')
    await cluster.advance(1000)
    const values: object[] = []
    for (const _ of [1, 2, 3, 4]) void cache.getOrSet('k', load).then((value) => values.push(value))
    await cluster.advance(65_000)
    assert.equal(loads.length, 3)
    if (outcome === 'fails') loads[0]!.reject(new Error('too slow'))
    loads[outcome === 'fails' ? 1 : 0]!.resolve({ price: 20 })
    await cluster.until(() => values.length === 4)
    assert.deepEqual(
      values,
      Array.from(values, () => ({ price: 20 })),
    )
    assert.equal(new Set([await first, ...values]).size, 5, 'each caller has its own copy')
    await cluster.advance(60_000)
    assert.equal(loads.length, 3)
  })
}

test('no call fails during the deploy that turns the plugin on, and the next deploy keeps the items', async (t) => {
  const cluster = await testCluster({ nodes: 3, seed: 1 })
  t.after(() => cluster.close())
  const results = []
  for (const { name } of [...cluster.nodes, ...cluster.nodes]) {
    await cluster.stop(name)
    const { db } = await cluster.start(name, {}, { plugins: { cache: true } })
    await cluster.advance(5000)
    await db.cache('a').invalidate({ tags: ['other'] })
    results.push(await db.cache('a').getOrSet('k', (): number => results.length))
  }
  assert.deepEqual(results, [0, 1, 2, 2, 2, 2])
})

test('a retired cache stays retired under traffic, fails no call, and comes back without old values', async (t) => {
  const cluster = await testCluster({ nodes: 3, seed: 1, config: { plugins: { cache: true } } })
  t.after(() => cluster.close())
  const { db, name: leader } = await cluster.leader()
  const { name } = cluster.nodes.find((node) => node.name !== leader)!
  const restart = async (isOn: boolean) => {
    await cluster.stop(name)
    const node = await cluster.start(name, {}, { plugins: { cache: isOn } })
    await cluster.advance(5000)
    return node.db
  }
  const cache = db.cache('a')
  await cache.set('k', 'old')
  await db.cluster.retire('cache')
  assert.equal(await cache.getOrSet('k', () => 'loaded'), 'loaded')
  assert.equal(await cache.set('other', 1), false)
  await (await restart(false)).put('works', true)
  await cache.delete('k')

  const again = (await restart(true)).cache('a')
  assert.deepEqual([await again.getOrSet('k', () => 'new'), await cache.get('k')], ['new', undefined])
  await cluster.advance(3000)
  assert.deepEqual([await again.getOrSet('k', () => 'newer'), await cache.get('k')], ['newer', 'newer'])
})
