/** Founding by the list of DNS, on whole nodes in simulated time. */
import assert from 'node:assert/strict'
import { describe, test, type TestContext } from 'node:test'
import { CONTROL } from '../../../engine/calls/store/internal.ts'
import { seeded, seeds } from '../../support/seeds.ts'
import { type TestCluster, type TestClusterOptions, testCluster } from '../../../runtime/testing/index.ts'

const config = { plugins: { autopilot: { ephemeral: true } } }

async function clusterFor(t: TestContext, options: TestClusterOptions): Promise<TestCluster> {
  const cluster = await testCluster(options)
  t.after(() => cluster.close())
  return cluster
}

const namesOf = (prefix: string, count: number): string[] =>
  Array.from({ length: count }, (_, at) => `${prefix}${at + 1}`)

const startAll = (cluster: TestCluster, names: readonly string[]) =>
  Promise.all(names.map((name) => cluster.start(name)))

const clusterIdOf = (cluster: TestCluster, name: string): string =>
  (cluster.node(name).db as unknown as { [CONTROL]: { clusterId?: string } })[CONTROL].clusterId ?? ''

async function assertOneStore(cluster: TestCluster): Promise<void> {
  const { nodes } = cluster
  await Promise.all(nodes.map(({ db }) => db.ready({ timeoutMs: 120_000 })))
  await nodes[0]!.db.put('shared', 1)
  for (const { name, db } of nodes) assert.equal(await db.get('shared'), 1, name)
}

describe('founding with a plugin that manages the members', () => {
  test('H107: nine replicas that start together found one cluster, although DNS lags', async (t) => {
    const cluster = await clusterFor(t, { nodes: 0, discovery: { lagMs: 3000 }, config })
    await startAll(cluster, namesOf('a', 9))
    await assertOneStore(cluster)
  })

  test('instances found one cluster although every answer of DNS is cut', async (t) => {
    const cluster = await clusterFor(t, {
      nodes: 0,
      seed: 1,
      discovery: { maxRecords: 1, expect: 1 },
      config,
    })
    await cluster.start('n1')
    await assertOneStore(cluster)
    cluster.pause('n1')
    await startAll(cluster, namesOf('a', 3))
    await cluster.advance(10_000)
    cluster.resume('n1')
    await assertOneStore(cluster)
  })

  test('an instance founds no cluster on a cached list that has its address from a predecessor', async (t) => {
    const cluster = await clusterFor(t, {
      nodes: 0,
      seed: 1,
      discovery: { cacheMs: 20_000, expect: 1 },
      config,
    })
    await cluster.start('n1')
    await assertOneStore(cluster)
    // Restart n1 once both caches have expired: its queries fill them with a list that has only n1.
    cluster.crash('n1')
    await cluster.advance(20_000)
    await (await cluster.start('n1')).db.ready()
    await (await cluster.start('n2')).db.ready({ timeoutMs: 3000 })
    await cluster.stop('n1')
    cluster.remove('n1')
    const { db } = await cluster.start('a1', { addressOf: 'n1' })
    await cluster.advance(1000)
    assert.match((await db.status()).waitsFor ?? '', /cached answers of DNS to expire/)
    await assertOneStore(cluster)
  })

  test('founding waits for one TTL after the start of the newest instance, and no longer', async (t) => {
    const cluster = await clusterFor(t, {
      nodes: 0,
      seed: 1,
      discovery: { cacheMs: 10_000, expect: 2 },
      config,
    })
    await cluster.start('n1')
    await cluster.advance(5000)
    const startedMs = cluster.now
    await cluster.start('n2')
    await cluster.until(() => clusterIdOf(cluster, 'n1') !== '')
    assert.equal(Math.floor((cluster.now - startedMs) / 1000), 10)
  })

  test('a member that returns finds the cluster that has replaced its own, although answers are cut', async (t) => {
    const cluster = await clusterFor(t, { nodes: 1, seed: 1, discovery: { maxRecords: 1 }, config })
    cluster.crash('n1')
    await (await cluster.start('a1')).db.ready()
    for (let round = 0; round < 5; round++) {
      const { db } = await cluster.start('n1')
      await cluster.advance(1000)
      assert.match((await db.status()).waitsFor ?? '', /another cluster of the same name/)
      cluster.crash('n1')
    }
  })

  test('new instances wait for a cluster that is cut off, and join it afterwards', async (t) => {
    const cluster = await clusterFor(t, { discovery: true, config })
    await cluster.node('n1').db.put('kept', 1)
    for (const name of namesOf('n', 3)) cluster.pause(name)
    await startAll(cluster, namesOf('a', 3))
    await cluster.advance(10_000)
    assert.match((await cluster.node('a1').db.status()).waitsFor ?? '', /n1:4100, n2:4100, n3:4100 to answer/)
    for (const name of namesOf('n', 3)) cluster.resume(name)
    await assertOneStore(cluster)
    assert.equal(await cluster.node('a1').db.get('kept'), 1)
  })

  test('a founder whose cluster never had a majority founds another with new instances', async (t) => {
    const cluster = await clusterFor(t, { nodes: 0, discovery: true, config })
    await startAll(cluster, namesOf('n', 3))
    await cluster.until(() => clusterIdOf(cluster, 'n1') !== '')
    const first = clusterIdOf(cluster, 'n1')
    for (const name of ['n2', 'n3']) cluster.remove(name)
    await startAll(cluster, namesOf('a', 2))
    await assertOneStore(cluster)
    assert.notEqual(clusterIdOf(cluster, 'n1'), first)
    await cluster.stop('n1')
    await cluster.start('n1')
    await assertOneStore(cluster)
  })

  test('founding ends in one store when a founder is killed at any moment', async (t) => {
    for (const seed of seeds(1)) {
      const random = seeded(seed)
      const cluster = await clusterFor(t, {
        nodes: 0,
        seed,
        discovery: { lagMs: 100 * (seed % 3) },
        config,
      })
      await startAll(cluster, namesOf('n', 4))
      await cluster.advance(random() ** 3 * 600)
      cluster.remove(`n${1 + Math.floor(random() * 3)}`)
      await assertOneStore(cluster)
    }
  })

  test('a member that has seen a leader never gives its cluster up', async (t) => {
    const cluster = await clusterFor(t, { discovery: true, config })
    const id = clusterIdOf(cluster, 'n1')
    for (const name of ['n2', 'n3']) cluster.remove(name)
    await startAll(cluster, namesOf('a', 3))
    await cluster.advance(35_000)
    assert.deepEqual(
      cluster.nodes.map(({ name }) => clusterIdOf(cluster, name)),
      [id, '', '', ''],
    )
  })

  test('a node that returns without its disk, at another address, is a member again within seconds', async (t) => {
    const cluster = await clusterFor(t, { nodes: 4, discovery: true, config })
    for (const name of ['n3', 'n4']) await cluster.stop(name).then(() => cluster.remove(name))
    const { db } = await cluster.start('n3', { addressOf: 'n4' })
    await db.ready({ timeoutMs: 5000 })
  })
})
