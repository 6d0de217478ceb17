// Members start with a log that is too long for their memory, so that they read its entries back from the disk.
import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { type TestCluster, testCluster } from '../../../runtime/testing/index.ts'

const NAMES = ['n1', 'n2', 'n3']
const VALUE = 'v'.repeat(50_000)

/** A start holds at most 128 KiB of log. */
async function tinyCluster(t: TestContext): Promise<TestCluster> {
  t.mock.method(process, 'constrainedMemory', () => 4 * 2 ** 20)
  const cluster = await testCluster({ nodes: 3, config: { limits: { memoryBytes: 2 ** 25 } } })
  t.after(() => cluster.close())
  return cluster
}

async function everyMemberHas(cluster: TestCluster, keys: number): Promise<void> {
  for (const name of NAMES) {
    const { db } = cluster.node(name)
    await cluster.until(async () => (await db.status()).keys === keys)
    assert.equal(await db.get('a/0'), VALUE)
  }
}

test('a restarted leader sends such entries to a member that lacks them', async (t) => {
  const cluster = await tinyCluster(t)
  await cluster.leader()
  cluster.crash('n3')
  const { db } = await cluster.leader()
  for (let at = 0; at < 50; at++) await db.put(`a/${at}`, VALUE)
  cluster.crash('n1')
  cluster.crash('n2')
  for (const name of NAMES) await cluster.start(name)
  await everyMemberHas(cluster, 50)
})

test('a new leader replaces such entries, and the member later passes the new ones on', async (t) => {
  const cluster = await tinyCluster(t)
  const former = await cluster.leader()
  const others = NAMES.filter((name) => name !== former.name)
  for (let at = 0; at < 5; at++) await former.db.put(`a/${at}`, VALUE)
  cluster.partition([former.name], others)
  const lost: Promise<unknown>[] = []
  for (let at = 0; at < 10; at++) {
    lost.push(former.db.put(`lost/${at}`, VALUE).catch(() => undefined))
    await cluster.advance(10)
  }
  cluster.crash(former.name)
  await Promise.all(lost)
  const next = await cluster.leader()
  cluster.heal()
  await cluster.start(former.name)
  const behind = others.find((name) => name !== next.name)!
  cluster.crash(behind)
  for (let at = 5; at < 8; at++) await next.db.put(`a/${at}`, VALUE)
  cluster.crash(next.name)
  await cluster.start(behind)
  assert.equal((await cluster.leader()).name, former.name)
  await cluster.start(next.name)
  await everyMemberHas(cluster, 8)
})
