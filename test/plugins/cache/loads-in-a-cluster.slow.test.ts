// A cache through a partition and through deploys.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { testCluster } from '../../../runtime/testing/index.ts'

test('a node without a leader answers from the loader, waits only at first, and caches again afterwards', async () => {
  const config = { plugins: { cache: true }, reads: { consistency: 'eventual' } } as const
  await using cluster = await testCluster({ nodes: 3, seed: 1, config })
  const leader = await cluster.leader()
  const [alone, third] = cluster.nodes.filter(({ name }) => name !== leader.name)
  const cache = alone!.db.cache('a')
  await cache.set('k', 'old')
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
  await assert.rejects(cache.invalidate({ tags: ['tag'] }), { code: /NO_LEADER|TIMEOUT|_LOST/ })
  await assert.rejects(cache.get('k'), { code: /NO_LEADER|TIMEOUT/ })

  cluster.heal()
  await cluster.advance(10_000)
  assert.deepEqual([await read(), await read()], [51, 51])
})

test('no call fails during the deploy that turns the plugin on, and the next deploy keeps the items', async () => {
  await using cluster = await testCluster({ nodes: 3, seed: 1 })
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
