/** The node before a rejoin is freed, whatever the application keeps. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { testCluster } from '../../../../runtime/testing/index.ts'
import { untilFreed } from '../../../support/garbage.ts'
import { longLived, notedNodes } from '../../../support/noted-nodes.ts'

test('the node before a rejoin is freed, also if nothing has logged its failure', async () => {
  const { plugin, nodes } = notedNodes()
  const plugins = {
    autopilot: { ephemeral: true, removeAfterMs: 5000 },
    'event-stream': true,
    coordination: true,
    noting: true,
  }
  const cluster = await testCluster({ nodes: 4, discovery: true, config: { use: [plugin], plugins } })
  try {
    const leader = await cluster.leader()
    const { db, name } = cluster.nodes.find((node) => node.name !== leader.name)!
    const { signal } = new AbortController()
    const kept = [await longLived(db, signal), await db.lock('job', { ttl: 600, signal })]
    const restarts: unknown[] = []
    db.on('restart', (event) => restarts.push(event))

    cluster.partition([name])
    await cluster.until(async () => (await leader.db.cluster.members()).length === 3)
    cluster.heal()
    await cluster.until(() => restarts.length === 1)
    await db.put('after', 1, { timeoutMs: 60_000 })
    // Until the timers of the previous node have run.
    await cluster.advance(10_000)

    const own = nodes.filter((one) => one.name === name)
    assert.equal(own.length, 2)
    await untilFreed({ previous: own[0]!.node })
    assert.equal(kept.length, 2)
  } finally {
    await cluster.close()
  }
})
