/** Members return with their disks after empty instances have founded another cluster in their absence. */
import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { pino } from 'pino'
import { type TestCluster, testCluster } from '../../../runtime/testing/index.ts'

const OLD = ['n1', 'n2', 'n3']
const NEW = ['m1', 'm2', 'm3']
const PATIENT = { timeoutMs: 60_000 }
const FINDING = /DNS lists another cluster of the same name, at /
const CHOICES = /another cluster of the same name, at .*move its data directory aside.*or stop all instances/

const start = (cluster: TestCluster, names: readonly string[]): Promise<unknown> =>
  Promise.all(names.map((name) => cluster.start(name)))

/** The old cluster is down, and the new one runs. Each has its own value of `owner`. */
async function replaced(t: TestContext, size = 3): Promise<{ cluster: TestCluster; errors: string[] }> {
  const errors: string[] = []
  const logger = pino({ level: 'error' }, { write: (line: string) => void errors.push(line) })
  const config = { log: { logger }, plugins: { autopilot: { ephemeral: true } } }
  const cluster = await testCluster({ nodes: size, discovery: { expect: size }, config })
  t.after(() => cluster.close())
  await cluster.node('n1').db.put('owner', 'old')
  for (const name of OLD.slice(0, size)) cluster.crash(name)
  await start(cluster, NEW.slice(0, size))
  await cluster.node('m1').db.put('owner', 'new', PATIENT)
  return { cluster, errors }
}

const reportsOther = async (cluster: TestCluster, name: string): Promise<boolean> =>
  (await cluster.node(name).db.status()).unsafe.some((text) => FINDING.test(text))

async function assertWaiting(cluster: TestCluster, names: readonly string[]): Promise<void> {
  for (const name of names) {
    const { ready, leader, waitsFor } = await cluster.node(name).db.status()
    assert.deepEqual({ name, ready, leader }, { name, ready: false, leader: null })
    assert.match(waitsFor!, CHOICES)
  }
}

for (const size of [1, 3]) {
  test(`H109: an old cluster of ${size} waits while the new one runs, and continues when that has stopped`, async (t) => {
    const { cluster, errors } = await replaced(t, size)
    await start(cluster, OLD.slice(0, size))
    const { db } = cluster.node('n1')
    const { term } = await db.status()
    await cluster.advance(5000)
    await assertWaiting(cluster, OLD.slice(0, size))
    await assert.rejects(db.ready({ timeoutMs: 100 }), { code: 'NOT_READY', message: CHOICES })
    await assert.rejects(db.get('owner', { timeoutMs: 100 }), { message: CHOICES })
    await assert.rejects(db.put('owner', 'both', { timeoutMs: 100 }), { message: CHOICES })
    assert.equal((await db.status()).term, term)
    assert.ok(errors.some((line) => CHOICES.test(line)))

    for (const name of NEW.slice(0, size)) cluster.crash(name)
    assert.equal(await db.get('owner', PATIENT), 'old')
    await db.ready(PATIENT)
    assert.equal((await db.status()).waitsFor, null)
    await cluster.until(async () => !(await reportsOther(cluster, 'n1')), 60_000)
  })
}

test('a running cluster reports a stray node while it is listed, and its members restart as usual', async (t) => {
  const { cluster } = await replaced(t)
  const { name } = await cluster.leader()
  await cluster.start('n1')
  await cluster.until(() => reportsOther(cluster, name), 60_000)
  cluster.crash(name)
  const { db } = await cluster.start(name)
  await db.ready(PATIENT)
  assert.equal((await db.status()).waitsFor, null)
  // The election needs the vote of the member that has restarted.
  const { name: leader } = await cluster.leader()
  cluster.crash(leader === name ? NEW.find((other) => other !== name)! : leader)
  assert.equal(await db.get('owner', PATIENT), 'new')

  await cluster.stop('n1')
  cluster.remove('n1')
  assert.equal(await (await cluster.start('n1')).db.get('owner', PATIENT), 'new')
  await cluster.until(async () => !(await reportsOther(cluster, name)), 60_000)
})

test('a stray node stops neither a deploy nor the return of a lost majority beside a survivor', async (t) => {
  const { cluster } = await replaced(t)
  await cluster.start('n1')
  const { name: survivor } = await cluster.leader()
  const lost = NEW.filter((name) => name !== survivor)
  for (const name of lost) cluster.crash(name)
  const { db } = cluster.node(survivor)
  await cluster.until(async () => (await db.status()).leader === null, 60_000)
  await start(cluster, lost)
  assert.equal(await db.get('owner', PATIENT), 'new')
  assert.equal(await (await cluster.start('z1')).db.get('owner', PATIENT), 'new')
  await assertWaiting(cluster, ['n1'])
})

test('two clusters that return together both wait, also while they are cut off from each other', async (t) => {
  const { cluster } = await replaced(t)
  for (const name of NEW) cluster.crash(name)
  await start(cluster, [...OLD, ...NEW])
  await cluster.advance(5000)
  cluster.partition(OLD, NEW)
  await cluster.advance(6000)
  await assertWaiting(cluster, [...OLD, ...NEW])
})

test('silent addresses do not hold back a restart, and clusters that have missed each other report it', async (t) => {
  const { cluster } = await replaced(t)
  for (const name of NEW) cluster.pause(name)
  await start(cluster, OLD)
  assert.equal(await cluster.node('n1').db.get('owner', { timeoutMs: 5000 }), 'old')
  for (const name of NEW) cluster.resume(name)
  for (const name of ['n1', 'm1']) await cluster.until(() => reportsOther(cluster, name), 60_000)
})

test('an old cluster waits although the new one is slow to answer', async (t) => {
  const { cluster } = await replaced(t, 1)
  cluster.pause('m1')
  await cluster.start('n1')
  await cluster.advance(2500)
  cluster.resume('m1')
  await cluster.advance(5000)
  await assertWaiting(cluster, ['n1'])
})
