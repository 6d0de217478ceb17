/** A node that closes waits for pending calls, and for nothing else. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { encodeCall } from '../../../engine/raft-driver/peers/peer-calls.ts'
import { HeldCluster } from '../../support/held/cluster.ts'
import { outcome } from '../../support/outcome.ts'

test('H79: a leader that is cut off drains no longer than until the deadline of the last pending call', async () => {
  const cluster = new HeldCluster(3)
  const leader = await cluster.elect()
  cluster.network.groups = [[leader.id], cluster.followers(leader).map(({ id }) => id)]
  const put = outcome(leader.db.put('a', 1, { timeoutMs: 300 }))
  await cluster.clock.settle()
  const drained = outcome(leader.raftNode.drain(10_000).then(() => 'drained'))
  await cluster.clock.advance(200)
  assert.equal(drained.value, undefined, 'a caller is waiting')
  await cluster.clock.advance(200)
  assert.deepEqual([put.error?.code, put.error?.outcome], ['TIMEOUT', 'unknown'])
  assert.equal(drained.value, 'drained', 'the entry is still in the log, and no caller waits for it')
  await cluster.stop()
})

test('H79: a follower drains no longer than until the deadline of a write that it has forwarded', async () => {
  const cluster = new HeldCluster(3)
  const leader = await cluster.elect()
  const [follower] = cluster.followers(leader)
  // The write has reached the leader, but is never confirmed, because the other nodes do not acknowledge it.
  cluster.network.groups = [[leader.id, follower!.id]]
  const others = cluster.followers(leader).slice(1)
  for (const { log } of [follower!, ...others]) log.held = true
  const put = outcome(follower!.db.put('a', 1, { timeoutMs: 300 }))
  await cluster.clock.settle()
  const drained = outcome(follower!.raftNode.drain(10_000).then(() => 'drained'))
  await cluster.clock.advance(400)
  assert.equal(put.error?.outcome, 'unknown')
  assert.equal(drained.value, 'drained')
  await cluster.stop()
})

test('H79: a leader that is cut off drains until it has refused the pending read of a peer', async () => {
  const cluster = new HeldCluster(3)
  const leader = await cluster.elect()
  cluster.network.groups = [[leader.id], cluster.followers(leader).map(({ id }) => id)]
  const asked = outcome(leader.raftNode.answer(encodeCall({ kind: 'read', level: 'strong' })))
  await cluster.clock.settle()
  const drained = outcome(leader.raftNode.drain(10_000).then(() => 'drained'))
  await cluster.clock.advance(900)
  assert.equal(drained.value, undefined)
  await cluster.clock.advance(300)
  assert.ok(asked.value, 'refused, because the peer asks the next leader')
  assert.equal(drained.value, 'drained')
  await cluster.stop()
})
