/**
 * Three nodes on a simulated network: writes, reads, and what callers learn when messages or nodes are
 * lost.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ConcordError } from '../../../core/errors.ts'
import { decodePoint } from '../../../engine/raft-driver/peers/peer-answers.ts'
import { decodeCall, encodeCall } from '../../../engine/raft-driver/peers/peer-calls.ts'
import { HeldCluster } from '../../support/held/cluster.ts'
import { outcome } from '../../support/outcome.ts'

test('a write at any node is applied on all nodes, and each node reads its own writes', async () => {
  const cluster = new HeldCluster(3)
  const leader = await cluster.elect()
  for (const [n, { db }] of cluster.nodes.entries()) {
    const put = outcome(db.put(`key${n}`, n))
    await cluster.clock.settle()
    assert.deepEqual(put.value, { revision: n + 1 })
    assert.equal(db.local.get(`key${n}`), n, 'the node that got the call has applied the write')
  }
  await cluster.clock.advance(100)
  for (const { db } of cluster.nodes)
    assert.deepEqual(
      [0, 1, 2].map((n) => db.local.get(`key${n}`)),
      [0, 1, 2],
    )
  assert.ok(leader.raftNode.status().ready)
  await cluster.stop()
})

test('H29: a read at a follower waits until the follower has applied the index that the leader returned', async () => {
  const cluster = new HeldCluster(3)
  const leader = await cluster.elect()
  const [follower] = cluster.followers(leader)
  const put = outcome(leader.db.put('a', 'new'))
  await cluster.clock.settle()
  assert.ok(put.value)
  for (const consistency of ['leader', 'strong'] as const) {
    const get = outcome(follower!.db.get('a', { consistency }))
    await cluster.clock.settle()
    assert.equal(get.value, 'new')
  }
  await cluster.stop()
})

test('H78: a slow disk of the leader does not delay reads at a follower', async () => {
  const cluster = new HeldCluster(3)
  const leader = await cluster.elect()
  const [follower] = cluster.followers(leader)
  leader.log.held = true
  const put = outcome(follower!.db.put('a', 'new'))
  await cluster.clock.settle()
  assert.ok(put.value, 'the two other disks are a quorum')
  for (const consistency of ['leader', 'strong'] as const) {
    const get = outcome(follower!.db.get('a', { consistency }))
    const own = outcome(leader.db.get('a', { consistency }))
    await cluster.clock.settle()
    assert.equal(get.value, 'new', consistency)
    assert.deepEqual(own, {}, 'the leader responds from its applied state')
  }
  leader.log.letGo()
  await cluster.stop()
})

test('a leader that steps down refuses the pending read of a peer as not applied', async () => {
  const cluster = new HeldCluster(3)
  const leader = await cluster.elect()
  cluster.network.groups = [[leader.id], cluster.followers(leader).map(({ id }) => id)]
  const failed = outcome(
    leader.raftNode
      .answer(encodeCall({ kind: 'read', level: 'strong' }))
      .then((answer) => decodePoint(answer)),
  )
  await cluster.clock.advance(1100)
  assert.deepEqual([failed.error?.code, failed.error?.outcome], ['NOT_LEADER', 'not-applied'])
  await cluster.stop()
})

test('a follower that is cut off serves no linearizable read, and its calls end at their deadlines', async () => {
  const cluster = new HeldCluster(3)
  const leader = await cluster.elect()
  const [follower, other] = cluster.followers(leader)
  cluster.network.groups = [[follower!.id], [leader.id, other!.id]]
  const put = outcome(leader.db.put('a', 1))
  const get = outcome(follower!.db.get('a', { timeoutMs: 300 }))
  const lost = outcome(follower!.db.put('b', 1, { timeoutMs: 300 }))
  await cluster.clock.advance(400)
  assert.ok(put.value)
  assert.deepEqual([get.error?.code, get.error?.outcome], ['NO_LEADER', 'not-applied'])
  assert.equal(lost.error?.outcome, 'not-applied', 'the request certainly did not arrive')
  cluster.network.groups = []
  await cluster.clock.advance(3000)
  assert.equal(follower!.db.local.get('a'), 1)
  assert.equal(follower!.db.local.get('b'), undefined)
  await cluster.stop()
})

test('a write that is aborted before it was sent does not keep the node from draining', async () => {
  const cluster = new HeldCluster(3)
  const [follower] = cluster.followers(await cluster.elect())
  const giveUp = new AbortController()
  const put = outcome(follower!.db.put('k', 1, { signal: giveUp.signal }))
  giveUp.abort()
  await cluster.clock.settle()
  assert.equal(put.error?.outcome, 'not-applied')
  let isDrained = false
  void follower!.raftNode.drain(60_000).then(() => (isDrained = true))
  await cluster.clock.settle()
  assert.ok(isDrained)
  await cluster.stop()
})

test('a write that waits for a leader is sent to the next one', async () => {
  const cluster = new HeldCluster(3)
  const leader = await cluster.elect()
  const [a, b] = cluster.followers(leader)
  cluster.network.groups = [[leader.id], [a!.id, b!.id]]
  const put = outcome(a!.db.put('k', 'v', { timeoutMs: 10_000 }))
  const stale = outcome(leader.db.put('k', 'stale', { timeoutMs: 10_000 }))
  await cluster.clock.advance(6000)
  assert.ok(put.value, 'the majority has elected a leader')
  assert.deepEqual(stale, {}, 'the outcome is not known yet')
  cluster.network.groups = []
  await cluster.clock.advance(3000)
  assert.ok(stale.value!.revision > put.value.revision, 'the former leader has sent its write to the new one')
  for (const { db } of cluster.nodes) assert.equal(db.local.get('k'), 'stale')
  await cluster.stop()
})

test('a follower that is far behind is caught up by a snapshot, and then by the log', async () => {
  const cluster = new HeldCluster(3, {
    limits: { snapshotLogBytes: 100_000 },
    raft: { retainBytes: 10_000 },
  })
  const leader = await cluster.elect()
  const [follower, other] = cluster.followers(leader)
  cluster.network.groups = [[follower!.id], [leader.id, other!.id]]
  for (let round = 0; round < 40; round++) {
    const puts = Array.from({ length: 100 }, (_, n) =>
      outcome(leader.db.put(`k${round}-${n}`, 'x'.repeat(100))),
    )
    await cluster.clock.settle()
    assert.ok(puts.every(({ value }) => value !== undefined))
  }
  await cluster.clock.advance(2000)
  assert.ok(leader.raftNode.status().snapshotIndex > 0)
  cluster.network.groups = []
  await cluster.clock.advance(5000)
  const [installed, ...others] = follower!.installed
  assert.deepEqual(others, [])
  assert.ok(installed!.sizeBytes > 0)
  assert.equal(follower!.db.local.get('k39-99')?.toString().length, 100)
  assert.equal(follower!.raftNode.machine.users.count, 4000)
  assert.deepEqual(follower!.failures, [])
  const put = outcome(follower!.db.put('after', 1))
  await cluster.clock.settle()
  assert.ok(put.value)
  await cluster.stop()
})

test('a key whose TTL has ended is expired by the leader, once, when a follower reads it', async () => {
  const cluster = new HeldCluster(3)
  const leader = await cluster.elect()
  const [follower] = cluster.followers(leader)
  const put = outcome(leader.db.put('lock', 'me', { ttl: 0.02 }))
  await cluster.clock.settle()
  assert.ok(put.value)
  cluster.clock.nowMs += 30
  const gets = [1, 2, 3].map(() => outcome(follower!.db.get('lock')))
  await cluster.clock.settle()
  assert.deepEqual(
    gets.map(({ value, error }) => [value, error]),
    [1, 2, 3].map(() => [undefined, undefined]),
  )
  assert.equal(follower!.raftNode.machine.revision, 2, 'one put, one expiry')
  await cluster.stop()
})

test('a follower repeats a lost request for an expiry, within the deadline of the reader', async () => {
  const cluster = new HeldCluster(3)
  const leader = await cluster.elect()
  const [follower] = cluster.followers(leader)
  const put = outcome(leader.db.put('lock', 'me', { ttl: 0.02 }))
  await cluster.clock.settle()
  assert.ok(put.value)
  cluster.clock.nowMs += 30
  const { raftNode } = leader
  const answer = raftNode.answer.bind(raftNode)
  let lost = 0
  raftNode.answer = (question) => {
    if (decodeCall(question).kind !== 'expire' || lost === 1) return answer(question)
    lost++
    return Promise.reject(new ConcordError('CONNECTION_LOST', 'on the way'))
  }
  const get = outcome(follower!.db.get('lock'))
  await cluster.clock.advance(500)
  assert.equal(lost, 1)
  assert.ok('value' in get, `not ${get.error?.code}`)
  assert.equal(get.value, undefined)
  await cluster.stop()
})

test('H76: a leader with too many uncommitted bytes refuses more with OVERLOADED', async () => {
  const cluster = new HeldCluster(3, { raft: { maxUncommittedBytes: 1000 } })
  const leader = await cluster.elect()
  cluster.network.groups = [[leader.id]]
  leader.raftNode.append([new Uint8Array(2000)])
  assert.throws(() => leader.raftNode.append([new Uint8Array(2000)]), { code: 'OVERLOADED' })
  await cluster.stop()
})

test('a member whose last entries were in doubt records once that it has caught up, and not before', async () => {
  const cluster = new HeldCluster(3, { inDoubt: 'n3' })
  const { tail } = cluster.node('n3')
  cluster.network.groups = [['n1/x', 'n2/x']]
  await cluster.elect()
  await cluster.clock.advance(500)
  assert.equal(tail.settled, 0, 'it has not heard from a leader')
  cluster.network.groups = []
  await cluster.clock.advance(3000)
  assert.equal(tail.settled, 1)
  await cluster.stop()
})

test('H71: a membership change that is not confirmed in time has an unknown outcome', async () => {
  const cluster = new HeldCluster(3)
  const leader = await cluster.elect()
  const [follower, other] = cluster.followers(leader)
  const { cluster: operations } = leader.db
  // The other nodes still consider it the leader, and it processes the request without a response.
  leader.raftNode.operate = () => new Promise(() => {})
  const begun = outcome(operations.removeMember(follower!.id, { timeoutMs: 300 }))
  await cluster.clock.advance(500)
  assert.deepEqual(
    [begun.error?.code, begun.error?.outcome, begun.error?.retryable],
    ['TIMEOUT', 'unknown', true],
  )
  Reflect.deleteProperty(leader.raftNode, 'operate')
  // A node that learns in time that it is not the leader has begun nothing.
  cluster.network.groups = [[leader.id], [follower!.id, other!.id]]
  const refused = outcome(operations.removeMember(follower!.id, { timeoutMs: 300 }))
  await cluster.clock.advance(500)
  assert.deepEqual([refused.error?.code, refused.error?.outcome], ['NO_LEADER', 'not-applied'])
  await cluster.stop()
})

test('a demoted voter stays a learner until it is promoted; the last voter cannot be demoted or removed', async () => {
  const cluster = new HeldCluster(3)
  const leader = await cluster.elect()
  const [first, second] = cluster.followers(leader)
  const { cluster: operations } = leader.db
  const votes = (id: string) => leader.raftNode.changes.membership.voters.includes(id)
  const done = async (work: Promise<unknown>) => {
    const result = outcome(work)
    await cluster.clock.advance(1000)
    return result.error
  }
  assert.equal(await done(operations.demote(first!.id)), undefined)
  await cluster.clock.advance(10_000)
  assert.equal(votes(first!.id), false)
  assert.equal(await done(operations.promote(first!.id)), undefined)
  assert.ok(votes(first!.id))
  for (const { id } of [first!, second!]) assert.equal(await done(operations.demote(id)), undefined)
  for (const error of [
    await done(operations.demote(leader.id)),
    await done(operations.removeMember(leader.id)),
  ]) {
    assert.ok(ConcordError.is(error))
    assert.deepEqual([error.code, error.retryable], ['CHANGE_REFUSED', false])
    assert.match(error.message, /no voter would be left/)
  }
  await cluster.stop()
})

test('a transfer to any voter continues when one to a node that is no voter is refused', async () => {
  const cluster = new HeldCluster(3)
  const leader = await cluster.elect()
  const any = outcome(leader.raftNode.changes.handOver())
  const named = outcome(leader.raftNode.changes.handOver('n9/x'))
  await cluster.clock.advance(500)
  assert.deepEqual(named.error?.details, { reason: 'notAVoter' })
  assert.ok(cluster.followers(leader).some(({ id }) => id === any.value))
  await cluster.stop()
})
