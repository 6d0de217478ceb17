// `close()` and `cluster.leave()` in a cluster whose members the autopilot manages.
import assert from 'node:assert/strict'
import { type TestContext, suite, test } from 'node:test'
import { pino } from 'pino'

import { type OperationCall, definePlugin } from '../../../../engine/plugin.ts'
import { type TestCluster, testCluster } from '../../../../runtime/testing/index.ts'
import { rolesOf } from '../../../support/local-cluster.ts'

/** `errors` has the messages that the nodes log at the level `error`. */
async function managed(t: TestContext, nodes: number, timing: object = {}) {
  const autopilot = { ephemeral: true, ...timing }
  const errors: string[] = []
  const write = (line: string): void => void errors.push((JSON.parse(line) as { msg: string }).msg)
  const log = { logger: pino({ level: 'error' }, { write }) }
  const cluster = await testCluster({ nodes, discovery: true, config: { plugins: { autopilot }, log } })
  t.after(() => cluster.close())
  await ready(cluster)
  await (await cluster.leader()).db.put('kept', 1)
  return { cluster, errors }
}

const ready = (cluster: TestCluster): Promise<unknown> =>
  Promise.all(cluster.nodes.map(({ db }) => db.ready({ timeoutMs: 60_000 })))

/** Closes the nodes at the same time. Resolves with the `keptVote` of each, and the simulated time that it took. */
async function stop(cluster: TestCluster, ...names: string[]) {
  const closed = Promise.all(names.map((name) => cluster.node(name).db.closed))
  const startedMs = cluster.now
  await Promise.all(names.map((name) => cluster.stop(name)))
  return { kept: (await closed).map(({ keptVote }) => keptVote), tookMs: cluster.now - startedMs }
}

const REMOVES_SOON = { failoverMs: 1000, removeAfterMs: 1000 }

/** Takes the machines of the stopped nodes away. In the end the others are the only members, have the value, and accept a write. */
async function assertSurvived(cluster: TestCluster, kept: number): Promise<void> {
  for (const { name, isUp } of cluster.nodes) if (!isUp) cluster.remove(name)
  const { db } = cluster.nodes[0]!
  await cluster.leader()
  assert.equal(await db.get('kept'), kept)
  await db.put('kept', kept + 1)
  const survivors = cluster.nodes.map(({ name }) => name).sort()
  await cluster.until(async () => {
    const { members } = await (await cluster.leader()).db.status()
    return (
      members
        .map(({ name }) => name)
        .sort()
        .join() === survivors.join()
    )
  })
}

suite('close', () => {
  test('all old instances stop at once, and the new ones have the votes', async (t) => {
    const { cluster, errors } = await managed(t, 3, REMOVES_SOON)
    for (const name of ['n4', 'n5', 'n6']) await cluster.start(name)
    await ready(cluster)
    const { db } = cluster.node('n4')
    let isStopped = false
    const counted = (async () => {
      let count = 0
      for (; ; count++) {
        if (isStopped) return count
        await db.increment('count')
      }
    })()
    const stopped = stop(cluster, 'n1', 'n2', 'n3').finally(() => (isStopped = true))
    const [{ kept }, count] = await Promise.all([stopped, counted])
    assert.deepEqual(kept, [undefined, undefined, undefined])
    assert.deepEqual((await rolesOf(db))['voters'], ['n4', 'n5', 'n6'])
    assert.deepEqual([await db.get('kept'), await db.get('count'), errors], [1, count, []])
    await assertSurvived(cluster, 1)
    const { reports } = await (await cluster.leader()).db.status()
    assert.partialDeepStrictEqual(reports['autopilot'], { failuresTolerated: 1 })
  })

  test('six instances scale to one, which then says what is at stake', async (t) => {
    const { cluster, errors } = await managed(t, 6, REMOVES_SOON)
    const { name: leader } = await cluster.leader()
    const last = cluster.nodes.findLast(({ name }) => name !== leader)!
    const others = cluster.nodes.map(({ name }) => name).filter((name) => name !== last.name)
    assert.deepEqual(new Set((await stop(cluster, ...others)).kept), new Set([undefined]))
    await assertSurvived(cluster, 1)
    assert.equal(errors.length, 0)
    const { kept, tookMs } = await stop(cluster, last.name)
    assert.deepEqual(kept, ['noSuccessor'])
    assert.ok(tookMs < 5000, `it took ${tookMs} ms`)
    assert.match(errors.join(), /closes with its vote.*its data is lost unless/)
  })

  for (const role of ['voter', 'learner']) {
    test(`the last voter waits for a ${role} that stays and is cut off for some seconds`, async (t) => {
      const { cluster, errors } = await managed(t, 4)
      const leader = await cluster.leader()
      const heir = (await leader.db.cluster.members()).find((one) => one.role === role && !one.leader)!.name
      const others = cluster.nodes.map(({ name }) => name).filter((name) => name !== heir)
      await cluster.advance(1000)
      cluster.partition([heir])
      await cluster.advance(1000)
      const stopped = stop(cluster, ...others)
      const [{ kept }] = await Promise.all([stopped, cluster.advance(8000).then(() => cluster.heal())])
      assert.deepEqual([kept.filter(Boolean), errors], [[], []])
      assert.equal(await cluster.node(heir).db.get('kept'), 1)
    })
  }

  test('the last voter waits no longer than leaveMs for a member that stays cut off', async (t) => {
    const { cluster } = await managed(t, 3, { leaveMs: 6000 })
    const { name } = await cluster.leader()
    const [cutOff, other] = cluster.nodes.filter((node) => node.name !== name)
    await cluster.advance(1000)
    cluster.partition([cutOff!.name])
    const { kept, tookMs } = await stop(cluster, name, other!.name)
    assert.deepEqual(kept.filter(Boolean), ['noSuccessor'])
    assert.ok(tookMs < 7000, `it took ${tookMs} ms`)
  })

  test('the last voter does not wait for members that have closed under an earlier leader', async (t) => {
    const { cluster } = await managed(t, 6)
    await cluster.advance(1000)
    const { name: leader } = await cluster.leader()
    const last = cluster.nodes.findLast(({ name }) => name !== leader)!.name
    await stop(
      cluster,
      ...cluster.nodes.map(({ name }) => name).filter((name) => name !== leader && name !== last),
    )
    await stop(cluster, leader)
    const { kept, tookMs } = await stop(cluster, last)
    assert.deepEqual(kept, ['noSuccessor'])
    assert.ok(tookMs < 5000, `it took ${tookMs} ms`)
  })

  test('when all instances stop, one keeps the vote, and all return with their disks', async (t) => {
    const { cluster } = await managed(t, 3)
    const { kept, tookMs } = await stop(cluster, 'n1', 'n2', 'n3')
    assert.deepEqual(kept.filter(Boolean), ['noSuccessor'])
    assert.ok(tookMs < 5000, `it took ${tookMs} ms`)
    for (const name of ['n1', 'n2', 'n3']) await cluster.start(name)
    await ready(cluster)
    assert.equal(await cluster.node('n2').db.get('kept'), 1)
  })

  for (const role of ['leader', 'follower']) {
    test(`a ${role} without a quorum gives up before leaveMs, and says so`, async (t) => {
      const { cluster, errors } = await managed(t, 3)
      const { name: leader } = await cluster.leader()
      const left = cluster.nodes.find(({ name }) => (name === leader) === (role === 'leader'))!.name
      for (const { name } of cluster.nodes) if (name !== left) cluster.crash(name)
      const { kept, tookMs } = await stop(cluster, left)
      assert.deepEqual(kept, ['noQuorum'])
      assert.ok(tookMs < 10_000, `it took ${tookMs} ms`)
      assert.match(errors.join(), /closes with its vote: it reaches no leader/)
    })
  }

  test('a leader that steps down while it closes waits for the election', async (t) => {
    const { cluster, errors } = await managed(t, 3)
    await cluster.advance(10_000)
    const { name: leader } = await cluster.leader()
    const others = cluster.nodes.map(({ name }) => name).filter((name) => name !== leader)
    for (const name of others) cluster.pause(name)
    const resumed = cluster.advance(3000).then(() => others.forEach((name) => cluster.resume(name)))
    const [{ kept }] = await Promise.all([stop(cluster, leader), resumed])
    assert.deepEqual([kept, errors], [[undefined], []])
  })

  test('waits for a silent successor only for leaveMs', async (t) => {
    const { cluster } = await managed(t, 1, { leaveMs: 500 })
    await (await cluster.start('n2')).db.ready({ timeoutMs: 60_000 })
    await cluster.until(async () => (await rolesOf(cluster.node('n1').db))['voters']!.length === 2)
    cluster.pause('n2')
    assert.deepEqual((await stop(cluster, 'n1')).kept, ['timedOut'])
  })

  test('a node that has not joined closes at once', async (t) => {
    const cluster = await testCluster({
      nodes: 0,
      discovery: true,
      config: { plugins: { autopilot: { ephemeral: true } } },
    })
    t.after(() => cluster.close())
    await cluster.start('n1')
    const { kept, tookMs } = await stop(cluster, 'n1')
    assert.deepEqual([kept, tookMs < 500], [[undefined], true])
  })
})

suite('cluster.leave', () => {
  test('a leader gives up vote and leadership, serves calls, and gets no vote again', async (t) => {
    const { cluster } = await managed(t, 3)
    const { db, name } = await cluster.leader()
    const { member } = await db.cluster.leave()
    await cluster.advance(2000)
    await db.put('kept', 2)
    const { node, role, ready: isReady } = await db.status()
    assert.deepEqual([member, isReady, role === 'leader'], [node.id, false, false])
    assert.deepEqual((await rolesOf(db))['learners'], [name])
  })

  test('the only voter is refused, and is a normal member again', async (t) => {
    const { cluster } = await managed(t, 1)
    const { db } = cluster.node('n1')
    await assert.rejects(db.cluster.leave(), { code: 'CHANGE_REFUSED', details: { reason: 'noSuccessor' } })
    assert.equal((await db.status()).ready, true)
    await (await cluster.start('n2')).db.ready({ timeoutMs: 60_000 })
    await db.cluster.leave()
    assert.deepEqual((await rolesOf(db))['voters'], ['n2'])
  })

  for (const auth of [false, true]) {
    test(`inside an operation, ends when the operation is aborted (auth: ${auth})`, async (t) => {
      const caller = new AbortController()
      const ended = Promise.withResolvers()
      const run = ({ store }: OperationCall) => {
        store.cluster.leave().then(ended.resolve, ended.resolve)
        return ended.promise
      }
      const drain = definePlugin({
        name: 'drain',
        version: '1.0.0',
        apiVersion: 1,
        operations: {
          drain: { summary: 'leaves', access: 'store', effect: 'write', touches: () => [], run },
        },
        setup() {},
      })
      const config = { use: [drain], plugins: { autopilot: { ephemeral: true }, auth, drain: true } }
      const cluster = await testCluster({ nodes: 3, discovery: true, config })
      t.after(() => cluster.close())
      await ready(cluster)
      const { db, name } = await cluster.leader()
      const token = auth
        ? (await db.plugin('auth').createToken({ name: 'ops', roles: ['admin'] })).token
        : undefined
      // Without the other members the node cannot hand over its vote, so it keeps waiting.
      for (const other of cluster.nodes) if (other.name !== name) cluster.crash(other.name)
      const draining = (db as unknown as { drain(options: object): Promise<unknown> }).drain({
        token,
        signal: caller.signal,
      })
      await cluster.advance(20)
      caller.abort()
      await assert.rejects(draining, { name: 'AbortError' })
      const error = (await ended.promise) as Error
      assert.equal(error.name, 'AbortError', error.message)
    })
  }

  test('is refused without the plugin', async (t) => {
    const cluster = await testCluster({ nodes: 1 })
    t.after(() => cluster.close())
    await assert.rejects(cluster.node('n1').db.cluster.leave(), {
      code: 'CHANGE_REFUSED',
      message: /plugins\.autopilot/,
      details: { reason: 'unmanaged' },
    })
  })
})
