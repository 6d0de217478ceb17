/** The first use of a feature needs only a quorum, if the other members have confirmed their versions before. */
import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { definePlugin } from '../../../engine/plugin.ts'
import type { Concord, Config } from '../../../runtime/index.ts'
import { type TestCluster, testCluster } from '../../../runtime/testing/index.ts'

const hallAt = (version: number) =>
  definePlugin({
    name: 'hall',
    version: '1.0.0',
    apiVersion: 1,
    slice: { version, baseVersion: 1, apply: (_, seat: number) => seat },
    setup: (ctx) => ({ sell: (needed: number) => ctx.slice.propose(7, { version: needed }) }),
  })

const hall = hallAt(2)
const log = { level: 'silent' } as const
const plugins = { 'event-stream': true, coordination: true, hall: true }
const NEW: Config = { log, use: [hall], plugins }
const OLD: Config = {
  log,
  use: [hallAt(1)],
  plugins: { ...plugins, 'event-stream': false, coordination: false },
}
const UNCONFIRMED = { code: 'NOT_READY', outcome: 'not-applied', message: /has to confirm .*; n3: / }
/** Time for the members to ask each other, and to pass the answers on. */
const EXCHANGE_MS = 2000

/** `n1` leads. */
async function started(t: TestContext): Promise<TestCluster> {
  const cluster = await testCluster({ nodes: 0, discovery: { expect: 3 } })
  t.after(() => cluster.close())
  await Promise.all(['n1', 'n2', 'n3'].map((name) => start(cluster, name)))
  await cluster.node('n1').db.cluster.transferLeadership('n1')
  await cluster.advance(EXCHANGE_MS)
  return cluster
}

async function start(cluster: TestCluster, name: string, config = NEW): Promise<Concord> {
  const { db } = await cluster.start(name, {}, config)
  await db.ready({ timeoutMs: 60_000 })
  return db
}

/** Each call has less time than a question to a silent member would take. */
async function useAll(cluster: TestCluster, name: string): Promise<void> {
  await cluster.node(name).db.get('a leader is known')
  const db = cluster.node(name).db.with({ timeoutMs: 500 })
  await db.put('bytes', Buffer.from('hi'))
  assert.deepEqual(await db.get('bytes'), Buffer.from('hi'))
  const received: unknown[] = []
  await cluster.node(name).db.subscribe('news', (message) => void received.push(message))
  await db.publish('news', 'first')
  await cluster.until(() => received.includes('first'))
  assert.equal((await db.limit('k', { limit: 5, window: 600 })).remaining, 4)
  assert.equal((await db.limit('other', { limit: 5, window: 600, blockFor: 60 })).remaining, 4)
  assert.equal(await sell(cluster, name, 2), 7)
}

const sell = (cluster: TestCluster, name: string, version: number): Promise<unknown> =>
  cluster.settle(cluster.node(name).db.plugin(hall).sell(version))

for (const [lost, caller, title] of [
  ['n3', 'n1', 'on the leader while a follower'],
  ['n3', 'n2', 'on a follower while the other one'],
  ['n1', 'n2', 'while the former leader'],
] as const)
  for (const fault of ['down', 'silent'])
    test(`first uses work at once ${title} is ${fault}, and that member catches up`, async (t) => {
      const cluster = await started(t)
      if (fault === 'down') cluster.crash(lost)
      else cluster.partition([lost])
      await useAll(cluster, caller)
      if (fault === 'down') await start(cluster, lost)
      else cluster.heal()
      await cluster.advance(10_000)
      assert.equal((await cluster.node(lost).db.limit('k', { limit: 5, window: 600, cost: 0 })).used, 1)
    })

test('a confirmation outlasts crashes of the other members, one after the other', async (t) => {
  const cluster = await started(t)
  cluster.crash('n1')
  for (const name of ['n2', 'n3']) {
    cluster.crash(name)
    await start(cluster, name)
  }
  await useAll(cluster, 'n3')
})

test('a confirmation outlasts an orderly stop of all', async (t) => {
  const cluster = await started(t)
  for (const name of ['n3', 'n2', 'n1']) await cluster.stop(name)
  await Promise.all(['n1', 'n2'].map((name) => start(cluster, name)))
  await useAll(cluster, 'n2')
})

test('with autopilot, an instance that has never met the lost member knows its versions', async (t) => {
  const cluster = await testCluster({ nodes: 0, discovery: { expect: 3 } })
  t.after(() => cluster.close())
  const config = { ...NEW, plugins: { ...plugins, autopilot: { ephemeral: true } } }
  await Promise.all(['n1', 'n2', 'n3'].map((name) => start(cluster, name, config)))
  await cluster.advance(EXCHANGE_MS)
  cluster.crash('n3')
  const db = await start(cluster, 'n4', config)
  await cluster.advance(EXCHANGE_MS)
  await useAll(cluster, 'n4')
  assert.ok((await db.cluster.members()).some(({ name }) => name === 'n3'))
})

test('a member that is rolled back withdraws its confirmation, and gives it again after the next upgrade', async (t) => {
  const cluster = await started(t)
  const { db } = cluster.node('n2')
  await cluster.stop('n3')
  await start(cluster, 'n3', OLD)
  await assert.rejects(db.publish('news', 1), { code: 'SLICE_MISSING' })
  await cluster.advance(EXCHANGE_MS)
  cluster.crash('n3')
  await assert.rejects(db.publish('news', 1), UNCONFIRMED)
  await assert.rejects(sell(cluster, 'n2', 2), UNCONFIRMED)
  assert.equal(await sell(cluster, 'n2', 1), 7)
  await start(cluster, 'n3')
  await cluster.advance(EXCHANGE_MS)
  cluster.crash('n3')
  await useAll(cluster, 'n2')
})

for (const absence of ['stopped', 'cut off'])
  test(`a member that was ${absence} during the rollback of another one learns of it`, async (t) => {
    const cluster = await started(t)
    if (absence === 'stopped') await cluster.stop('n2')
    else cluster.partition(['n2'])
    cluster.crash('n3')
    await start(cluster, 'n3', OLD)
    await cluster.advance(EXCHANGE_MS)
    cluster.crash('n3')
    if (absence === 'stopped') await start(cluster, 'n2')
    else cluster.heal()
    await cluster.node('n2').db.put('k', 1, { timeoutMs: 60_000 })
    for (const name of ['n2', 'n1']) await assert.rejects(sell(cluster, name, 2), UNCONFIRMED)
  })

test('a member that is rolled back while it misses the first use stops, and the others go on', async (t) => {
  const cluster = await started(t)
  await cluster.stop('n3')
  await useAll(cluster, 'n1')
  const { db } = await cluster.start('n3', {}, OLD)
  assert.match(String((await cluster.settle(db.closed)).error?.message), /needs the plugin "event-stream"/)
  assert.equal(await sell(cluster, 'n1', 2), 7)
  assert.deepEqual(await (await start(cluster, 'n3')).get('bytes'), Buffer.from('hi'))
})

test('confirmations do not keep a cluster from rolling back', async (t) => {
  const cluster = await started(t)
  for (const name of ['n1', 'n2', 'n3']) {
    await cluster.stop(name)
    await (await start(cluster, name, OLD)).increment('count')
  }
  assert.equal(await cluster.node('n1').db.get('count'), 3)
})
