// Two events that the autopilot survives one by one, shortly after each other.
import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'

import { type TestCluster, type TestClusterOptions, testCluster } from '../../../../runtime/testing/index.ts'
import { memoryPlace } from '../../../plugins/backup/memory-place.ts'
import { holdTimeDuringRealWork } from '../../../support/real-work.ts'

holdTimeDuringRealWork()

const PATIENT = { timeoutMs: 30_000 }

async function clusterFor(t: TestContext, options: TestClusterOptions): Promise<TestCluster> {
  const cluster = await testCluster({
    discovery: true,
    config: { plugins: { autopilot: { ephemeral: true } } },
    ...options,
  })
  t.after(() => cluster.close())
  return cluster
}

test('a voter that closes just after another was killed leaves a majority', async (t) => {
  const cluster = await clusterFor(t, {})
  const leader = await cluster.leader()
  await leader.db.put('kept', 1)
  const [killed, closed] = cluster.nodes.filter(({ name }) => name !== leader.name)
  cluster.remove(killed!.name)
  await cluster.stop(closed!.name)
  assert.equal(await leader.db.get('kept', PATIENT), 1)
})

test('H110: an operator cannot demote a voter just after another was killed', async (t) => {
  const cluster = await clusterFor(t, {})
  const { db, name } = await cluster.leader()
  await db.put('kept', 1)
  const [killed, demoted] = cluster.nodes.filter((node) => node.name !== name)
  cluster.remove(killed!.name)
  const refusal = { code: 'CHANGE_REFUSED', details: { reason: 'noQuorum' } }
  await assert.rejects(db.cluster.demote(demoted!.name), refusal)
  assert.equal(await db.get('kept'), 1)
})

test('two demotions during a transfer of the leadership between two voters do not block the event loop', async (t) => {
  const cluster = await clusterFor(t, { nodes: 2 })
  const { db, name } = await cluster.leader()
  await db.put('kept', 1)
  const other = cluster.nodes.find((node) => node.name !== name)!.name
  await cluster.advance(1500)
  const transfer = db.cluster.transferLeadership(other)
  await cluster.advance(0.1)
  await Promise.allSettled([transfer, db.cluster.demote(other), db.cluster.demote(other)])
  assert.equal(await db.get('kept', PATIENT), 1)
})

test('an instance that starts during the last backup restores it, and does not join the cluster that ends', async (t) => {
  const place = memoryPlace()
  const config = { plugins: { autopilot: true, backup: { place: () => place } } }
  const cluster = await clusterFor(t, { nodes: 0, discovery: { expect: 1 }, config })
  await (await cluster.start('old')).db.put('kept', 1)
  const stored = Promise.withResolvers<void>()
  const storing = t.mock.method(place, 'before', () => stored.promise)
  const stopped = cluster.stop('old')
  await cluster.until(() => storing.mock.callCount() > 0)

  const { db } = await cluster.start('new')
  await cluster.until(async () => {
    const { clusterId, waitsFor } = await db.status()
    return clusterId !== '' || /to admit it/.test(waitsFor ?? '')
  })
  assert.equal((await db.status()).clusterId, '')
  stored.resolve()
  await stopped
  cluster.remove('old')
  assert.equal(await db.get('kept'), 1)
})

test('a node that is removed before it has learned of its admission joins later', async (t) => {
  const cluster = await clusterFor(t, {
    config: { plugins: { autopilot: { ephemeral: true, removeAfterMs: 3000 } } },
  })
  const leader = await cluster.leader()
  await leader.db.put('kept', 1)
  const isMember = async (): Promise<boolean> => (await leader.db.status()).members.length === 4
  const { db } = await cluster.start('late')
  while (!(await isMember())) await cluster.advance(0.1)
  cluster.partition(['late'])
  await cluster.until(async () => !(await isMember()))
  assert.equal((await db.status()).clusterId, '')
  const onRestart = t.mock.fn()
  db.on('restart', onRestart)
  cluster.heal()
  await cluster.until(() => onRestart.mock.callCount() > 0)
  assert.equal(await db.get('kept', PATIENT), 1)
})

test('a learner whose disk stalls for longer than removeAfterMs serves again afterwards', async (t) => {
  const cluster = await clusterFor(t, {
    nodes: 4,
    config: { plugins: { autopilot: { ephemeral: true, promoteAfterMs: 0, removeAfterMs: 3000 } } },
  })
  const leader = await cluster.leader()
  const learners = async (): Promise<string[]> =>
    (await leader.db.cluster.members()).flatMap(({ name, role }) => (role === 'learner' ? name : []))
  await cluster.until(async () => (await learners()).length === 1)
  const { db, name } = cluster.node((await learners())[0]!)
  // It cannot answer a new leader before the term is on its disk, but it can ask whether it is still a member.
  cluster.slowDisk(name, 8000)
  const successor = cluster.nodes.find((node) => node.name !== name && node.name !== leader.name)!
  await leader.db.cluster.transferLeadership(successor.name)
  await leader.db.put('kept', 1)
  await cluster.advance(7000)
  cluster.slowDisk(name, 0)
  await cluster.advance(10_000)
  assert.equal(await db.get('kept', PATIENT), 1)
})

test('a member that an operator has demoted restarts with its disk, and gets no vote', async (t) => {
  const cluster = await clusterFor(t, {})
  const leader = await cluster.leader()
  const { name } = cluster.nodes.find((node) => node.name !== leader.name)!
  await leader.db.cluster.demote(name)
  const before = await leader.db.cluster.members()
  await cluster.stop(name)
  await cluster.advance(4000)
  await (await cluster.start(name)).db.ready(PATIENT)
  await cluster.advance(500)
  const roles = (members: typeof before): string[] => members.map(({ id, role }) => `${id} ${role}`)
  assert.deepEqual(roles(await leader.db.cluster.members()), roles(before))
})

test('a node that was paused together with its leader rejoins, although that leader still lists it', async (t) => {
  const cluster = await clusterFor(t, {
    nodes: 5,
    config: { plugins: { autopilot: { ephemeral: true, promoteAfterMs: 0, removeAfterMs: 3000 } } },
  })
  const leader = await cluster.leader()
  await leader.db.put('kept', 1)
  await cluster.advance(1500)
  const [follower, other] = cluster.nodes.filter(({ name }) => name !== leader.name)
  const paused = [leader.name, follower!.name]
  const onRestart = t.mock.fn()
  follower!.db.on('restart', onRestart)
  cluster.partition(paused)
  for (const name of paused) cluster.pause(name)
  await cluster.until(async () => (await other!.db.status()).members.length === 3)
  for (const name of paused) cluster.resume(name)
  await cluster.advance(50)
  cluster.heal()
  await cluster.until(() => onRestart.mock.callCount() > 0)
  assert.equal(await follower!.db.get('kept', PATIENT), 1)
})

test('a leader that was paused and cut off rejoins, although it has read old acknowledgements since', async (t) => {
  const config = {
    raft: { electionTimeoutMs: 2000 },
    plugins: { autopilot: { ephemeral: true, removeAfterMs: 5000 } },
  }
  const cluster = await clusterFor(t, { nodes: 4, config })
  const { db, name } = await cluster.leader()
  const other = cluster.nodes.find((node) => node.name !== name)!.db
  await db.put('kept', 1)
  // A strong read sends heartbeats, whose acknowledgements arrive during the pause.
  db.get('kept', { consistency: 'strong' }).catch(() => undefined)
  await cluster.advance(0.1)
  cluster.pause(name)
  await cluster.advance(20)
  cluster.partition([name])
  await other.get('kept', PATIENT)
  await cluster.advance(4000)
  cluster.resume(name)
  await cluster.advance(1050)
  const roles = [(await db.status()).role, (await other.status()).members.length]
  assert.deepEqual(roles, ['leader', 3], 'it has been removed, and does not know')

  const restart = new Promise((resolve) => db.on('restart', ({ reason }) => resolve(reason)))
  cluster.heal()
  assert.equal(await cluster.settle(Promise.race([restart, db.closed])), 'removed')
  assert.equal(await db.get('kept', PATIENT), 1)
})
