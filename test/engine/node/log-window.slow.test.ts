/** The window of the log must not mistake slow disks for narrow links, because it would then starve a burst. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { testCluster } from '../../../runtime/testing/index.ts'
import { outcome } from '../../support/outcome.ts'

const VALUE = Buffer.alloc(20_000)

for (const writer of ['leader', 'follower']) {
  test(`a burst of the ${writer} gets through if all disks have just become slow`, async (t) => {
    const cluster = await testCluster({ nodes: 3, seed: 1 })
    t.after(() => cluster.close())
    const leader = await cluster.leader()
    const { db } = cluster.nodes.find(({ name }) => (name === leader.name) === (writer === 'leader'))!
    await cluster.settle(db.put('row', VALUE))
    await cluster.settle(db.put('row', 1))
    for (const { name } of cluster.nodes) cluster.slowDisk(name, 500)

    const put = () => db.put('row', VALUE, { timeoutMs: 25_000 })
    const burst = outcome(Promise.all(Array.from({ length: 800 }, put)))
    await cluster.advance(26_000)
    for (const { name } of cluster.nodes) cluster.slowDisk(name, 0)
    assert.deepEqual([burst.error, burst.value?.length], [undefined, 800])
    assert.equal((await cluster.leader()).name, leader.name)
  })
}
