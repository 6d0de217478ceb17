// A backup of one cluster restored in another, which keeps its own members.
import assert from 'node:assert/strict'
import { type TestContext, suite, test } from 'node:test'

import type { Store } from '../../../engine/plugin.ts'
import { type TestCluster, testCluster } from '../../../runtime/testing/index.ts'
import { holdTimeDuringRealWork } from '../../support/real-work.ts'
import { type MemoryPlace, memoryPlace } from './memory-place.ts'
import { ownTemporary } from './own-temporary.ts'

holdTimeDuringRealWork()

ownTemporary()

async function clusterOn(t: TestContext, place: MemoryPlace, nodes: number): Promise<TestCluster> {
  const plugins = { backup: { place: () => place, keepCount: 1, keepDays: 0 } }
  const cluster = await testCluster({ nodes, seed: nodes, config: { plugins } })
  t.after(() => cluster.close())
  return cluster
}

async function whole(db: Store): Promise<Record<string, unknown>> {
  const found: Record<string, unknown> = {}
  for await (const { key, value } of db.entries()) found[key] = value
  return found
}

suite('a backup', () => {
  for (const nodes of [1, 3]) {
    test(`of three nodes is restored on ${nodes} other(s), which keep their identity`, async (t) => {
      const place = memoryPlace()
      const old = await clusterOn(t, place, 3)
      const { db: source } = old.node('n2')
      for (let i = 0; i < 50; i++) await source.put(`k/${i}`, i)
      const { name } = await source.backup.create()
      const saved = await whole(source)
      await old.close()
      const cluster = await clusterOn(t, place, nodes)
      const { db } = cluster.node('n1')
      const members = await db.cluster.members()
      await db.backup.restore({ name })
      assert.deepEqual(await db.cluster.members(), members)
      for (const { name: node } of cluster.nodes) {
        cluster.crash(node)
        await cluster.start(node)
        await cluster.node(node).db.ready()
        assert.deepEqual(await whole(cluster.node(node).db), saved)
      }
      await db.put('after', 1).catch(() => cluster.node('n1').db.put('after', 1))
    })
  }

  test('ends locks that were taken later, and the next ones have higher fencing tokens', async (t) => {
    const cluster = await clusterOn(t, memoryPlace(), 3)
    const { db } = cluster.node('n1')
    const { name } = await db.backup.create()
    const lock = await db.putIf('lock', 'worker 1', { ifAbsent: true, ttl: 3600 })
    assert.ok(lock.ok)
    await db.backup.restore({ name })
    const renewed = await db.putIf('lock', 'worker 1', { ifRevision: lock.revision, ttl: 3600 })
    assert.equal(renewed.ok, false, 'its holder learns it')
    const next = await cluster.node('n2').db.putIf('lock', 'worker 2', { ifAbsent: true, ttl: 3600 })
    assert.ok(next.ok && next.revision > lock.revision)
  })

  test('contains one consistent state, even if it is stored slowly during writes', async (t) => {
    const place = memoryPlace()
    const cluster = await clusterOn(t, place, 1)
    const { db } = cluster.node('n1')
    for (let i = 0; i < 50; i++) await db.put(`k/${i}`, 'before')
    const saved = await whole(db)
    place.before = async () => {
      for (let i = 0; i < 500; i++) await db.put(`k/${i % 60}`, 'x'.repeat(i))
    }
    const { name } = await db.backup.create()
    assert.notDeepEqual(await whole(db), saved)
    await db.backup.restore({ name })
    assert.deepEqual(await whole(db), saved)
  })

  test('is kept while a later run has failed, whatever the rules say', async (t) => {
    const place = memoryPlace()
    const cluster = await clusterOn(t, place, 1)
    const { db } = cluster.node('n1')
    const made = [await db.backup.create(), await db.backup.create()]
    place.before = () => {
      throw new Error('the place is full')
    }
    await assert.rejects(db.backup.create(), /the place is full/)
    await cluster.settle(db.plugin('backup').unreported.applyRetention())
    assert.equal(place.files.size, 2)
    place.before = () => undefined
    const good = await db.backup.create()
    await cluster.settle(db.plugin('backup').unreported.applyRetention())
    assert.deepEqual([...place.files.keys()], [good.name])
    assert.equal(made.length, 2)
  })
})
