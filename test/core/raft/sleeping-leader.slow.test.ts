// TTLs when a restarted member is elected by one that has kept running (docs/decisions/0010-cluster-time-begins-at-the-lowest-estimate.md).
import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'
import { type Clocks, stepWall, suspendMachine } from '../../../runtime/testing/clocks.ts'
import { Computer } from '../../../runtime/testing/computer.ts'
import { testCluster, type TestCluster } from '../../../runtime/testing/index.ts'

const NAMES = ['n1', 'n2', 'n3']
const TTL = 50
const DAY_MS = 86_400_000

/** Three members, of which n1 leads, and the clocks of their machines. */
async function start(t: TestContext): Promise<[TestCluster, (name: string) => Clocks]> {
  const starts = t.mock.method(Computer.prototype, 'open')
  const cluster = await testCluster({ nodes: 3, seed: 1 })
  t.after(() => cluster.close())
  const leader = await cluster.leader()
  if (leader.name !== 'n1') await leader.db.cluster.transferLeadership('n1')
  await cluster.advance(500)
  const computers = starts.mock.calls.map((call) => call.this as Computer)
  return [cluster, (name) => computers.find((computer) => computer.name === name)!.clocks]
}

/**
 * Writes a key, and ends n1 and n2. Ten seconds later n2 returns, and elects a leader with n3. Returns by how many seconds
 * the key will expire late.
 */
async function delayAfterFailover(cluster: TestCluster, whileDown?: () => void): Promise<number> {
  const writtenMs = cluster.now
  await cluster.node('n1').db.put('key', 1, { ttl: TTL })
  await cluster.advance(500)
  for (const name of ['n1', 'n2']) cluster.crash(name, { power: true })
  await cluster.advance(10_000)
  whileDown?.()
  cluster.heal()
  const { db } = await cluster.start('n2')
  await db.ready()
  const entry = await db.getEntry('key')
  assert.ok(entry, 'the key has not expired')
  return entry.ttl! - TTL + (cluster.now - writtenMs) / 1000
}

test('H63: a voter that has missed the sleep of its leader expires no key early', async (t) => {
  const [cluster, clocksOf] = await start(t)
  cluster.partition(['n1', 'n2'], ['n3'])
  for (const name of NAMES) cluster.pause(name)
  await cluster.advance(60_000)
  suspendMachine(clocksOf('n1'), 60_000)
  for (const name of NAMES) cluster.resume(name)
  const delay = await delayAfterFailover(cluster)
  assert.ok(delay >= 0 && delay < 0.6, `${delay} s late`)
})

test('H63: a wall clock that was set back delays no key if a running voter has the whole log', async (t) => {
  const [cluster, clocksOf] = await start(t)
  const delay = await delayAfterFailover(cluster, () => stepWall(clocksOf('n2'), -DAY_MS))
  assert.ok(delay >= 0 && delay < 0.1, `${delay} s late`)
})

test('H63: a wall clock that was set ahead expires no key early, although the running voter is behind', async (t) => {
  const [cluster, clocksOf] = await start(t)
  cluster.partition(['n1', 'n2'], ['n3'])
  const delay = await delayAfterFailover(cluster, () => stepWall(clocksOf('n2'), DAY_MS))
  assert.ok(delay >= 0 && delay < 0.1, `${delay} s late`)
})
