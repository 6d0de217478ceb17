// A node that was removed while it was away joins again behind the same `db`; one that was removed in contact stops.

import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import type { Concord } from '../../../runtime/index.ts'
import { type TestCluster, type TestClusterOptions, testCluster } from '../../../runtime/testing/index.ts'

const PLUGINS = { autopilot: { removeAfterMs: 5000 }, 'event-stream': true, coordination: true }
const PATIENT = { timeoutMs: 60_000 }

interface Scene {
  readonly cluster: TestCluster
  /** The leader. */
  readonly stays: Concord
  /** A follower, with its name and its id. */
  readonly db: Concord
  readonly name: string
  readonly id: string
  /** Resolves when the cluster has removed that follower. */
  readonly removed: () => Promise<void>
}

const idOf = async (db: Concord): Promise<string> => (await db.status(PATIENT)).node.id

async function sceneOf(t: TestContext, config: TestClusterOptions['config'] = {}): Promise<Scene> {
  const cluster = await testCluster({ nodes: 4, discovery: true, config: { plugins: PLUGINS, ...config } })
  t.after(() => cluster.close())
  const leader = await cluster.leader()
  const { db, name } = cluster.nodes.find((node) => node.name !== leader.name)!
  const id = await idOf(db)
  await leader.db.put('before', 1)
  const isGone = async (): Promise<boolean> =>
    !(await leader.db.cluster.members()).some((one) => one.id === id)
  return { cluster, stays: leader.db, db, name, id, removed: () => cluster.until(isGone) }
}

const nextRestart = (db: Concord): Promise<string> =>
  new Promise((resolve) => db.on('restart', ({ reason }) => resolve(reason)))

for (const [fault, storage] of [
  ['partition', undefined],
  ['partition', 'memory'],
  ['pause', undefined],
] as const) {
  test(`a node that is removed during a ${fault} rejoins, ${storage === undefined ? 'on a disk' : 'in memory'}`, async (t) => {
    const { cluster, stays, db, name, id, removed } = await sceneOf(t, storage && { storage })
    const restart = nextRestart(db)
    if (fault === 'pause') cluster.pause(name)
    else cluster.partition([name])
    await removed()
    await stays.put('meanwhile', 2)
    cluster.resume(name)
    cluster.heal()
    assert.equal(await cluster.settle(restart), 'removed')

    const [seen] = await Promise.all([
      db.get('meanwhile', { ...PATIENT, consistency: 'eventual' }),
      db.put('after', 3, PATIENT),
    ])
    assert.deepEqual([seen, db.local.get('before'), await stays.get('after')], [2, 1, 3])
    const next = await idOf(db)
    assert.notEqual(next, id)
    assert.ok((await stays.cluster.members()).some((member) => member.id === next))
  })
}

test('after a rejoin a watch has each change once, a mirror is current, and a lock has ended', async (t) => {
  const { cluster, stays, db, name, removed } = await sceneOf(t)
  const watch = db.watch({ prefix: 'k/' })
  const unread = db.watch({ prefix: 'k/' })
  const mirror = await db.mirror({ prefix: 'k/' })
  const lock = await db.lock('job', { ttl: 600 })
  const take = async (batches: typeof watch, count: number): Promise<string[]> => {
    const keys: string[] = []
    while (keys.length < count) keys.push(...(await batches.next()).value!.changes.map(({ key }) => key))
    return keys
  }
  await stays.put('k/1', 1)
  assert.deepEqual(await take(watch, 1), ['k/1'])
  const restart = nextRestart(db)
  cluster.partition([name])
  await removed()
  await stays.put('k/2', 2)
  const reading = take(watch, 2)
  cluster.heal()
  await cluster.settle(restart)
  await db.put('k/3', 3, PATIENT)

  assert.deepEqual(await reading, ['k/2', 'k/3'])
  assert.deepEqual(await take(unread, 3), ['k/1', 'k/2', 'k/3'])
  await cluster.until(() => mirror.size === 3)
  assert.equal(lock.signal.aborted, true)
})

test('a node that starts on the directory of a removed member rejoins', async (t) => {
  const { cluster, name, id, removed } = await sceneOf(t)
  cluster.crash(name, { power: true })
  await removed()
  const { db } = await cluster.start(name)
  await db.ready(PATIENT)
  assert.notEqual(await idOf(db), id)
  assert.equal(await db.get('before', PATIENT), 1)
})

test('a node that is removed in contact stops, and does not rejoin at its next start', async (t) => {
  const { cluster, stays, db, name } = await sceneOf(t)
  await stays.cluster.removeMember(name)
  const stopped = await cluster.settle(db.closed)
  assert.match(stopped.error!.message, /its data has no further use/)

  cluster.crash(name)
  const again = await cluster.start(name).then(
    async (node) => (await cluster.settle(node.db.closed)).error,
    (error: Error) => error,
  )
  assert.match(again!.message, /its data has no further use/)
  assert.ok((await stays.cluster.members()).every((member) => member.name !== name))
})

test('a node rejoins after a short pause, also with the shortest `removeAfterMs`', async (t) => {
  const plugins = { autopilot: { failoverMs: 500, removeAfterMs: 1000 } }
  const { cluster, db, name, removed } = await sceneOf(t, { plugins })
  await cluster.advance(1500)
  const restart = nextRestart(db)
  cluster.pause(name)
  await removed()
  cluster.resume(name)
  assert.equal(await cluster.settle(Promise.race([restart, db.closed])), 'removed')
})

for (const [what, role, leaderMs, followerMs, beforeMs] of [
  ['the leader applies entries late', 'learner', 1200, 0, 400],
  ['its removal takes seconds', 'voter', 1400, 1400, 4000],
] as const) {
  test(`a node that is removed in contact stops, although ${what}`, async (t) => {
    const { cluster, stays } = await sceneOf(t, { plugins: { autopilot: true } })
    await cluster.advance(2000)
    const leader = (await stays.status()).node.name
    const { name } = (await stays.cluster.members()).find((one) => one.role === role && one.name !== leader)!
    const { db } = cluster.node(name)
    let end: string | undefined
    void Promise.race([nextRestart(db), db.closed.then(({ error }) => error!.message)]).then(
      (why) => (end = why),
    )
    const write = async (forMs: number): Promise<void> => {
      for (const latest = cluster.now + forMs; cluster.now < latest && end === undefined;) {
        stays.put('load', 1).catch(() => undefined)
        await cluster.advance(200)
      }
    }

    for (const node of cluster.nodes)
      cluster.slowDisk(node.name, node.name === leader ? leaderMs : followerMs)
    await write(beforeMs)
    await Promise.all([stays.cluster.removeMember(name, PATIENT), write(20_000)])
    assert.match(end!, /its data has no further use/)
  })
}

test('a node that returns while its removal is being committed rejoins', async (t) => {
  const { cluster, stays } = await sceneOf(t)
  await cluster.advance(2000)
  const { name } = (await stays.cluster.members()).find(({ role }) => role === 'learner')!
  const { db } = cluster.node(name)
  const restart = nextRestart(db)
  cluster.pause(name)
  for (const node of cluster.nodes) cluster.slowDisk(node.name, 1000)
  await cluster.until(async () => (await stays.status()).members.length === 3)
  cluster.resume(name)
  assert.equal(await cluster.settle(Promise.race([restart, db.closed])), 'removed')
})

test('a node that has to rejoin neither founds nor joins another cluster', async (t) => {
  const { cluster, db, name, removed } = await sceneOf(t)
  const { clusterId } = await db.status()
  const others = cluster.nodes.filter((node) => node.name !== name)
  cluster.partition([name])
  await removed()
  const restart = nextRestart(db)
  cluster.heal()
  await cluster.settle(restart)
  for (const other of others) cluster.remove(other.name)
  await cluster.advance(2000)
  cluster.crash(name)

  const waiting = await cluster.start(name)
  for (const other of ['m1', 'm2']) await cluster.start(other)
  await cluster.advance(5000)
  for (const node of cluster.nodes) assert.equal((await node.db.status()).clusterId, '')
  assert.match((await waiting.db.status()).waitsFor!, new RegExp(clusterId))

  cluster.crash(name)
  await (await cluster.start('m3')).db.ready(PATIENT)
  const late = await cluster.start(name)
  await cluster.advance(5000)
  assert.equal((await late.db.status()).clusterId, '')
})
