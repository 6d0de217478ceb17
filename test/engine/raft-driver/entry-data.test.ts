/** The data of entries: read back from the log for slow followers, and kept valid while its slab is held. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Change } from '../../../core/machine/index.ts'
import { type Options, HeldCluster, type HeldMember } from '../../support/held/cluster.ts'
import { outcome } from '../../support/outcome.ts'

/** A slab holds three values, and Raft keeps about five. */
const SMALL: Options = { limits: { entryBytes: 1024 }, raft: { cacheBytes: 2000, maxMessageBytes: 1024 } }
const valueOf = (n: number): string => `${n}`.padEnd(300, String.fromCharCode(97 + (n % 26)))

async function write(cluster: HeldCluster, { db }: HeldMember, from: number, to: number): Promise<void> {
  for (let n = from; n < to; n++) {
    outcome(db.put(`k${n}`, valueOf(n)))
    await cluster.clock.advance(1)
  }
}

function assertAllHave(cluster: HeldCluster, count: number): void {
  for (const { db, failures } of cluster.nodes) {
    assert.deepEqual(failures, [])
    for (let n = 0; n < count; n++) assert.equal(db.local.get(`k${n}`), valueOf(n))
  }
}

/** A cluster in which one follower has missed 30 writes, and is still cut off. */
async function withSlowFollower() {
  const cluster = new HeldCluster(3, SMALL)
  const leader = await cluster.elect()
  const [other, slow] = cluster.followers(leader) as [HeldMember, HeldMember]
  cluster.network.groups = [[leader.id, other.id]]
  await write(cluster, leader, 0, 30)
  return { cluster, leader, other, slow }
}

test('followers that keep up cause no reads, and a few slabs take all writes', async () => {
  const cluster = new HeldCluster(3, SMALL)
  const leader = await cluster.elect()
  for (const [at, node] of cluster.nodes.entries()) {
    const slabs = new Set<ArrayBufferLike>()
    const { pool } = node.raftNode.proposals.slabs
    const next = pool.next.bind(pool)
    pool.next = () => {
      const slab = next()
      slabs.add(slab.buffer)
      return slab
    }
    await write(cluster, node, 40 * at, 40 * at + 40)
    assert.ok(slabs.size > 0 && slabs.size <= 5, `${slabs.size} slabs`)
  }
  assertAllHave(cluster, 120)
  assert.equal(leader.log.reads, 0)
  assert.ok(leader.raftNode.figures().log.memoryBytes < 120 * 150, 'without the values')
  await cluster.stop()
})

test('a slow follower gets released entries from the log, also from a new leader', async () => {
  const { cluster, leader, other, slow } = await withSlowFollower()
  cluster.network.groups = [[other.id, slow.id]]
  await cluster.clock.advance(5000)
  assert.ok(other.raftNode.leads && other.log.reads > 5)
  cluster.network.groups = []
  await cluster.clock.advance(500)
  assertAllHave(cluster, 30)
  assert.deepEqual([leader.log.reads, slow.installed], [0, []])
  await cluster.stop()
})

test('entries that cannot be read are reported once, and replaced by a snapshot', async () => {
  const { cluster, leader, slow } = await withSlowFollower()
  leader.log.readFailure = new Error('damaged')
  cluster.network.groups = []
  await cluster.clock.advance(3000)
  assertAllHave(cluster, 30)
  assert.equal(slow.installed.length, 1)
  assert.deepEqual(leader.unreadable, [leader.log.readFailure])
  assert.ok(leader.log.reads <= 2 && leader.raftNode.leads)
  await cluster.stop()
})

test('commands stay intact while they wait for a disk or for a leader', async () => {
  const cluster = new HeldCluster(3, SMALL)
  const leader = await cluster.elect()
  leader.log.held = true
  await write(cluster, leader, 0, 20)
  leader.log.letGo()
  const [follower, third] = cluster.followers(leader) as [HeldMember, HeldMember]
  cluster.network.groups = [[leader.id, third.id]]
  await write(cluster, follower, 20, 40)
  cluster.network.groups = []
  await cluster.clock.advance(500)
  assertAllHave(cluster, 40)
  await cluster.stop()
})

test('large values, and changes that a listener keeps, outlive the slabs of their entries', async () => {
  const cluster = new HeldCluster(1, { raft: { cacheBytes: 0 } })
  const { db, raftNode } = await cluster.elect()
  const kept: Change[] = []
  raftNode.events.applied = (_entry, _revision, changes) => kept.push(...changes)
  const values = ['a', 'b', 'c', 'd', 'e', 'f'].map((letter) => letter.repeat(1_000_000))
  for (const [at, value] of values.entries()) {
    raftNode.events.wantsChanges = () => at >= 3
    outcome(db.put(`k${at}`, value))
    await cluster.clock.advance(1)
  }
  for (const [at, value] of values.entries()) assert.ok(db.local.get(`k${at}`) === value, `k${at}`)
  assert.equal(kept.length, 3)
  for (const [at, { key, value }] of kept.entries()) assert.ok(value === values[at + 3], key)
  await cluster.stop()
})
