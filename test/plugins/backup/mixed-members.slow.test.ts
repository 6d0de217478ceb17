// The option `afterChangeMs` in a cluster whose members have different configs, in simulated time.
import assert from 'node:assert/strict'
import { test } from 'node:test'

import { testCluster } from '../../../runtime/testing/index.ts'
import { holdTimeDuringRealWork } from '../../support/real-work.ts'
import { until } from '../../support/until.ts'
import { memoryPlace } from './memory-place.ts'

holdTimeDuringRealWork()

for (const lacked of ['plugin', 'option'])
  test(`one follower makes the backups after a change while the leader lacks the ${lacked}`, async (t) => {
    const place = memoryPlace()
    const backup = { place: () => place }
    const cluster = await testCluster({
      nodes: 3,
      config: { plugins: lacked === 'plugin' ? {} : { backup } },
    })
    t.after(() => cluster.close())
    const { name: leader, db } = await cluster.leader()
    const followers = cluster.nodes.map(({ name }) => name).filter((name) => name !== leader)
    const start = async (name: string): Promise<void> => {
      const node = await cluster.start(name, {}, { plugins: { backup: { ...backup, afterChangeMs: 1000 } } })
      await node.db.ready()
    }
    /** Changes a key, and returns the members that have saved the change. */
    const writers = async (reader: string): Promise<string[]> => {
      await cluster.advance(8000)
      const { revision } = await db.put('a', 1)
      let names: string[] = []
      await until('the change is saved', async () => {
        await cluster.advance(2000)
        const all = await cluster.node(reader).db.backup.list()
        names = all.filter((one) => one.revision! >= revision).map(({ node }) => node!)
        return names.length > 0
      })
      return [...new Set(names)]
    }
    for (const name of followers) {
      cluster.crash(name)
      await start(name)
    }
    const [first, second] = followers as [string, string]
    assert.deepEqual(await writers(second), [first])

    cluster.crash(first)
    assert.deepEqual(await writers(second), [second])

    await start(first)
    await db.cluster.transferLeadership(second)
    assert.deepEqual(await writers(second), [second], 'a leader with the option comes first')
    await db.cluster.transferLeadership(leader)
    assert.deepEqual(await writers(second), [first])
  })
