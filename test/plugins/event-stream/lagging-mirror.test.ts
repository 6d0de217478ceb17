/** A mirror that lags is stale whatever the cause, and becomes fresh again by itself. */
import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { z } from 'zod'
import { builtins } from '../../../plugins/index.ts'
import { resolveConfig } from '../../../runtime/config/index.ts'
import { type Config, connect } from '../../../runtime/index.ts'
import { openResolved } from '../../../runtime/lifecycle/open.ts'
import { systemPorts } from '../../../runtime/system/system-ports.ts'
import { Computer } from '../../../runtime/testing/computer.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { ManualClock, stopSystemClock } from '../../support/clock.ts'
import { atEnd, fileNode, memoryNode, temporary } from '../../support/node.ts'
import { openSlowLink } from '../../support/slow-link.ts'

const on: Config = { plugins: { 'event-stream': true } }

/** A client that reaches its node through a link that can delay. */
async function behindLink(t: TestContext) {
  const clock = stopSystemClock(t)
  const node = await memoryNode(t, { plugins: { 'event-stream': true, http: { port: 0 } } })
  const link = await openSlowLink(new URL(node.plugin('http').url!).host, systemPorts)
  atEnd(t, () => link.close())
  const client = await connect(`http://${link.address}`, { timeoutMs: 60_000 })
  atEnd(t, async () => {
    link.delay(0)
    await client.close()
  })
  return { clock, link, client }
}

test('a mirror is stale while its heartbeats arrive ever later', async (t) => {
  const { clock, link, client } = await behindLink(t)
  const mirror = await client.mirror({ prefix: '', heartbeatMs: 100 })
  for (let delayMs = 20; delayMs <= 1000; delayMs += 20) {
    link.delay(delayMs)
    await clock.advance(100)
  }
  for (let step = 0; step < 60; step++) {
    await clock.advance(100)
    assert.ok(mirror.isStale, `staleMs is ${mirror.staleMs} at step ${step}`)
  }
  link.delay(0)
  await clock.advanceUntil('the mirror is fresh', () => !mirror.isStale, 50)
})

test('a mirror that is opened over a lagging link becomes stale', async (t) => {
  const { clock, link, client } = await behindLink(t)
  link.delay(700)
  let isOpen = false
  const opening = client.mirror({ prefix: '', heartbeatMs: 200 }).finally(() => (isOpen = true))
  await clock.advanceUntil('the mirror is open', () => isOpen, 50)
  const mirror = await opening
  await clock.advanceUntil('the mirror knows its lag', () => mirror.staleMs >= 1400, 50)
  link.delay(0)
  await clock.advanceUntil('the mirror is fresh', () => !mirror.isStale, 50)
})

test('a mirror that was idle before its schema became slow is stale', async (t) => {
  const clock = stopSystemClock(t)
  const dir = await temporary(t)
  const node = await fileNode(t, dir, { ...on, storage: { dir, fsync: 'never' } })
  const client = await connect(dir)
  atEnd(t, () => client.close())
  const gate = Promise.withResolvers<boolean>()
  const schema = z.number().refine(() => gate.promise)
  const mirror = await client.mirror({ prefix: '', schema, heartbeatMs: 100 })
  const isStale: boolean[] = []
  mirror.on('change', () => isStale.push(mirror.isStale))
  for (let count = 1; count <= 20; count++) {
    await clock.advance(50)
    await client.put('a', count)
    await client.get('a')
  }
  gate.resolve(true)
  await mirror.reached((await node.put('a', 0)).revision)
  assert.deepEqual([isStale[9], isStale[20]], [true, false])
})

test('a mirror is stale while its node is behind, although the node knows a leader', async (t) => {
  const cluster = await testCluster({ nodes: 3, config: { ...on, raft: { electionTimeoutMs: 20_000 } } })
  t.after(() => cluster.close())
  const { db, name: leader } = await cluster.leader()
  const follower = cluster.nodes.find(({ name }) => name !== leader)!
  const mirror = await cluster.settle(follower.db.mirror({ prefix: '' }))
  await cluster.advance(5000)
  assert.equal(mirror.isStale, false)
  cluster.partition([follower.name])
  await db.put('missed', 1)
  await cluster.advance(4000)
  assert.notEqual((await follower.db.status()).leader, null)
  assert.equal(mirror.isStale, true)
  cluster.heal()
  await cluster.until(() => !mirror.isStale && mirror.has('missed'))
})

/** Holds back the writes to the disk of a node of a test cluster, until the returned function is called. */
function holdWrites(t: TestContext, { disk }: Computer): () => void {
  const later = disk.scheduler.later.bind(disk.scheduler)
  const held: Parameters<typeof later>[] = []
  const { mock } = t.mock.method(disk.scheduler, 'later', (...call: Parameters<typeof later>) =>
    call[1] === 'write' ? void held.push(call) : later(...call),
  )
  return () => {
    mock.restore()
    for (const call of held) later(...call)
  }
}

for (const nodes of [1, 3]) {
  test(`a mirror on a leader with a slow disk is stale only if others commit without it (${nodes} nodes)`, async (t) => {
    const { mock } = t.mock.method(Computer.prototype, 'open')
    const cluster = await testCluster({ nodes, config: on })
    t.after(() => cluster.close())
    const leader = await cluster.leader()
    const mirror = await cluster.settle(leader.db.mirror({ prefix: '', heartbeatMs: 500 }))
    const computers = mock.calls.map((call) => call.this as Computer)
    const releaseWrites = holdWrites(
      t,
      computers.find(({ name }) => name === leader.name)!,
    )
    const writer = cluster.nodes.find(({ name }) => name !== leader.name) ?? leader
    const put = writer.db.put('missed', 1)
    await cluster.advance(2500)
    const { role } = await cluster.settle(leader.db.status())
    assert.deepEqual([role, mirror.has('missed'), mirror.isStale], ['leader', false, nodes > 1])
    releaseWrites()
    await cluster.settle(put)
    await cluster.until(() => !mirror.isStale && mirror.has('missed'))
  })
}

test('a mirror that starts over on a node that is behind is stale when it has loaded the keys', async (t) => {
  const cluster = await testCluster({ nodes: 3, config: on })
  t.after(() => cluster.close())
  const { db, name: leader } = await cluster.leader()
  const follower = cluster.nodes.find(({ name }) => name !== leader)!
  const gate = Promise.withResolvers<boolean>()
  const schema = z.number().refine(() => gate.promise)
  const mirror = await cluster.settle(follower.db.mirror({ prefix: '', schema }))
  // The mirror is stuck at the first put, and the changes that it needs next are then discarded.
  await cluster.settle(db.put('first', 1))
  await cluster.advance(500)
  await cluster.settle(db.put('second', 2))
  const { revision } = await cluster.settle(db.put('third', 3))
  await cluster.settle(db.compactHistory({ revision }))
  await cluster.advance(500)
  cluster.partition([follower.name])
  await cluster.advance(4000)
  const reloaded = Promise.withResolvers<{ keys: string[]; isStale: boolean }>()
  mirror.on('change', ({ changes }) => {
    const keys = changes.map(({ key }) => key)
    if (keys.includes('second')) reloaded.resolve({ keys, isStale: mirror.isStale })
  })
  gate.resolve(true)
  assert.deepEqual(await cluster.settle(reloaded.promise), { keys: ['second', 'third'], isStale: true })
  cluster.heal()
  await cluster.until(() => !mirror.isStale)
})

test("a mirror becomes fresh again after the node's clock has fallen behind its own", async (t) => {
  const [clientClock, nodeClock] = [stopSystemClock(t), new ManualClock()]
  const dir = await temporary(t)
  const config: Config = { ...on, storage: { dir, fsync: 'never' }, log: { level: 'silent' } }
  const node = await openResolved(await resolveConfig(config, { builtins }), { clock: nodeClock })
  atEnd(t, () => node.close())
  const client = await connect(dir)
  atEnd(t, () => client.close())
  const mirror = await client.mirror({ prefix: 'flags/', heartbeatMs: 100 })
  await clientClock.advance(2000)
  assert.equal(mirror.isStale, true)
  await nodeClock.advanceUntil(
    'the mirror is fresh',
    async () => {
      await clientClock.advance(50)
      return !mirror.isStale
    },
    50,
  )
})
