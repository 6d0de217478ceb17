/** Full volumes: entries that were appended before the volume was full, and operations that must continue. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { NodePorts } from '../../../engine/node/node-state.ts'
import { HeldLog, heldNode } from '../../support/held/node.ts'
import { HeldCluster, type HeldMember } from '../../support/held/cluster.ts'
import { outcome } from '../../support/outcome.ts'
import { HeldClock } from '../../support/clock.ts'

const KIB = 1024

test('H37: term, vote and expiry do not wait for an entry that fits on no disk', async () => {
  const cluster = new HeldCluster(3)
  const leader = await cluster.elect()
  const brief = outcome(leader.db.put('brief', 1, { ttl: 5 }))
  await cluster.clock.settle()
  assert.ok(brief.value)
  for (const { log } of cluster.nodes) log.hasSpace(50 * KIB)
  const large = outcome(leader.db.put('large', 'x'.repeat(100 * KIB), { timeoutMs: 500 }))
  await cluster.clock.advance(600)
  assert.deepEqual([large.error?.code, large.error?.outcome], ['TIMEOUT', 'unknown'])

  const others = cluster.followers(leader)
  cluster.network.groups = [[leader.id], others.map(({ id }) => id)]
  const next = await electedOf(cluster, others)
  const small = outcome(next.db.put('small', 1))
  await cluster.clock.settle()
  assert.ok(small.value, 'entries that fit are written')
  await cluster.clock.advance(6000)
  assert.equal(next.raftNode.machine.users.count, 1, 'due keys expire')

  cluster.network.groups = []
  for (const { log } of cluster.nodes) log.hasSpace(Infinity)
  await cluster.clock.advance(2000)
  const again = outcome(next.db.put('large', 'y'.repeat(100 * KIB)))
  await cluster.clock.advance(500)
  assert.ok(again.value)
  for (const { db, failures } of cluster.nodes) {
    assert.deepEqual([db.local.get('small'), (db.local.get('large') as string)[0]], [1, 'y'])
    assert.deepEqual(failures, [])
  }
  await cluster.stop()
})

test('H37: a follower with a full disk still follows and votes, and catches up when there is space again', async () => {
  const cluster = new HeldCluster(3)
  const leader = await cluster.elect()
  const [follower] = cluster.followers(leader)
  follower!.log.hasSpace(50 * KIB)
  for (let at = 0; at < 3; at++) {
    const put = outcome(leader.db.put(`large${at}`, 'x'.repeat(100 * KIB)))
    await cluster.clock.advance(300)
    assert.ok(put.value, 'the others are a quorum')
  }
  assert.equal(follower!.db.local.get('large0'), undefined)
  assert.equal(follower!.raftNode.status().leader, leader.id)
  assert.equal(leader.raftNode.status().term, follower!.raftNode.status().term, 'no node has campaigned')
  follower!.log.hasSpace(Infinity)
  await cluster.clock.advance(1000)
  for (let at = 0; at < 3; at++)
    assert.equal((follower!.db.local.get(`large${at}`) as string).length, 100 * KIB)
  await cluster.stop()
})

test('H37: a batch that a volume has refused is written in smaller pieces', async () => {
  const cluster = new HeldCluster(1)
  const node = await cluster.elect()
  node.log.held = true
  const puts = []
  for (let at = 0; at < 4; at++) {
    puts.push(outcome(node.db.put(`key${at}`, 'x'.repeat(40 * KIB))))
    await cluster.clock.settle() // each put is one entry; three of them wait for the first write
  }
  node.log.hasSpace(50 * KIB)
  node.log.letGo()
  await cluster.clock.advance(500)
  assert.ok(puts.every(({ value }) => value !== undefined))
  await cluster.stop()
})

test('H37: a leader whose followers have no space refuses commands before they are appended, and expiry continues', async () => {
  const cluster = new HeldCluster(3)
  const leader = await cluster.elect()
  const [one, other] = cluster.followers(leader)
  const brief = outcome(leader.db.put('brief', 1, { ttl: 1 }))
  await cluster.clock.settle()
  assert.ok(brief.value)
  one!.log.roomBytes = 0
  await cluster.clock.advance(100)
  const kept = outcome(leader.db.put('kept', 1))
  await cluster.clock.settle()
  assert.ok(kept.value, 'two of three disks have space')

  other!.log.roomBytes = 10 * KIB
  await cluster.clock.advance(100)
  const { lastIndex } = leader.raftNode.status()
  const refused = outcome(leader.db.put('large', 'x'.repeat(20 * KIB)))
  const forwarded = outcome(other!.db.put('large', 'x'.repeat(9 * KIB) + 'y'.repeat(2 * KIB)))
  await cluster.clock.settle()
  for (const { error } of [refused, forwarded])
    assert.deepEqual([error?.code, error?.outcome], ['STORAGE_FULL', 'not-applied'])
  assert.equal(leader.raftNode.status().lastIndex, lastIndex)
  const small = outcome(leader.db.put('small', 'x'.repeat(5 * KIB)))
  await cluster.clock.settle()
  assert.ok(small.value, 'entries that fit are written')

  other!.log.roomBytes = 0
  await cluster.clock.advance(1500)
  assert.equal(leader.raftNode.machine.users.count, 2, 'the reserve is for expiries')
  one!.log.roomBytes = Infinity
  await cluster.clock.advance(100)
  const again = outcome(leader.db.put('large', 'x'.repeat(20 * KIB)))
  await cluster.clock.settle()
  assert.ok(again.value, 'writes resume when there is space')
  await cluster.stop()
})

test('H37: a leader with a full disk transfers leadership to a voter with free space, and remains leader while there is none', async () => {
  const cluster = new HeldCluster(3)
  const leader = await cluster.elect()
  const [one, other] = cluster.followers(leader)
  for (const { log } of [one!, other!]) log.roomBytes = 0
  await cluster.clock.advance(100)
  leader.log.roomBytes = 0
  await cluster.clock.advance(3000)
  assert.ok(leader.raftNode.leads, 'no other voter has more space')

  one!.log.roomBytes = Infinity
  await cluster.clock.advance(3000)
  assert.ok(one!.raftNode.leads)
  const early = outcome(one!.db.put('a', 1))
  await cluster.clock.settle()
  assert.equal(early.error?.code, 'STORAGE_FULL', 'it has space, but a quorum has none')
  other!.log.roomBytes = Infinity
  await cluster.clock.advance(100)
  const put = outcome(one!.db.put('a', 1))
  await cluster.clock.settle()
  assert.ok(put.value)
  await cluster.clock.advance(10_000)
  assert.ok(one!.raftNode.leads, 'it remains leader')
  await cluster.stop()
})

async function electedOf(cluster: HeldCluster, nodes: readonly HeldMember[]): Promise<HeldMember> {
  for (let tries = 0; tries < 100; tries++) {
    await cluster.clock.advance(100)
    const next = nodes.find(({ raftNode }) => raftNode.leads)
    if (next !== undefined) return next
  }
  throw new Error('no node leads')
}

test('old changes are deleted when the volume is full, not when the process has too many files open', async () => {
  const log = new HeldLog()
  let deletions = 0
  const changeLog = {
    start() {},
    recorderFor() {},
    applied() {},
    compact() {},
    freeSpace: () => deletions++,
    async stop() {},
  } as unknown as NodePorts['changeLog']
  const { clock, raftNode, spaces } = await heldNode({}, 1, new HeldClock(), log, changeLog)
  log.roomBytes = 0
  log.isOutOfFiles = true
  await clock.advance(1000)
  assert.deepEqual([spaces, deletions], [[true], 0])
  log.isOutOfFiles = false
  await clock.advance(1000)
  assert.ok(deletions > 0)
  await raftNode.stop()
})
