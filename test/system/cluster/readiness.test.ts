// The event `ready`, `status().ready`, `cluster.status()` and `db.ready()` agree, and calls succeed from then on.
import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import type { Concord, Status } from '../../../runtime/index.ts'
import { type TestCluster, type TestClusterOptions, testCluster } from '../../../runtime/testing/index.ts'
import { memoryNode } from '../../support/node.ts'

const KEYS = 2000
const token = `sk_concord_${'a'.repeat(40)}`

async function clusterOf(t: TestContext, options: TestClusterOptions = {}): Promise<TestCluster> {
  const cluster = await testCluster(options)
  t.after(() => cluster.close())
  return cluster
}

/** More than one message of replication holds, so that a member gets it in several steps. */
async function fill(db: Concord): Promise<number> {
  for (let from = 0; from < KEYS; from += 100)
    await db.putMany(
      Array.from({ length: 100 }, (_, at) => ({ key: `k/${from + at}`, value: 'x'.repeat(600) })),
    )
  return (await db.put('last', true)).revision
}

/** The statuses of a node at each millisecond, up to the first that is ready. */
async function statusesUntilReady(cluster: TestCluster, db: Concord): Promise<Status[]> {
  const seen = [await db.status()]
  while (!seen.at(-1)!.ready) {
    assert.ok(seen.length < 20_000, 'the node becomes ready')
    await cluster.advance(1)
    seen.push(await db.status())
  }
  return seen
}

test('a member on an empty directory is not ready before it has the keys, and says what it waits for', async (t) => {
  const cluster = await clusterOf(t)
  const revision = await fill(cluster.node('n1').db)
  const { db } = await cluster.start('n4')
  cluster.slowDisk('n4', 5)
  const seen = await statusesUntilReady(cluster, db)
  assert.deepEqual(
    [...new Set(seen.map(({ readiness }) => readiness))],
    ['no-leader', 'catching-up', 'ready'],
  )
  assert.match(
    seen.find(({ readiness }) => readiness === 'catching-up')!.waitsFor!,
    /committed before it started/,
  )
  const { keys, waitsFor, revision: applied } = seen.at(-1)!
  assert.deepEqual({ keys, waitsFor, applied }, { keys: KEYS + 1, waitsFor: null, applied: revision })
})

test('a restarted follower emits ready only when db.local has the writes that it missed', async (t) => {
  const cluster = await clusterOf(t)
  const leader = await cluster.leader()
  const { name } = cluster.nodes.find((node) => node.name !== leader.name)!
  await cluster.stop(name)
  const revision = await fill(leader.db)
  const { db } = await cluster.start(name)
  const events: unknown[] = []
  db.on('ready', (event) => events.push([event.revision, db.local.get('last')]))
  await cluster.until(() => events.length > 0)
  assert.deepEqual(events, [[revision, true]])
  assert.equal((await db.status()).ready, true)
  const members = await leader.db.cluster.status()
  assert.equal(members.find((member) => member.name === name)!.state!.ready, true)
})

test('a member that cannot catch up rejects db.ready() with NOT_READY, and the others see that it is not ready', async (t) => {
  const cluster = await clusterOf(t)
  const leader = await cluster.leader()
  const { name } = cluster.nodes.find((node) => node.name !== leader.name)!
  await cluster.stop(name)
  for (let round = 0; round < 6; round++) await leader.db.put('large', 'x'.repeat(1_000_000))
  const { db } = await cluster.start(name)
  cluster.slowDisk(name, 3000)
  await cluster.until(async () => (await db.status()).leader !== null)
  await assert.rejects(db.ready({ timeoutMs: 500 }), {
    code: 'NOT_READY',
    details: { readiness: 'catching-up' },
  })
  const members = await leader.db.cluster.status()
  assert.equal(members.find((member) => member.name === name)!.state!.ready, false)
  cluster.slowDisk(name, 0)
  await db.ready({ timeoutMs: 60_000 })
  assert.equal((await db.status()).readiness, 'ready')
})

test('the first call with a bootstrapToken succeeds on a single node', async (t) => {
  const db = await memoryNode(t, { plugins: { auth: { bootstrapToken: token } } })
  assert.equal(await db.get('greeting', { token, consistency: 'eventual' }), undefined)
  assert.equal((await db.status({ token })).ready, true)
  await db.put('greeting', 'hello', { token })
})

test('the first call with a bootstrapToken succeeds on each founder, at its event ready', async (t) => {
  const config = { plugins: { auth: { bootstrapToken: token } } }
  const cluster = await clusterOf(t, { nodes: 0, discovery: true, config })
  const reads: Promise<unknown>[] = []
  for (const name of ['n1', 'n2', 'n3']) {
    const { db } = await cluster.start(name)
    db.on('ready', () =>
      reads.push(db.get('greeting', { token, consistency: 'eventual' }).catch((error) => error)),
    )
  }
  await cluster.until(() => reads.length === 3)
  assert.deepEqual(await cluster.settle(Promise.all(reads)), [undefined, undefined, undefined])
})

test('a bootstrapToken that is added to a cluster with other tokens exists at the event ready', async (t) => {
  const cluster = await clusterOf(t, { config: { plugins: { auth: { embedded: 'trusted' } } } })
  await cluster.node('n1').db.tokens.create({ name: 'other', roles: ['admin'] })
  await cluster.stop('n1')
  for (const name of ['n2', 'n3']) cluster.slowDisk(name, 100)
  const { db } = await cluster.start('n1', {}, { plugins: { auth: { bootstrapToken: token } } })
  const ids: unknown[] = []
  db.on('ready', () => ids.push(db.plugin('auth').idOf(token)))
  await cluster.until(() => ids.length > 0)
  assert.equal(typeof ids[0], 'string')
})
