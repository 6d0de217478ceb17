/** Disks that are slow, or that hang: which node becomes leader, and which calls wait. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { HeldCluster, type HeldMember } from '../../support/held/cluster.ts'
import { outcome } from '../../support/outcome.ts'

/** Writes at `node` every 100 ms, while each write to the disk of `slow` takes two seconds. */
async function writeFor(
  ms: number,
  cluster: HeldCluster,
  node: HeldMember,
  slow: HeldMember,
): Promise<number> {
  let answered = 0
  for (let passed = 0; passed < ms; passed += 100) {
    if (passed % 2000 === 0) {
      slow.log.letGo()
      // The entries that have arrived meanwhile are the next write, which takes as long.
      slow.log.held = true
    }
    const put = outcome(node.db.put('k', passed))
    await cluster.clock.advance(100)
    if (put.value !== undefined) answered++
  }
  slow.log.letGo()
  return answered
}

test('H78: an expired key is gone at a follower as soon as a quorum has its expiry', async () => {
  const cluster = new HeldCluster(3)
  const leader = await cluster.elect()
  const [follower] = cluster.followers(leader)
  const put = outcome(follower!.db.put('lock', 'me', { ttl: 0.02 }))
  await cluster.clock.settle()
  assert.ok(put.value)
  leader.log.held = true
  cluster.clock.nowMs += 30
  const get = outcome(follower!.db.get('lock'))
  await cluster.clock.settle()
  assert.deepEqual(get, { value: undefined })
  leader.log.letGo()
  await cluster.stop()
})

test('a key that was written again and has expired again is not reported as absent before its expiry', async () => {
  const cluster = new HeldCluster(3)
  const leader = await cluster.elect()
  const followers = cluster.followers(leader)
  const [follower] = followers
  const first = outcome(leader.db.put('lock', 'me', { ttl: 0.02 }))
  await cluster.clock.advance(10)
  assert.ok(first.value)
  for (const { log } of followers) log.held = true
  const second = outcome(leader.db.put('lock', 'you', { ttl: 0.005 }))
  await cluster.clock.settle()
  cluster.clock.nowMs += 30
  const get = outcome(follower!.db.get('lock'))
  await cluster.clock.settle()
  // Stores the second put, and not yet the expiry.
  follower!.log.letGo()
  follower!.log.held = true
  await cluster.clock.advance(100)
  assert.ok(second.value)
  assert.deepEqual(get, {})
  for (const { log } of followers) log.letGo()
  await cluster.clock.advance(100)
  assert.deepEqual(get, { value: undefined })
  await cluster.stop()
})

test('H78: a leader with a slow disk transfers leadership, once, and writes continue', async () => {
  const cluster = new HeldCluster(3)
  const slow = await cluster.elect()
  const [other] = cluster.followers(slow)
  const changes = () => other!.raftNode.figures().raft.leaderChanges
  const before = changes()
  const answered = await writeFor(2000, cluster, other!, slow)
  assert.equal(answered, 20, 'a quorum does not need the slow disk')
  assert.ok(slow.raftNode.leads, 'a single slow write is not enough')
  assert.equal(await writeFor(20_000, cluster, other!, slow), 200)
  assert.equal(slow.raftNode.leads, false)
  assert.equal(changes(), before + 1, 'leadership does not return')
  await cluster.clock.advance(3000)
  for (const { db, failures } of cluster.nodes) {
    assert.equal(db.local.get('k'), 19_900)
    assert.deepEqual(failures, [])
  }
  await cluster.stop()
})
