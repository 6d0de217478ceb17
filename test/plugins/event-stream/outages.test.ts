/** What mirrors and lists of services show while their node is behind, and when it is back. */
import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { testCluster } from '../../../runtime/testing/index.ts'

async function threeNodes(t: TestContext) {
  const cluster = await testCluster({ nodes: 3, config: { plugins: { coordination: true } } })
  t.after(() => cluster.close())
  const leader = await cluster.leader()
  const follower = cluster.nodes.find(({ name }) => name !== leader.name)!
  return { cluster, leader, follower }
}

for (const isRestarted of [false, true]) {
  test(`an eventual mirror starts as stale on a member that is cut off${isRestarted ? ' and restarted' : ''}`, async (t) => {
    const { cluster, leader, follower } = await threeNodes(t)
    await leader.db.put('flag', 'on')
    await follower.db.get('flag')
    const options = { prefix: 'flag', consistency: 'eventual' } as const
    assert.equal((await follower.db.mirror(options)).isStale, false)

    cluster.partition([follower.name])
    await leader.db.put('flag', 'off')
    await cluster.advance(10_000)
    if (isRestarted) {
      await cluster.stop(follower.name)
      await cluster.start(follower.name)
    }
    const mirror = await cluster.node(follower.name).db.mirror(options)
    assert.ok(mirror.isStale && mirror.staleMs > 8000, `staleMs is ${mirror.staleMs}`)
    const observer = await cluster
      .node(follower.name)
      .db.with({ consistency: 'eventual' })
      .observeLeader('job')
    assert.ok(observer.isStale)
    await cluster.advance(1500)
    assert.ok(mirror.isStale)

    const freshValues: unknown[] = []
    mirror.on('fresh', () => freshValues.push(mirror.get('flag')))
    cluster.heal()
    await cluster.until(() => !mirror.isStale)
    assert.deepEqual(freshValues, ['off'])
  })
}

test('a list of services keeps its instances through an outage that is longer than their TTL', async (t) => {
  const { cluster, leader, follower } = await threeNodes(t)
  const { id } = await leader.db.register('api', { address: 'a' })
  await leader.db.put('services/api/dead', { id: 'dead', address: 'b' }, { ttl: 10 })
  const instances = await follower.db.services('api')
  const sizes: number[] = []
  instances.on('change', () => sizes.push(instances.size))

  cluster.partition(...cluster.nodes.map(({ name }) => [name]))
  await cluster.advance(30_000)
  assert.deepEqual([instances.size, instances.isStale], [2, true])
  cluster.heal()
  await cluster.advance(20_000)
  assert.deepEqual([[...instances.keys()], instances.isStale], [[id], false])
  assert.deepEqual(sizes, [1])

  await leader.db.put('services/api/dead', { id: 'dead', address: 'b' }, { ttl: 5 })
  await cluster.advance(6000)
  assert.deepEqual(sizes, [1, 2, 1])
})
