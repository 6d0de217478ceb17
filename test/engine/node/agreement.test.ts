/**
 * Limits that `apply` enforces take effect when all members have the same ones in their configs, and on all
 * nodes at once.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { decodeObjection } from '../../../engine/raft-driver/peers/peer-answers.ts'
import { encodeCall } from '../../../engine/raft-driver/peers/peer-calls.ts'
import { HeldCluster } from '../../support/held/cluster.ts'

const batches = (cluster: HeldCluster): number[] =>
  cluster.nodes.map(({ raftNode }) => raftNode.machine.settings.batch)

test('H65: limits that all members have in their configs are stored in the log, by one command', async () => {
  const wanted = { batch: 7, valueBytes: 2048 }
  const cluster = new HeldCluster(3, { wanted: { n1: wanted, n2: wanted, n3: wanted } })
  const leader = await cluster.elect()
  await cluster.clock.advance(5000)
  assert.deepEqual(batches(cluster), [7, 7, 7])
  for (const { raftNode } of cluster.nodes) assert.equal(raftNode.machine.settings.valueBytes, 2048)
  assert.equal(leader.raftNode.machine.revision, 1, 'exactly one change')
  await cluster.stop()
})

test('H65: while one member has another limit in its config, nothing changes, and the leader names the member', async () => {
  const wanted = { batch: 7 }
  const cluster = new HeldCluster(3, { wanted: { n1: wanted, n2: wanted, n3: { batch: 8 } } })
  await cluster.elect()
  await cluster.clock.advance(10_000)
  assert.deepEqual(batches(cluster), [500, 500, 500])
  const disagreements = cluster.nodes.flatMap(({ disagreed }) => disagreed)
  assert.match(disagreements.join('\n'), /n[123]: its config has batch [78]/)
  assert.equal(
    new Set(disagreements).size,
    disagreements.length,
    'reported when it changes, not at every round',
  )
  await cluster.stop()
})

test('H65: limits do not change before every member has been asked', async () => {
  const wanted = { batch: 7 }
  const cluster = new HeldCluster(3, { wanted: { n1: wanted, n2: wanted, n3: wanted } })
  cluster.network.groups = [['n1/x'], ['n2/x', 'n3/x']]
  await cluster.elect()
  await cluster.clock.advance(10_000)
  assert.deepEqual(batches(cluster), [500, 500, 500])
  cluster.network.groups = []
  await cluster.clock.advance(10_000)
  assert.deepEqual(batches(cluster), [7, 7, 7])
  await cluster.stop()
})

test('H82: a member reports settings that it does not support', async () => {
  const cluster = new HeldCluster(1)
  const { raftNode } = await cluster.elect()
  const ask = async (values: Readonly<Record<string, number>>): Promise<string> =>
    decodeObjection(await raftNode.answer(encodeCall({ kind: 'settings', values })))
  assert.match(await ask({ applyVersion: 99 }), /does not support setting applyVersion/)
  assert.match(await ask({ ofTheFuture: 1 }), /does not support setting ofTheFuture/)
  await cluster.stop()
})
