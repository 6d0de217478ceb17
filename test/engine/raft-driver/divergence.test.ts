/**
 * A node whose state differs from that of a majority is detected; without a majority, the difference is
 * reported.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { COMPARE_EVERY } from '../../../engine/node/comparison.ts'
import { HeldCluster, type HeldMember } from '../../support/held/cluster.ts'
import { outcome } from '../../support/outcome.ts'

/** Writes until an index has been compared, and all running nodes have applied the result. */
async function compared(cluster: HeldCluster, leader: HeldMember): Promise<number> {
  const index = (Math.floor(leader.raftNode.machine.appliedIndex / COMPARE_EVERY) + 1) * COMPARE_EVERY
  while (leader.raftNode.machine.appliedIndex < index) {
    const put = outcome(leader.db.put('k', leader.raftNode.machine.appliedIndex))
    await cluster.clock.settle()
    assert.ok(put.value)
  }
  await cluster.clock.advance(3000)
  return index
}

/** The effect of a bug, or of a flipped bit. */
const spoil = ({ raftNode }: HeldMember): void => void (raftNode.machine.revision += 1)

const codes = (node: HeldMember): unknown[] =>
  node.failures.map((error) => (error as Error & { code?: string }).code)

test('H46: nodes with the same state compare it, and report nothing', async () => {
  const cluster = new HeldCluster(3)
  const leader = await cluster.elect()
  await compared(cluster, leader)
  await compared(cluster, leader)
  for (const node of cluster.nodes) assert.deepEqual([codes(node), node.differing], [[], []])
  await cluster.stop()
})

test('H46: a follower with another state stops with the index of the comparison, and the others continue', async () => {
  const cluster = new HeldCluster(3)
  const leader = await cluster.elect()
  const [wrong, right] = cluster.followers(leader)
  spoil(wrong!)
  const index = await compared(cluster, leader)
  assert.deepEqual(codes(wrong!), ['DIVERGED'])
  assert.match(wrong!.failures[0]!.message, new RegExp(`at index ${index} .* 2 of 3 voters`))
  for (const node of [leader, right!]) {
    assert.deepEqual(codes(node), [])
    assert.deepEqual(
      node.differing.map((comparison) => comparison.index),
      [index],
    )
  }
  const put = outcome(leader.db.put('on', 1))
  await cluster.clock.settle()
  assert.ok(put.value)
  await cluster.stop()
})

test('H46: a leader with another state stops, and another node becomes leader', async () => {
  const cluster = new HeldCluster(3)
  const leader = await cluster.elect()
  spoil(leader)
  await compared(cluster, leader)
  assert.deepEqual(codes(leader), ['DIVERGED'])
  cluster.network.nodes.delete(leader.id)
  const next = await cluster.elect()
  assert.deepEqual(codes(next), [])
  await cluster.stop()
})

test('H46: two voters that agree are sufficient, and an unreachable one is checked later', async () => {
  const cluster = new HeldCluster(3)
  const leader = await cluster.elect()
  const [cut, other] = cluster.followers(leader)
  spoil(cut!)
  cluster.network.groups = [[cut!.id], [leader.id, other!.id]]
  await compared(cluster, leader)
  assert.deepEqual([codes(cut!), codes(other!)], [[], []])
  cluster.network.groups = []
  await cluster.clock.advance(3000)
  assert.deepEqual(codes(cut!), ['DIVERGED'], 'the table of hashes is in the log')
  await cluster.stop()
})

test('H46: when two of two voters differ, both report it, take no snapshot and continue', async () => {
  const cluster = new HeldCluster(2)
  const leader = await cluster.elect()
  const [other] = cluster.followers(leader)
  await compared(cluster, leader)
  spoil(other!)
  await compared(cluster, leader)
  for (const node of [leader, other!]) {
    assert.deepEqual(codes(node), [])
    assert.equal(node.differing.length, 1)
    const snapshot = outcome(node.raftNode.snapshot())
    await cluster.clock.settle()
    assert.equal(snapshot.error?.code, 'NOT_READY')
  }
  // When they agree again, snapshots are possible.
  other!.raftNode.machine.revision = leader.raftNode.machine.revision
  await compared(cluster, leader)
  const snapshot = outcome(leader.raftNode.snapshot())
  await cluster.clock.advance(100)
  assert.ok(snapshot.value)
  await cluster.stop()
})

test('H46: a node whose committed entries contradict the leader’s stops with DIVERGED', async () => {
  const cluster = new HeldCluster(3)
  const leader = await cluster.elect()
  await compared(cluster, leader)
  const [wrong, right] = cluster.followers(leader)
  const { term, commitIndex } = leader.raftNode.status()
  const rest = { entries: [], commitIndex, round: 1, clusterTime: 0 }
  wrong!.raftNode.receive(leader.id, {
    type: 'appendEntries',
    term,
    prevIndex: commitIndex,
    prevTerm: term + 1,
    ...rest,
  })
  await cluster.clock.settle()
  assert.deepEqual(codes(wrong!), ['DIVERGED'])
  assert.match(
    wrong!.failures[0]!.message,
    new RegExp(`the leader ${leader.id} has another history .* at entry ${commitIndex},`),
  )
  assert.deepEqual([codes(leader), codes(right!)], [[], []])
  await cluster.stop()
})
