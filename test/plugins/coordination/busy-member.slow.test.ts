/** A member has more writes than its cluster can store within a TTL. Its renewals pass them. */
import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'
import type { Config, Store } from '../../../runtime/index.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { track } from './lock-fixture.ts'

const VALUE = Buffer.alloc(20_000)
const ROOT = `sk_concord_${'x'.repeat(32)}`

/** A follower gets four entries at a time, so with these disks the cluster stores about 500 KB a second. */
async function narrowCluster(t: TestContext, { limits, plugins }: Pick<Config, 'limits' | 'plugins'> = {}) {
  const config = {
    limits: { entryBytes: 32_768, ...limits },
    plugins: { coordination: true, 'event-stream': true, ...plugins },
  }
  const cluster = await testCluster({ nodes: 3, seed: 1, config })
  t.after(() => cluster.close())
  const leader = await cluster.leader()
  const follower = cluster.nodes.find(({ name }) => name !== leader.name)!
  for (const { name } of cluster.nodes) if (name !== leader.name) cluster.slowDisk(name, 120)
  return { cluster, leader, follower }
}

/** Writes 10 MB at once. Resolves with the revisions. */
function importRows(db: Store): Promise<number[]> {
  const put = async (_: unknown, row: number): Promise<number> =>
    (await db.put(`rows/${row % 10}`, VALUE, { timeoutMs: 120_000 })).revision
  return Promise.all(Array.from({ length: 500 }, put))
}

const isAscending = (revisions: number[]): boolean =>
  revisions.every((it, at) => it > (revisions[at - 1] ?? 0))

for (const [holder, writer] of [
  ['leader', 'leader'],
  ['follower', 'follower'],
  ['follower', 'leader'],
] as const) {
  test(`the ${holder} keeps what it renews during an import of the ${writer}`, async (t) => {
    const { cluster, ...nodes } = await narrowCluster(t)
    const { db } = nodes[holder]
    const signals: AbortSignal[] = []
    const ended = Promise.withResolvers<void>()
    const hold = ({ signal }: { signal: AbortSignal }): Promise<void> => (signals.push(signal), ended.promise)
    signals.push((await cluster.settle(db.lock('import'))).signal)
    await cluster.settle(db.elect('importer', { onLeader: hold }))
    await cluster.settle(db.schedule('import', '0 0 1 1 *', hold, { ttl: 10 }))
    await cluster.settle(db.schedules.run({ name: 'import' }))
    const instance = await cluster.settle(db.register('api', { address: 'api:80', ttl: 10 }))
    const { revision } = instance
    await cluster.advance(2000)

    const importing = track(importRows(nodes[writer].db))
    await cluster.advance(12_000)
    assert.equal(importing.isDone, false)
    if (writer === 'leader') assert.equal((await nodes.leader.db.status()).readiness, 'lagging')
    while (!importing.isDone) await cluster.advance(1000)
    const found = [signals.map(({ aborted }) => aborted), instance.revision, isAscending(importing.value!)]
    ended.resolve()
    assert.deepEqual(found, [[false, false, false], revision, true])
  })
}

test('a lock and a run survive if the first attempt of every renewal is applied after its timeout', async (t) => {
  const cluster = await testCluster({ nodes: 1, seed: 1, config: { plugins: { coordination: true } } })
  t.after(() => cluster.close())
  const { db, name } = await cluster.leader()
  const signals = [(await cluster.settle(db.lock('import'))).signal]
  const ended = Promise.withResolvers<void>()
  const hold = ({ signal }: { signal: AbortSignal }): Promise<void> => (signals.push(signal), ended.promise)
  await cluster.settle(db.schedule('import', '0 0 1 1 *', hold, { ttl: 10 }))
  await cluster.settle(db.schedules.run({ name: 'import' }))
  await cluster.advance(2000)

  cluster.slowDisk(name, 2000)
  await cluster.advance(40_000)
  cluster.slowDisk(name, 0)
  const losses = signals.map(({ aborted }) => aborted)
  ended.resolve()
  assert.deepEqual(losses, [false, false])
})

test('a release stays behind the writes of its holder', async (t) => {
  const { cluster, leader, follower } = await narrowCluster(t)
  const lock = await cluster.settle(leader.db.lock('import', { ttl: 60, timeoutMs: 120_000 }))
  const importing = track(importRows(leader.db.with({ guard: lock.guard })))
  const releasing = lock.release()
  const next = track(follower.db.lock('import', { ttl: 60 }))
  while (!next.isDone) await cluster.advance(1000)
  await releasing
  assert.deepEqual([importing.value?.length, next.error], [500, undefined])
})

test('a renewal passes a full queue, and writes that wait after a change of permissions', async (t) => {
  const { cluster, leader, follower } = await narrowCluster(t, {
    limits: { queueBytes: 8_000_000 },
    plugins: { auth: { bootstrapToken: ROOT } },
  })
  const root = follower.db.with({ token: ROOT })
  const { token } = await cluster.settle(root.tokens.create({ name: 'importer', roles: ['admin'] }))
  await cluster.advance(1000)
  const db = leader.db.with({ token })
  const lock = await cluster.settle(db.lock('import'))
  let refusals = 0
  for (let step = 0; step < 150; step++) {
    for (let count = 0; count < (step === 0 ? 420 : 5); count++)
      db.put('row', VALUE, { timeoutMs: 120_000 }).catch(() => refusals++)
    if (step === 80) void track(root.tokens.create({ name: 'other', roles: ['admin'] }))
    await cluster.advance(step < 80 ? 100 : 200)
  }
  assert.deepEqual([lock.signal.aborted, refusals > 0], [false, true])
})
