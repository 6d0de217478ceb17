// A follower's read of a due key needs the leader twice: to confirm the read, and to expire the key.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { testCluster } from '../../../runtime/testing/index.ts'

test("a follower's read of a due key survives a crash of the leader at any moment", async () => {
  for (const afterMs of [0, 1, 2, 3, 4]) {
    const cluster = await testCluster()
    try {
      const leader = await cluster.leader()
      const { db } = cluster.nodes.find(({ name }) => name !== leader.name)!
      await db.put('k', 1, { ttl: 0.02 })
      await cluster.advance(20)
      const read = db.get('k').catch((error: unknown) => error)
      await cluster.advance(afterMs)
      cluster.crash(leader.name)
      assert.equal(await read, undefined, `after ${afterMs} ms`)
    } finally {
      await cluster.close()
    }
  }
})
