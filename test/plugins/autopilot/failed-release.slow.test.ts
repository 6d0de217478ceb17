/** Releases that crash soon after their start, or that the leader could give no vote, in a simulated cluster. */
import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { type TestCluster, type TestClusterOptions, testCluster } from '../../../runtime/testing/index.ts'

async function founded(t: TestContext, options: TestClusterOptions): Promise<TestCluster> {
  const cluster = await testCluster({
    discovery: true,
    config: { plugins: { autopilot: { ephemeral: true } } },
    ...options,
  })
  t.after(() => cluster.close())
  await cluster.node('n1').db.put('count', 0)
  return cluster
}

async function add(cluster: TestCluster, name: string, zone?: string): Promise<void> {
  await (await cluster.start(name, { zone })).db.ready({ timeoutMs: 60_000 })
}

async function votersOf(cluster: TestCluster): Promise<string[]> {
  const { members } = await (await cluster.leader()).db.status()
  return members.flatMap(({ role, name }) => (role === 'voter' ? [name] : [])).sort()
}

for (const downMs of [0, 6000]) {
  test(`an instance that crashes repeatedly, and is down for ${downMs} ms, votes only once it has run for 10 s`, async (t) => {
    const cluster = await founded(t, { nodes: 1 })
    for (let crashes = 0; crashes < 3; crashes++) {
      await add(cluster, 'next')
      await cluster.advance(6000)
      cluster.crash('next')
      await cluster.node('n1').db.increment('count')
      await cluster.advance(downMs)
    }
    await add(cluster, 'next')
    await cluster.advance(9000)
    assert.deepEqual(await votersOf(cluster), ['n1'])
    await cluster.advance(2000)
    assert.deepEqual(await votersOf(cluster), ['n1', 'next'])
  })
}

test('an instance that has stalled waits anew for its vote', async (t) => {
  const cluster = await founded(t, { nodes: 1 })
  await add(cluster, 'next')
  cluster.pause('next')
  await cluster.advance(9000)
  cluster.resume('next')
  await cluster.advance(9000)
  assert.deepEqual(await votersOf(cluster), ['n1'])
})

test('a release that adds zones and crashes leaves the old instances their votes', async (t) => {
  const cluster = await founded(t, {})
  for (const zone of ['x', 'y', 'z']) await add(cluster, zone, zone)
  await cluster.advance(3000)
  for (const zone of ['x', 'y', 'z']) cluster.remove(zone)
  await cluster.node('n1').db.increment('count')
  assert.deepEqual(await votersOf(cluster), ['n1', 'n2', 'n3'])
})

test('a leaving voter is succeeded at once, and a new leader prefers a learner that has run for a while', async (t) => {
  const cluster = await founded(t, {})
  await add(cluster, 'proven')
  await cluster.advance(10_000)
  await add(cluster, 'young')
  const { name: first, db } = await cluster.leader()
  const [second, third] = ['n1', 'n2', 'n3'].filter((name) => name !== first) as [string, string]
  await db.cluster.transferLeadership(third)
  await cluster.advance(500)
  const startMs = cluster.now
  await cluster.stop(first)
  assert.deepEqual(await votersOf(cluster), [second, third, 'proven'])
  await cluster.stop(second)
  assert.deepEqual(await votersOf(cluster), [third, 'proven', 'young'])
  assert.ok(cluster.now - startMs < 1000, `${cluster.now - startMs} simulated ms`)
})

test('under a leader without the plugin, an instance is ready only once it votes', async (t) => {
  const plugins: { autopilot: false | { ephemeral: true } } = { autopilot: false }
  const cluster = await founded(t, { config: { plugins } })
  plugins.autopilot = { ephemeral: true }
  const { db } = await cluster.start('next')
  await assert.rejects(db.ready({ timeoutMs: 5000 }), {
    code: 'NOT_READY',
    details: { readiness: 'awaiting-vote' },
  })
  assert.match((await db.status()).waitsFor!, /^a leader that can give it a vote: n\d.* has no plugin/)
  await cluster.node('n1').db.cluster.promote('next')
  await db.ready()
})

test('an instance that has just crashed does not succeed a leaving voter', async (t) => {
  const cluster = await founded(t, {})
  await add(cluster, 'sound')
  await add(cluster, 'broken')
  cluster.remove('broken')
  await cluster.advance(100)
  await cluster.stop('n1')
  assert.deepEqual(await votersOf(cluster), ['n2', 'n3', 'sound'])
})

test('instances that hang just before their time is up get no votes', async (t) => {
  const cluster = await founded(t, {})
  await Promise.all([add(cluster, 'x'), add(cluster, 'y')])
  await cluster.advance(9500)
  for (const name of ['x', 'y']) cluster.pause(name)
  await cluster.advance(1500)
  assert.deepEqual(await votersOf(cluster), ['n1', 'n2', 'n3'])
})
