// `cluster.retire` on the simulated cluster: afterwards no member needs the plugin.
import assert from 'node:assert/strict'
import { type TestContext, suite, test } from 'node:test'

import { type TestCluster, testCluster } from '../../../runtime/testing/index.ts'

/** A cluster in which the plugin `query` has had an index. `plugins` is read at each start. */
async function withIndex(t: TestContext) {
  const plugins = { query: true }
  const cluster = await testCluster({ config: { plugins } })
  t.after(() => cluster.close())
  const { db } = await cluster.leader()
  await db.indexes.create({ name: 'email', prefix: 'user/', path: 'email', unique: true })
  await db.put('user/1', { email: 'a' })
  const [follower, other] = await followers(cluster)
  return { cluster, plugins, follower: follower!, other: other! }
}

async function followers(cluster: TestCluster): Promise<string[]> {
  const leader = await cluster.leader()
  return cluster.nodes.map(({ name }) => name).filter((name) => name !== leader.name)
}

suite('after a plugin is retired', () => {
  test('every member starts without it, also after a loss of power, and so does a new one', async (t) => {
    const { cluster, plugins, follower } = await withIndex(t)
    const { retired, pending } = await cluster.node(follower).db.cluster.retire('query')
    assert.deepEqual([retired, pending], [true, undefined])
    plugins.query = false
    const founders = cluster.nodes.map(({ name }) => name)
    for (const name of founders) cluster.crash(name, { power: true })
    for (const name of [...founders, 'n4']) await cluster.start(name)
    await cluster.until(async () => (await cluster.node('n4').db.status()).ready)
    for (const { name, db } of cluster.nodes) await db.put(`user/${name}`, { email: 'a' })
  })

  test('a leader that keeps running does not send its commands to a new member', async (t) => {
    const { cluster, plugins, follower } = await withIndex(t)
    await cluster.node(follower).db.cluster.retire('query')
    plugins.query = false
    const { db } = await cluster.start('n4')
    await db.ready({ timeoutMs: 60_000 })
    assert.deepEqual(await db.get('user/1'), { email: 'a' })
  })

  test('a member that was down is named, and needs the plugin for one more start', async (t) => {
    const { cluster, plugins, follower, other } = await withIndex(t)
    await cluster.node(other).db.cluster.snapshot()
    await cluster.stop(other)
    const retire = () => cluster.node(follower).db.cluster.retire('query')
    assert.deepEqual((await retire()).pending, [other])
    plugins.query = false
    await assert.rejects(cluster.start(other), {
      code: 'SLICE_MISSING',
      message: /one start with the plugin/,
    })
    plugins.query = true
    await (await cluster.start(other)).db.ready()
    const { retired, pending } = await retire()
    assert.deepEqual([retired, pending], [false, undefined])
    plugins.query = false
    cluster.crash(other)
    await (await cluster.start(other)).db.put('user/2', { email: 'a' })
  })
})
