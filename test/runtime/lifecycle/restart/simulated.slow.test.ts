// Rejoins and removals after each kind of absence, and on slow disks.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { PATIENT, idOf, nextRestart, sceneOf } from './scene.ts'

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

test('a node that starts on the directory of a removed member rejoins', async (t) => {
  const { cluster, name, id, removed } = await sceneOf(t)
  cluster.crash(name, { power: true })
  await removed()
  const { db } = await cluster.start(name)
  await db.ready(PATIENT)
  assert.notEqual(await idOf(db), id)
  assert.equal(await db.get('before', PATIENT), 1)
})

test('a node rejoins after a short pause, also with the shortest `removeAfterMs`', async (t) => {
  const plugins = { autopilot: { ephemeral: true, failoverMs: 500, removeAfterMs: 1000 } }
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
    const { cluster, stays } = await sceneOf(t, { plugins: { autopilot: { ephemeral: true } } })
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
