// In a cluster each node logs the calls that it received, wherever they are processed; together the logs have
// each call once.

import assert from 'node:assert/strict'
import { existsSync } from 'node:fs'
import { test } from 'node:test'
import { testCluster } from '../../../runtime/testing/index.ts'
import { holdTimeDuringRealWork } from '../../support/real-work.ts'
import { until } from '../../support/until.ts'
import { all, entriesOf, inWords } from './log.ts'

holdTimeDuringRealWork()

test('each node logs its own calls, and all nodes log the members of the cluster', async () => {
  const options = { plainKeys: true }
  const t = await testCluster({ seed: 7, config: { plugins: { 'audit-log': options } } })
  const dirs: string[] = []
  try {
    for (const { name, db } of t.nodes) await db.put(`by ${name}`, 1)
    for (const { name, db } of t.nodes) {
      assert.deepEqual(inWords(await entriesOf(db), 'operation', 'key', 'node'), [`put by ${name} ${name}`])
      const members = await all(db.audit.query({ operation: 'audit.members', limit: 1 }))
      assert.equal((members[0]?.metadata?.['voters'] as string[]).length, 3)
      dirs.push((await db.audit.stats()).dir)
    }
    assert.equal(new Set(dirs).size, 3)
    const leader = await t.leader()
    await leader.db.cluster.demote(t.nodes.find(({ name }) => name !== leader.name)!.name)
    const [last, previous] = await all(leader.db.audit.query({ operation: 'audit.members' }))
    assert.equal((last!.metadata!['learners'] as string[]).length, 1)
    assert.notDeepEqual(last!.metadata, previous!.metadata, 'one entry for each change')
    for (const { db } of t.nodes) await db.close()
    await until('the directories are gone', () => dirs.every((dir) => !existsSync(dir)))
  } finally {
    await t.close()
  }
})

test('a simulated node starts no thread, which would outlive it', async (t) => {
  const onWorker = t.mock.fn()
  process.on('worker', onWorker)
  t.after(() => process.off('worker', onWorker))
  const cluster = await testCluster({ nodes: 1, config: { plugins: { 'audit-log': true } } })
  t.after(() => cluster.close())
  const { db } = await cluster.leader()
  await db.put('key', 1)
  assert.deepEqual(inWords(await entriesOf(db), 'operation'), ['put'])
  assert.equal(onWorker.mock.callCount(), 0)
})
