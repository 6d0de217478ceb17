// What a leader that closes with its vote saves, when it marks that as the end of its cluster, and what is restored.
import assert from 'node:assert/strict'
import { test } from 'node:test'

import { ConcordError } from '../../../core/errors.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { holdTimeDuringRealWork } from '../../support/real-work.ts'
import { kindsIn, memoryPlace } from './memory-place.ts'

holdTimeDuringRealWork()

/** The time of the last backup is real, so it must suffice on a loaded machine. */
const pluginTimeoutMs = 120_000

test('a leader that closes beside other voters saves a backup, and marks no end', async (t) => {
  const place = memoryPlace()
  const plugins = { autopilot: { leaveMs: 100 }, backup: { place: () => place } }
  const cluster = await testCluster({ config: { plugins, pluginTimeoutMs, shutdownMs: 50 } })
  t.after(() => cluster.close())
  const { name, db } = await cluster.leader()
  await db.put('order', 'paid')
  // Cut the leader off until it has given up the handover, but not until it steps down.
  cluster.partition([name])
  await Promise.all([cluster.stop(name), cluster.advance(200).then(() => cluster.heal())])
  assert.deepEqual(kindsIn(place), ['.backup'])
})

test('the last backup has a write that a learner has forwarded just before the last voter closes', async (t) => {
  const place = memoryPlace()
  const plugins = { autopilot: true, backup: { place: () => place } }
  const cluster = await testCluster({ nodes: 1, discovery: true, config: { plugins, pluginTimeoutMs } })
  t.after(() => cluster.close())
  const { db } = await cluster.start('learner')
  await db.put('order', 'paid')
  await db.cluster.demote('learner')
  cluster.slowDisk('n1', 300)
  const written = db.put('order', 'sent')
  // Keep the last voter running until the write is acknowledged.
  place.before = async () => void (await written)
  await cluster.advance(10)
  await Promise.all([written, cluster.stop('n1')])
  for (const name of ['n1', 'learner']) cluster.remove(name)
  const restored = await cluster.start('empty')
  assert.equal(await restored.db.get('order'), 'sent')
})

test('an older backup is not restored in place of a newer one that is archived', async (t) => {
  const place = memoryPlace()
  const plugins = { autopilot: true, backup: { place: () => place } }
  const cluster = await testCluster({ nodes: 1, discovery: true, config: { plugins, pluginTimeoutMs } })
  t.after(() => cluster.close())
  const { backup } = cluster.node('n1').db
  await backup.create()
  const newer = await backup.create()
  cluster.remove('n1')
  const plain = { ...place }
  place.list = async () => (await plain.list()).map((file, modifiedMs) => ({ ...file, modifiedMs }))
  place.read = (name, range) => {
    if (name === newer.name) throw new ConcordError('NOT_READY', 'in an archive tier')
    return plain.read(name, range)
  }
  const { db } = await cluster.start('empty')
  await cluster.until(async () => {
    const { ready, waitsFor } = await db.status()
    assert.equal(ready, false)
    return /in an archive tier/.test(waitsFor ?? '')
  })
})
