/** Members whose disks are slow, or whose leader fails, while the writes go on. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { pino } from 'pino'
import { ConcordError } from '../../../core/errors.ts'
import { encodeRefusal } from '../../../engine/raft-driver/peers/peer-answers.ts'
import { decodeCall } from '../../../engine/raft-driver/peers/peer-calls.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { HeldCluster } from '../../support/held/cluster.ts'
import { outcome } from '../../support/outcome.ts'

const KIB = 1024

test('a returning member catches up with one snapshot, although the leader takes others meanwhile', async (t) => {
  const snapshot = { logBytes: 1024 * KIB, keepBytes: 0 }
  const lines: string[] = []
  const logger = pino({ level: 'info' }, { write: (line) => void lines.push(line) })
  const cluster = await testCluster({ seed: 3, config: { snapshot, log: { logger } } })
  t.after(() => cluster.close())
  const leader = await cluster.leader()
  const { name } = cluster.nodes.find((node) => node.name !== leader.name)!
  let count = 0
  const write = (): Promise<unknown> => leader.db.put(`key/${count++ % 30}`, new Uint8Array(10 * KIB))
  cluster.crash(name)
  await cluster.advance(15_000)
  while (count < 30) await write()
  const { index: sentIndex } = await leader.db.cluster.snapshot()

  const { db } = await cluster.start(name)
  cluster.slowDisk(name, 200)
  const isClose = async (): Promise<boolean> => {
    const { appliedIndex } = await db.status()
    return (await leader.db.status()).appliedIndex - appliedIndex <= 2
  }
  while (!(await isClose())) {
    assert.ok(count < 80, 'the member has not caught up')
    await write()
    await leader.db.cluster.snapshot()
    await cluster.advance(200)
  }
  assert.equal(lines.filter((line) => line.includes('caught up from a snapshot')).length, 1)
  assert.ok((await leader.db.status()).snapshotIndex > sentIndex)
})

test('expired keys do not pile up behind a slow disk', async (t) => {
  const cluster = await testCluster({ nodes: 1, seed: 3 })
  t.after(() => cluster.close())
  const { name, db } = await cluster.leader()
  await Promise.all(Array.from({ length: 8000 }, (_, n) => db.put(`key/${n}`, 0, { ttl: 1 })))
  cluster.slowDisk(name, 200)
  // With one command of 500 keys for each write to the disk, they would need more than three seconds.
  await cluster.advance(1000 + 1500)
  assert.equal((await db.status()).keys, 0)
})

test('a follower that refuses writes because its snapshot is slow is not ready until it has one', async (t) => {
  const cluster = new HeldCluster(3, { limits: { snapshotLogBytes: 10 * KIB } })
  const leader = await cluster.elect()
  const { raftNode, db } = cluster.followers(leader)[0]!
  await cluster.clock.advance(200)
  const { snapshots } = raftNode.ports
  const create = snapshots.create.bind(snapshots)
  const disk = Promise.withResolvers<void>()
  t.mock.method(snapshots, 'create', (meta: Parameters<typeof create>[0]) =>
    disk.promise.then(() => create(meta)),
  )
  for (let n = 0; n < 12; n++) {
    outcome(leader.db.put('key', new Uint8Array(10 * KIB)))
    await cluster.clock.advance(100)
  }
  const refused = outcome(db.put('key', 0))
  await cluster.clock.settle()
  assert.deepEqual([refused.error?.code, raftNode.status().readiness], ['OVERLOADED', 'lagging'])
  disk.resolve()
  await cluster.clock.advance(100)
  assert.equal(raftNode.status().readiness, 'ready')
  await cluster.stop()
})

test('a read of an expired key at a follower does not fail because the leader has stopped', async () => {
  const cluster = new HeldCluster(3)
  const leader = await cluster.elect()
  const { db } = cluster.followers(leader)[0]!
  outcome(db.put('lock', 'me', { ttl: 0.02 }))
  await cluster.clock.settle()
  let refusals = 0
  cluster.network.intercept = async (request, deliver) => {
    if (decodeCall(request).kind !== 'expire' || refusals++ > 0) return deliver()
    return encodeRefusal(new ConcordError('STOPPED', 'the disk of the leader has failed'))
  }
  cluster.clock.nowMs += 30
  const get = outcome(db.get('lock'))
  await cluster.clock.settle()
  await cluster.clock.advance(200)
  assert.ok(refusals > 0)
  assert.deepEqual(get, { value: undefined })
  await cluster.stop()
})
