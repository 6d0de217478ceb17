// What another member does with the record of a failed write.
import assert from 'node:assert/strict'
import { test } from 'node:test'

import { testCluster } from '../../../runtime/testing/index.ts'
import { holdTimeDuringRealWork } from '../../support/real-work.ts'
import { memoryPlace } from './memory-place.ts'

holdTimeDuringRealWork()

test('the leftovers of a writer that never returns are removed once, after a day', async (t) => {
  const removeUnfinished = t.mock.fn(async () => undefined)
  const place = Object.assign(memoryPlace(), { removeUnfinished })
  const cluster = await testCluster({ nodes: 3, config: { plugins: { backup: { place: () => place } } } })
  t.after(() => cluster.close())
  t.mock.method(place, 'write', () => Promise.reject(new Error('access denied')), { times: 1 })
  await assert.rejects(cluster.node('n1').db.backup.create(), /access denied/)
  await cluster.node('n2').db.backup.create()
  assert.equal(removeUnfinished.mock.callCount(), 0, 'the write may still be running')

  for (const { name } of cluster.nodes) cluster.crash(name)
  await cluster.advance(86_400_000)
  const others = await Promise.all(['n2', 'n3'].map((name) => cluster.start(name)))
  for (const { db } of others) await db.ready()
  for (const { db } of [...others, ...others]) await db.backup.create()
  assert.equal(removeUnfinished.mock.callCount(), 1)
})
