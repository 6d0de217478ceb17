/** What a member answers between its start and its first contact with a leader. */
import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import type { Context, PluginSpace } from '../../../engine/plugin.ts'
import type { Concord } from '../../../runtime/index.ts'
import { type TestCluster, testCluster } from '../../../runtime/testing/index.ts'

const EVENTUAL = { consistency: 'eventual' } as const
const NO_DATA = { code: 'NOT_READY', message: /no copy of the data yet/ }

async function clusterWith(t: TestContext, config = {}) {
  const cluster = await testCluster({ config })
  t.after(() => cluster.close())
  await cluster.node('n1').db.ready()
  return cluster
}

/** Stops all members, and starts `n1`, which finds no leader. */
async function restartAlone(cluster: TestCluster) {
  for (const { name } of cluster.nodes) await cluster.stop(name)
  return (await cluster.start('n1')).db
}

/** Starts a member that has never had data, and cuts it off from the other members until `cluster.heal()`. */
async function startCutOff(cluster: TestCluster) {
  const { db } = await cluster.start('n4')
  cluster.partition(['n4'])
  return db
}

/** Resolves with the keys that a watch from now delivers, up to the key `last`. */
async function keysUntilLast(watch: ReturnType<Concord['watch']>) {
  const keys = []
  for await (const { changes } of watch) {
    keys.push(...changes.map(({ key }) => key))
    if (keys.includes('last')) break
  }
  return keys
}

test('H83: after a clean restart without a leader, a member serves all that it had served', async (t) => {
  const cluster = await clusterWith(t, { plugins: { cache: true } })
  const before = cluster.node('n1').db
  await before.put('bans/old', true)
  await before.cluster.snapshot()
  // Enough for a replay that takes several steps.
  for (let id = 0; id < 20; id++) await before.put(`users/${id}`, 'x'.repeat(5000))
  await before.cache('prices').set('tea', 3)
  await before.delete('bans/old')
  await before.put('bans/new', true)

  const db = await restartAlone(cluster)
  assert.deepEqual([db.local.get('bans/old'), db.local.get('bans/new')], [undefined, true])
  assert.equal((await db.entries({ prefix: 'users/', ...EVENTUAL }).toArray()).length, 20)
  assert.equal(await db.cache('prices').get('tea', EVENTUAL), 3)
  assert.equal((await db.status()).ready, false)
  await assert.rejects(db.get('bans/new'), { code: 'NO_LEADER' })
})

test('a restarted member does not serve a write that was never committed', async (t) => {
  const cluster = await clusterWith(t)
  const { name, db: leader } = await cluster.leader()
  await leader.put('flag', 'committed')
  cluster.partition([name])
  await assert.rejects(leader.put('flag', 'lost'))
  await cluster.stop(name)

  const { db } = await cluster.start(name)
  assert.equal(db.local.get('flag'), 'committed')
})

test('a restarted member hides the keys and refuses the tokens that expired while it was down', async (t) => {
  const cluster = await clusterWith(t, { plugins: { auth: { embedded: 'trusted', staleReads: true } } })
  const before = cluster.node('n1').db
  const { token } = await before.tokens.create({ name: 'brief', roles: ['viewer'], ttl: 10 })
  await before.put('brief', 1, { ttl: 10 })
  await before.put('lasting', 1, { ttl: 3600 })
  for (const { name } of cluster.nodes) await cluster.stop(name)
  await cluster.advance(60_000)

  const { db } = await cluster.start('n1')
  assert.deepEqual([db.local.get('brief'), db.local.get('lasting')], [undefined, 1])
  await assert.rejects(db.get('lasting', { token, ...EVENTUAL }), { code: /^(?:NOT_READY|UNAUTHORIZED)$/ })
})

test("a plugin's eventual read of its space does not keep the first member from opening", async (t) => {
  const notes = {
    name: 'notes',
    version: '1.0.0',
    apiVersion: 1,
    setup: (ctx: Context) => ctx.onReady(async () => void (await ctx.space.get('note', EVENTUAL))),
  }
  const cluster = await clusterWith(t, { use: [notes], plugins: { notes: true } })
  assert.equal((await cluster.node('n1').db.status()).ready, true)
})

test('a restarted member of an empty store answers without a leader', async (t) => {
  const db = await restartAlone(await clusterWith(t))
  assert.equal(db.local.get('flag'), undefined)
})

test('with staleReads, a member accepts its tokens after a clean restart without a leader', async (t) => {
  const cluster = await clusterWith(t, { plugins: { auth: { embedded: 'trusted', staleReads: true } } })
  const before = cluster.node('n1').db
  const revoked = await before.tokens.create({ name: 'revoked', roles: ['viewer'] })
  const valid = await before.tokens.create({ name: 'valid', roles: ['viewer'] })
  await before.put('flag', 'on')
  await before.tokens.revoke({ id: revoked.id })
  // The first member to stop cannot be left with an entry that it does not know as committed.
  await cluster.advance(1000)

  const db = await restartAlone(cluster)
  assert.equal(await db.get('flag', { token: valid.token, ...EVENTUAL }), 'on')
  await assert.rejects(db.get('flag', { token: revoked.token, ...EVENTUAL }), {
    message: /does not know the token/,
  })
})

test('a member that crashed before it recorded the commit of the first keys does not pass for empty', async (t) => {
  const cluster = await clusterWith(t)
  await cluster.advance(2000)
  await cluster.node('n1').db.put('flag', 'on')
  for (const { name } of cluster.nodes) cluster.crash(name)

  const { db } = await cluster.start('n1')
  assert.throws(() => db.local.get('flag'), NO_DATA)
  const read = db.get('flag', { ...EVENTUAL, timeoutMs: 60_000 })
  await cluster.start('n2')
  assert.equal(await read, 'on')
})

test('a new member waits for the data or refuses, but tells its status', async (t) => {
  const spaces = new Map<string, PluginSpace>()
  const notes = {
    name: 'notes',
    version: '1.0.0',
    apiVersion: 1,
    setup(ctx: Context) {
      spaces.set(ctx.node.id, ctx.space)
    },
  }
  const auth = { embedded: 'trusted', staleReads: true }
  const cluster = await clusterWith(t, {
    use: [notes],
    plugins: { notes: true, query: true, cache: true, auth },
  })
  const old = cluster.node('n1').db
  const { token } = await old.tokens.create({ name: 'viewer', roles: ['viewer'] })
  await old.put('flag', 'on')
  await cluster.settle(spaces.get('n1')!.put('note', 1))

  const db = await startCutOff(cluster)
  const space = spaces.get('n4')!
  assert.throws(() => db.local.get('flag'), NO_DATA)
  assert.throws(() => db.local.getEntry('flag'), NO_DATA)
  const eventual = db.with(EVENTUAL)
  const reads: (() => Promise<unknown>)[] = [
    () => eventual.get('flag'),
    () => eventual.getMany(['flag']),
    () => eventual.entries().toArray(),
    () => eventual.count({ prefix: '' }),
    () => db.cache('prices').get('tea', EVENTUAL),
    () => space.get('note', EVENTUAL),
    () => Array.fromAsync(space.scan(EVENTUAL)),
  ]
  for (const read of reads) await assert.rejects(cluster.settle(read()), NO_DATA, String(read))
  await assert.rejects(eventual.get('flag', { token }), { code: 'NOT_READY' })
  assert.equal((await db.status()).ready, false)
  assert.equal(space.local.get('note'), undefined)

  const waiting = eventual.get('flag', { timeoutMs: 60_000 })
  cluster.heal()
  assert.equal(await waiting, 'on')
  assert.equal(db.local.get('flag'), 'on')
})

test("a new member accepts writes that its cluster's limits allow", async (t) => {
  const cluster = await clusterWith(t, { limits: { valueBytes: 2_000_000, batch: 600 } })
  await cluster.until(async () => (await cluster.node('n1').db.status()).settings['batch'] === 600)
  const db = (await cluster.start('n4')).db.with({ timeoutMs: 60_000 })
  const items = Array.from({ length: 600 }, (_, id) => ({ key: `users/${id}`, value: id }))
  await Promise.all([db.put('report', Buffer.alloc(1_500_000)), db.putMany(items)])
  assert.deepEqual([(await db.get<Buffer>('report'))!.length, await db.get('users/599')], [1_500_000, 599])
})

for (const isFromSnapshot of [false, true]) {
  const way = isFromSnapshot ? 'a snapshot that is newer than the call' : 'the log'
  test(`a watch on a new member begins at its call, when the member catches up from ${way}`, async (t) => {
    const cluster = await clusterWith(t, { snapshot: { keepBytes: 0 }, plugins: { 'event-stream': true } })
    const { db: leader } = await cluster.leader()
    await leader.put('before the start', 1)
    const db = await startCutOff(cluster)
    await leader.put('before the call', 1)
    await cluster.advance(100)

    const keys = keysUntilLast(db.watch())
    const unread = db.watch()
    await leader.put('by another member', 1)
    if (isFromSnapshot) await leader.cluster.snapshot()
    const written = db.put('last', 1, { timeoutMs: 60_000 })
    cluster.heal()
    await written
    assert.deepEqual(await cluster.settle(keys), ['by another member', 'last'])
    assert.deepEqual(await cluster.settle(keysUntilLast(unread)), ['by another member', 'last'])
  })
}

for (const isAfterCall of [false, true]) {
  const outcome = isAfterCall
    ? 'fails if the history is compacted after'
    : 'works if the history was compacted before'
  test(`a watch on a new member ${outcome} its call`, async (t) => {
    const cluster = await clusterWith(t, { plugins: { 'event-stream': true } })
    const { db: leader } = await cluster.leader()
    await leader.put('old', 1)
    if (!isAfterCall) await leader.compactHistory()
    await cluster.advance(100)
    const db = await startCutOff(cluster)
    const keys = keysUntilLast(db.watch()).catch((error: { code: string }) => [error.code])
    await leader.put('new', 1)
    if (isAfterCall) await leader.compactHistory()
    cluster.heal()
    await db.put('last', 1, { timeoutMs: 60_000 })
    assert.deepEqual(await cluster.settle(keys), isAfterCall ? ['COMPACTED'] : ['new', 'last'])
  })
}

test('a watch on a restarted member has every change that a read after its call did not show', async (t) => {
  const cluster = await clusterWith(t, { plugins: { 'event-stream': true } })
  await cluster.node('n1').db.put('flag', 'old')
  await cluster.stop('n1')
  await cluster.node('n2').db.put('flag', 'new')
  await cluster.advance(100)

  const { db } = await cluster.start('n1')
  const keys = keysUntilLast(db.watch())
  assert.equal(db.local.get('flag'), 'old')
  await cluster.node('n2').db.put('last', 1)
  assert.deepEqual(await cluster.settle(keys), ['flag', 'last'])
})

test('without such a read, the watch leaves out what was written while the member was down', async (t) => {
  const cluster = await clusterWith(t, { plugins: { 'event-stream': true } })
  await cluster.stop('n1')
  await cluster.node('n2').db.put('while down', 1)
  await cluster.advance(100)

  const { db } = await cluster.start('n1')
  const keys = keysUntilLast(db.watch())
  await cluster.node('n2').db.put('last', 1)
  assert.deepEqual(await cluster.settle(keys), ['last'])
})
