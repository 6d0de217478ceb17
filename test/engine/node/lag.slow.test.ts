// Readiness follows the present lag of a node, and a cause that all members share leaves a majority ready.

import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import type { Concord } from '../../../runtime/index.ts'
import { testCluster } from '../../../runtime/testing/index.ts'

type Cluster = Awaited<ReturnType<typeof testCluster>>

/** Each write of a disk that hangs takes this long. */
const HANG_MS = 20_000

async function start(t: TestContext, options: Parameters<typeof testCluster>[0] = {}): Promise<Cluster> {
  const cluster = await testCluster({ seed: 1, ...options })
  t.after(() => cluster.close())
  return cluster
}

/** Writes twice a second without waiting. Returns the least number of nodes that were ready meanwhile. */
async function writeFor(cluster: Cluster, db: Concord, ms: number): Promise<number> {
  let least = Infinity
  for (let at = 0; at < ms; at += 500) {
    db.put('at', at).catch(() => undefined)
    await cluster.advance(500)
    const all = await Promise.all(cluster.nodes.map((node) => node.db.status()))
    least = Math.min(least, all.filter(({ ready }) => ready).length)
  }
  return least
}

async function assertLags(db: Concord): Promise<void> {
  const { ready, readiness, waitsFor } = await db.status()
  assert.deepEqual({ ready, readiness }, { ready: false, readiness: 'lagging' })
  assert.match(waitsFor!, /^its disk: it has been behind the log for \d+ s$/)
}

const AUTOPILOT = { discovery: true, config: { plugins: { autopilot: { ephemeral: true } } } } as const

for (const [kind, options] of Object.entries({ fixed: {}, managed: AUTOPILOT })) {
  for (const role of ['follower', 'leader']) {
    test(`a ${role} among ${kind} members is not ready while its disk hangs, and returns by itself`, async (t) => {
      const cluster = await start(t, options)
      await cluster.advance(2000)
      const leader = await cluster.leader()
      const { name, db } = cluster.nodes.find((node) => (node.name === leader.name) === (role === 'leader'))!
      const other = cluster.nodes.find((node) => node.name !== name)!.db
      let readyEvents = 0
      db.on('ready', () => readyEvents++)

      cluster.slowDisk(name, HANG_MS)
      await writeFor(cluster, other, 4000)
      assert.equal((await db.status()).ready, true, 'the node stays ready during a short delay')
      assert.equal(await writeFor(cluster, other, 3000), 2)
      await assertLags(db)
      await assert.rejects(db.ready({ timeoutMs: 500 }), { code: 'NOT_READY', message: /its disk/ })

      cluster.slowDisk(name, 0)
      await db.ready({ timeoutMs: 3 * HANG_MS })
      assert.equal(db.local.get('at'), 2500)
      assert.equal(readyEvents, 1)
    })
  }
}

test('a single node is not ready while a write hangs', async (t) => {
  const cluster = await start(t, { nodes: 1 })
  const { name, db } = cluster.nodes[0]!
  cluster.slowDisk(name, HANG_MS)
  await writeFor(cluster, db, 6000)
  await assertLags(db)
  cluster.slowDisk(name, 0)
  await cluster.until(async () => (await db.status()).ready)
})

test('a majority stays ready while all disks are slow', async (t) => {
  const cluster = await start(t)
  const { db } = await cluster.leader()
  for (const { name } of cluster.nodes) cluster.slowDisk(name, 7000)
  assert.ok((await writeFor(cluster, db, 40_000)) >= 2)
})

test('a node does not count a stall of its process as disk lag', async (t) => {
  const cluster = await start(t, { nodes: 1 })
  const { name, db } = cluster.nodes[0]!
  cluster.slowDisk(name, HANG_MS)
  await writeFor(cluster, db, 500)
  cluster.pause(name)
  await cluster.advance(6000)
  cluster.resume(name)
  await cluster.advance(500)
  assert.equal((await db.status()).ready, true)
  cluster.slowDisk(name, 0)
})

test('a node that stalls again and again counts those stalls as lag', async (t) => {
  const cluster = await start(t, { nodes: 1 })
  const { name, db } = cluster.nodes[0]!
  cluster.slowDisk(name, HANG_MS)
  await writeFor(cluster, db, 500)
  for (let stall = 0; stall < 3; stall++) {
    cluster.pause(name)
    await cluster.advance(1600)
    cluster.resume(name)
    await cluster.advance(10)
  }
  await assertLags(db)
  cluster.slowDisk(name, 0)
})

test('no member lags during a burst and a snapshot on disks that are all slow', async (t) => {
  const cluster = await start(t)
  const { db } = await cluster.leader()
  for (const { name } of cluster.nodes) cluster.slowDisk(name, 700)
  const patient = db.with({ timeoutMs: 120_000 })
  const burst = Array.from({ length: 2000 }, (_, at) => patient.put(`k${at}`, 'x'.repeat(1000)))
  const snapshots = cluster.nodes.map((node) => node.db.cluster.snapshot({ timeoutMs: 120_000 }))
  assert.equal(await writeFor(cluster, db, 12_000), 3)
  await Promise.all([...burst, ...snapshots])
})
