/** A test cluster whose nodes find each other through DNS, and whose machines are replaced as in a deploy. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { type TestCluster, testCluster } from '../../../runtime/testing/index.ts'

const isReady = async (cluster: TestCluster, name: string): Promise<boolean> =>
  (await cluster.node(name).db.status()).ready

describe('a test cluster with discovery', () => {
  test('a new node finds the cluster after all founders are gone', async (t) => {
    const cluster = await testCluster({ discovery: true })
    t.after(() => cluster.close())
    await cluster.node('n1').db.put('kept', 1)
    for (const old of ['n1', 'n2', 'n3']) {
      const { name, db } = await cluster.start(`new-${old}`)
      await db.ready()
      await db.cluster.promote(name)
      await db.cluster.removeMember(old)
      cluster.remove(old)
    }
    assert.deepEqual(
      cluster.nodes.map(({ name }) => name),
      ['new-n1', 'new-n2', 'new-n3'],
    )
    const { db } = await cluster.start('last', { addressOf: 'n2' })
    await db.ready()
    assert.equal(await db.get('kept'), 1)
    assert.equal((await db.cluster.members()).find(({ name }) => name === 'last')?.address, 'n2:4100')
    await assert.rejects(cluster.start('twin', { addressOf: 'n2' }), /addressOf.*whose address is free/)
  })

  test('a node that took a snapshot before its cluster was founded knows the members after a restart', async (t) => {
    const cluster = await testCluster({ nodes: 0, discovery: true })
    t.after(() => cluster.close())
    const { db } = await cluster.start('a')
    await db.cluster.snapshot()
    for (const name of ['b', 'c']) await cluster.start(name)
    await cluster.until(() => isReady(cluster, 'a'))
    cluster.crash('a')
    const members = await (await cluster.start('a')).db.cluster.members()
    assert.deepEqual(members.map(({ name }) => name).toSorted(), ['a', 'b', 'c'])
  })

  test('new nodes found another cluster after all machines are lost', async (t) => {
    const cluster = await testCluster({ discovery: true })
    t.after(() => cluster.close())
    await cluster.node('n1').db.put('lost', 1)
    for (const { name } of cluster.nodes) cluster.remove(name)
    await Promise.all(['a', 'b', 'c'].map((name) => cluster.start(name)))
    assert.equal(await (await cluster.leader()).db.get('lost'), undefined)
  })

  test('nodes do not find each other while DNS lags', async (t) => {
    const cluster = await testCluster({ nodes: 0, discovery: { lagMs: 60_000, expect: 2 } })
    t.after(() => cluster.close())
    await Promise.all(['a', 'b'].map((name) => cluster.start(name)))
    await cluster.advance(1000)
    assert.equal(await isReady(cluster, 'a'), false)
    await cluster.until(() => isReady(cluster, 'a'), 120_000)
  })

  test('invalid options are refused', async () => {
    const refused = (options: object, message: RegExp) =>
      assert.rejects(testCluster(options), { code: 'INVALID_OPTION', message })
    await refused({ discovery: { lag: 1 } }, /has no option "lag"/)
    await refused({ discovery: { cacheMs: -1 } }, /discovery\.cacheMs/)
    await refused({ discovery: { maxRecords: 0 } }, /discovery\.maxRecords/)
    await refused({ discovery: { lagMs: -1 } }, /discovery\.lagMs/)
    await refused({ discovery: 'dns' }, /a boolean or an object/)
    await refused({ zones: 'a' }, /an array of names/)
    await refused({ nodes: 0 }, /from 1 to 15/)
  })
})
