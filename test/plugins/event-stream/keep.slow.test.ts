// The option `keep`: versions that outlast the change log.
import assert from 'node:assert/strict'
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { test, type TestContext } from 'node:test'
import { type Context, definePlugin } from '../../../engine/plugin.ts'
import { historyText } from '../../../plugins/event-stream/history/text.ts'
import type { Config, Store } from '../../../runtime/index.ts'
import { systemPorts } from '../../../runtime/system/system-ports.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { stopSystemClock } from '../../support/clock.ts'
import { fileNode, memoryNode, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { displace, GAP, keeping, SHORT_LOG, untilKept, wholeHistory } from './keeping.ts'

const key = 'flags/a'
const OFF = { 'event-stream': SHORT_LOG }
const MIB = 2 ** 20
const DAY_MS = 86_400_000

/** Gives a test the context of a plugin. */
const probe = definePlugin({ name: 'probe', version: '1.0.0', apiVersion: 1, setup: (ctx: Context) => ctx })
const probed = (plugins: object): Config => ({ use: [probe], plugins: { ...plugins, probe: true } as never })

test('a prefix with a * is refused, because it would keep nothing', async (t) => {
  await assert.rejects(memoryNode(t, { plugins: { 'event-stream': { keep: { prefixes: ['flags/*'] } } } }), {
    code: 'CONFIG_INVALID',
    message: /keep\.prefixes.*a prefix, which has no \*/,
  })
})

async function stateOf(ctx: Context): Promise<Buffer> {
  const chunks: Buffer[] = []
  for await (const chunk of await ctx.state.read()) chunks.push(Buffer.from(chunk))
  return Buffer.concat(chunks)
}

async function simulated(t: TestContext, config: Config = {}, nodes = 1) {
  const cluster = await testCluster({ nodes, config: { plugins: keeping(), ...config } })
  t.after(() => cluster.close())
  return {
    cluster,
    db: cluster.node('n1').db,
    /** Afterwards only kept versions are left. */
    age: async (db: Store, valueBytes?: number): Promise<void> => {
      await cluster.advance(3000)
      await displace(db, valueBytes)
    },
    restart: async (changes: Config = {}, name = 'n1'): Promise<Store> => {
      await cluster.stop(name)
      const { db } = await cluster.start(name, {}, changes)
      await db.ready()
      return db
    },
  }
}

test('kept changes are those of the log, also after crashes and on new disks', async (t) => {
  const { cluster, db, age } = await simulated(t, { snapshot: { keepBytes: 0 } }, 3)
  const { revision } = await db.put(key, new Map([[1n, 'one']]), { ttl: 60 })
  await db.touch(key, 1)
  await cluster.advance(2000)
  await db.txn(
    { success: [3, null].map((value) => ({ op: 'put' as const, key, value })) },
    { requestId: 'mine' },
  )
  await db.put('unkept', 1)
  const removal = await db.delete(key)
  const { changes } = await db.history({ key })
  assert.equal(changes.length, 5)
  for (const name of ['n1', 'n2', 'n3']) cluster.crash(name)
  for (const name of ['n1', 'n2', 'n3']) await cluster.start(name)
  await age(cluster.node('n1').db)
  for (const name of ['n1', 'n2', 'n3']) await cluster.node(name).db.cluster.snapshot()
  for (const name of ['n1', 'n2', 'n3']) {
    await cluster.replace(name)
    await cluster.advance(10_000)
  }
  const last = cluster.node('n2').db
  assert.deepEqual(await last.history({ key }), { changes, current: 0, next: null, oldest: revision - 1 })
  assert.deepEqual(await wholeHistory(last, 'unkept'), [{ earliest: 1 }])
  await assert.rejects(last.revert({ key, revision: removal.revision }), /was deleted/)
  await last.revert({ key, revision })
  const [undone, ...older] = (await last.history({ key })).changes
  assert.deepEqual([undone!.value, undone!.ttl, older], [changes.at(-1)!.value, 60, changes])
})

test('a busy key keeps its last changes and the value before them, in few writes and none while idle', async (t) => {
  const { cluster, db, age } = await simulated(t, { plugins: keeping({ versions: 3 }) }, 3)
  const revisions: number[] = []
  for (let value = 0; value < 50; value++) revisions.push((await db.put(key, value)).revision)
  await cluster.advance(10_000)
  assert.ok((await db.put('other', 0)).revision < revisions[0]! + 60)
  await age(db)
  await db.put('other', 'x'.repeat(100_000))
  await cluster.advance(5000)
  const idle = (await db.status()).revision
  await cluster.advance(10_000)
  assert.equal((await db.status()).revision, idle)
  assert.deepEqual(await wholeHistory(db, key), [49, 48, 47, { earliest: 46 }])
  assert.equal((await db.history({ key, before: revisions[49] })).changes[0]!.value, 48)
  await assert.rejects(db.revert({ key, revision: revisions[45]! }), { code: 'COMPACTED' })
  await db.revert({ key, revision: revisions[46]! })
  assert.equal(await db.get(key), 46)
})

test('a time without keep is a gap, also one that hides a whole life of a key', async (t) => {
  const { db: first, age, restart } = await simulated(t)
  const [created] = await first.putMany(
    [key, 'flags/gone', 'flags/again'].map((each) => ({ key: each, value: 1 })),
  )
  await first.delete('flags/again')
  const off = await restart({ plugins: OFF })
  const missed = await off.put(key, 2)
  await off.put(key, 3)
  await off.put('flags/again', 2)
  await off.deleteMany(['flags/gone', 'flags/again'])
  // A start finds dropped changes again, unless their whole file is deleted.
  for (let n = 0; n < 6; n++) await off.put('other', 'x'.repeat(MIB - 8))
  await age(off)
  await off.cluster.snapshot()
  assert.deepEqual(await wholeHistory(off, key), [{ earliest: 3 }, GAP, 1])

  const db = await restart()
  await db.putMany([key, 'flags/again'].map((each) => ({ key: each, value: 4 })))
  for (const where of ['in the log', 'kept']) {
    assert.deepEqual(await wholeHistory(db, key, 1), [4, { earliest: 3 }, GAP, 1], where)
    assert.deepEqual(await wholeHistory(db, 'flags/gone'), [GAP, 1], where)
    assert.deepEqual(await wholeHistory(db, 'flags/again'), [4, GAP, 'delete', 1], where)
    await age(db)
  }
  assert.deepEqual((await db.history({ key, before: missed.revision + 1 })).changes, [])
  assert.ok(
    historyText(await db.history({ key })).endsWith(
      `may be missing here; older changes: --before ${created!.revision + 1}`,
    ),
  )
  await assert.rejects(db.revert({ key, revision: missed.revision }), { code: 'COMPACTED' })
})

test('one follower with keep is enough, and a burst that outruns it leaves a gap', async (t) => {
  const { cluster, age, restart } = await simulated(t, { plugins: OFF }, 3)
  await restart({ plugins: keeping() }, 'n3')
  const { db } = await cluster.leader()
  await db.put(key, 1)
  await cluster.advance(3000)
  for (let n = 0; n < 100; n++) {
    await db.put(`flags/large/${n}`, 'x'.repeat(100_000))
    if (n === 90 || n === 91) await db.put(key, n)
  }
  await age(db)
  await db.put(key, 'last')
  await age(db)
  assert.deepEqual(await wholeHistory(db, key), ['last', { earliest: 91 }, GAP, 1])
})

test('the largest values are kept, and stay compressed', async (t) => {
  const plugins = { ...keeping(), compression: true }
  const { cluster, db } = await simulated(t, { plugins })
  const values = ['a', 'b', 'c'].map((letter) => letter.repeat(MIB - 8))
  for (const value of values) await db.put(key, value)
  await cluster.advance(1000)
  await displace(db, 1000)
  assert.deepEqual(await wholeHistory(db, key), values.toReversed())
  assert.ok((await db.status()).memory.usedBytes < MIB / 4)
})

test('the longest key and the deepest value are kept under the lowest limits', async (t) => {
  const { db, age } = await simulated(t, { limits: { valueBytes: 1024, batch: 4 } })
  const long = `flags/${'😀'.repeat(254)}ab`
  const values = [
    JSON.parse('['.repeat(64) + ']'.repeat(64)),
    ...['a', 'b', 'c'].map((letter) => letter.repeat(1020)),
  ]
  await Promise.all(values.map((value) => db.put(long, value)))
  await age(db, 1000)
  assert.deepEqual(await wholeHistory(db, long), values.toReversed())
  assert.deepEqual(await wholeHistory(db, long.slice(0, -1)), [])
})

test('a value above a lowered limit holds up no other', async (t) => {
  const { cluster, db: first, age, restart } = await simulated(t, { plugins: OFF })
  for (const value of [1, 'x'.repeat(60_000), 3]) await first.put(key, value)
  const limits = { valueBytes: 50_000 }
  await restart({ limits })
  await cluster.advance(3000)
  const db = await restart({ limits, plugins: keeping() })
  await age(db)
  assert.deepEqual(await wholeHistory(db, key), [3, GAP, 1])
})

test('at their share of the quota, the largest histories shrink first, and new keys are still kept', async (t) => {
  const { cluster, db, age } = await simulated(t, { limits: { memoryBytes: 2 * MIB } })
  for (const value of [1, 2, 3]) await db.put(key, value)
  for (let n = 0; n < 20; n++) await db.put('flags/large', 'x'.repeat(10_000))
  await age(db)
  assert.deepEqual(await wholeHistory(db, key), [3, 2, 1])
  assert.equal((await wholeHistory(db, 'flags/large')).length, 4)

  const before = (await db.status()).memory.usedBytes
  for (let round = 0; round < 5; round++) {
    const keys = Array.from({ length: 100 }, (_, n) => `flags/${round}/${n}`)
    await db.putMany(keys.map((each) => ({ key: each, value: 1 })))
    await db.deleteMany(keys)
    await cluster.advance(500)
  }
  for (const value of [1, 2]) await db.put('flags/new', value)
  await age(db)
  assert.equal((await wholeHistory(db, 'flags/new'))[0], 2)
  assert.ok((await db.status()).memory.usedBytes - before < 32 * 1024)
})

test('compactHistory erases kept versions, whenever it meets a copy', async (t) => {
  const { cluster, db, age } = await simulated(t, probed(keeping()), 3)
  const contextOf = (name: string): Context => cluster.node(name).db.plugin(probe)
  const hasSecret = async (name: string): Promise<boolean> =>
    (await cluster.settle(stateOf(contextOf(name)))).includes('hunter2')
  for (const [at, delayMs] of [0, 1, 85, 90, 95, 100, 500].entries()) {
    const name = `n${(at % 3) + 1}`
    for (const value of ['hunter2', 'hunter2', 'clean']) await db.put(key, value)
    await cluster.advance(delayMs)
    await cluster.node(name).db.compactHistory()
    assert.equal(await hasSecret(name), false)
    await cluster.advance(2500)
    assert.equal(await hasSecret(name), false)
  }
  await db.put(key, 'hunter2')
  const { revision } = await db.put(key, 'stays')
  await db.put(key, 'later')
  await age(db)
  await assert.rejects(db.compactHistory({ revision: 1e9 }), { code: 'INVALID_ARGUMENT' })
  assert.equal(await hasSecret('n1'), true)
  await cluster.settle(contextOf('n1').state.compactHistory({ revision }))
  assert.deepEqual(await wholeHistory(db, key), ['later', { earliest: 'stays' }])
  await cluster.advance(3000)
  assert.equal(await hasSecret('n1'), false)
})

test('a compactHistory that is refused has erased nothing, or says that it may have', async (t) => {
  const plugins = { ...keeping(), auth: { embedded: 'trusted' } } as const
  const { cluster, db, age } = await simulated(t, { plugins }, 3)
  for (const value of [1, 2]) await db.put(key, value)
  await age(db)
  await assert.rejects(db.compactHistory({ revision: 1e9 }), { outcome: 'not-applied' })
  assert.deepEqual(await wholeHistory(db, key), [2, 1])

  await db.tokens.create({ name: 'stays', roles: ['admin'] })
  const { id, token } = await db.tokens.create({ name: 'leaves', roles: ['admin'] })
  const refused = assert.rejects(db.with({ token }).compactHistory(), {
    code: 'UNAUTHORIZED',
    outcome: 'unknown',
  })
  const local = db.with({ consistency: 'eventual' })
  while ((await local.history({ key })).changes.length > 0) await cluster.advance(0.1)
  await db.tokens.revoke({ id })
  await refused
})

test('a copy that waits during a restore does not mix with the revisions of another store', async (t) => {
  const source = await simulated(t, probed(keeping()))
  await source.db.put(key, 'theirs')
  await source.cluster.advance(1000)
  const reading = await source.cluster.settle(source.db.plugin(probe).state.read())
  const saved = await source.cluster.settle(stateOf(source.db.plugin(probe)))

  const { cluster, age } = await simulated(t, probed(keeping()), 3)
  const { db } = await cluster.leader()
  for (const value of ['ours', 'ours too']) await db.put(key, value)
  const { cluster: id, revision, spaces, clusterTime } = reading
  reading.close()
  const options = { cluster: id, revision, spaces, clusterTime, prefix: '', elapsedMs: 0 }
  await cluster.settle(db.plugin(probe).state.restore(Readable.from([saved]), options))
  await db.put(key, 'later')
  await age(db)
  assert.deepEqual(await wholeHistory(db, key), ['later', { earliest: 'theirs' }, GAP, 'theirs'])
})

test('a copy without a quorum delays close() by at most a second', async (t) => {
  async function closeMs(plugins: Config['plugins']): Promise<number> {
    const { cluster } = await simulated(t, { plugins }, 3)
    const { db, name } = await cluster.leader()
    for (const value of [1, 2]) await db.put(key, value)
    cluster.partition([name])
    const began = cluster.now
    await cluster.stop(name)
    return cluster.now - began
  }
  const delayMs = (await closeMs(keeping())) - (await closeMs(OFF))
  assert.ok(delayMs < 1500, `${delayMs} ms`)
})

test('a revision with many keys is copied completely', async (t) => {
  const { cluster, db, age } = await simulated(t, { limits: { batch: 1200 } })
  await cluster.advance(3000)
  const keys = Array.from({ length: 1200 }, (_, n) => `flags/${n}`)
  await db.putMany(keys.map((each) => ({ key: each, value: 1 })))
  await db.deleteMany(keys)
  await age(db)
  for (const at of [0, 511, 512, 513, 1199])
    assert.deepEqual(await wholeHistory(db, keys[at]!), ['delete', 1])
})

test('an idle store writes no cursor, even if its last block fills much of the log', async (t) => {
  const plugins = { 'event-stream': { retainBytes: 65_536, retainMs: 0, keep: { prefixes: ['flags/'] } } }
  const { cluster, db, restart } = await simulated(t, { plugins }, 3)
  await db.put('other', 'x'.repeat(60_000))
  await cluster.advance(3000)
  // A new reader passes the revision of the cursor, so the members could answer each other's cursors for ever.
  await restart({}, 'n3')
  await cluster.advance(5000)
  const { revision } = await db.status()
  await cluster.advance(10_000)
  assert.equal((await db.status()).revision, revision)
})

test('without keep, and at the quota, compactHistory still takes the versions out of the snapshots', async (t) => {
  const dir = await temporary(t)
  const first = await fileNode(t, dir, { plugins: keeping() })
  for (const value of ['hunter2', 'clean']) await first.put(key, value)
  await displace(first)
  await untilKept(first, key, ['clean', 'hunter2'])
  for (const name of 'abc') await first.put(name, 'x'.repeat(MIB - 8))
  await first.close()
  const db = await fileNode(t, dir, { plugins: OFF, limits: { memoryBytes: MIB } })
  await db.ready()
  await db.cluster.snapshot()
  const folder = join(dir, 'data/snapshots')
  const hasSecret = async (): Promise<boolean> =>
    readdirSync(folder).some((name) => readFileSync(join(folder, name)).includes('hunter2'))
  assert.equal(await hasSecret(), true)
  await db.compactHistory()
  // A file may be renamed or deleted before it is read.
  await until('no snapshot has the value', async () => !(await hasSecret().catch(() => true)))
})

test('a restore is a gap, and a new store gets the versions of a backup', async (t) => {
  const plugins = { ...keeping(), backup: { dir: await temporary(t) } }
  const db = await memoryNode(t, { plugins })
  // With its slice active, the keys of the plugin are restored in another way.
  await db.publish('news', 1)
  const { revision } = await db.put(key, 1)
  await db.put(key, 2)
  await displace(db)
  await untilKept(db, key, [2, 1])
  const { name } = await db.backup.create()
  await db.put(key, 3)
  await db.backup.restore({ name, prefix: 'flags/' })
  await db.put(key, 4)
  await untilKept(db, key, [4, { earliest: 2 }, GAP, 3, 2, 1])
  await displace(db)
  await untilKept(db, key, [4, { earliest: 2 }, GAP, 3, 2, 1])
  for (const each of [db, await memoryNode(t, { plugins })]) {
    await each.backup.restore({ name })
    await each.revert({ key, revision })
    await displace(each)
    await untilKept(each, key, [1, { earliest: 2 }, GAP, 2, 1])
  }
})

test('kept versions are stored as the write taps leave them, and need the rights of their key', async (t) => {
  const cipher = definePlugin({
    name: 'cipher',
    version: '1.0.0',
    apiVersion: 1,
    setup(ctx: Context) {
      ctx.hooks.write.tap(({ writes }) => ({
        writes: writes.map((write) =>
          write.op === 'put' && write.key === key ? { ...write, value: btoa(write.value as string) } : write,
        ),
      }))
      ctx.hooks.read.tap((value) => atob(value as string), { prefix: key })
      return ctx
    },
  })
  const plugins = { ...keeping(), cipher: true, auth: { embedded: 'trusted' } } as never
  const db = await memoryNode(t, { use: [cipher], plugins })
  const holderOf = async (prefix: string): Promise<Store> => {
    const { token } = await db.tokens.create({
      name: 'narrow',
      grants: [{ prefix, permissions: ['read', 'write'] }],
    })
    return db.with({ token })
  }
  const [owner, stranger] = [await holderOf(key), await holderOf('flags/b')]
  const { revision } = await owner.put(key, 'hunter2')
  await owner.put(key, 'second')
  await displace(db)
  await untilKept(owner, key, ['second', 'hunter2'])
  assert.match((await owner.history({ key })).changes[1]!.actor!, /^token:/)
  const state = await stateOf(db.plugin(cipher))
  assert.deepEqual([state.includes('hunter2'), state.includes(btoa('hunter2'))], [false, true])
  await assert.rejects(stranger.history({ key }), { code: 'FORBIDDEN' })
  await assert.rejects(stranger.revert({ key, revision }), { code: 'FORBIDDEN' })
  await assert.rejects(stranger.revert({ key: 'flags/b', revision }), { code: 'COMPACTED' })
  assert.deepEqual(
    (await db.entries().toArray()).map((entry) => entry.key),
    [key, 'other'],
  )
  await owner.revert({ key, revision })
  assert.equal(await db.get(key), 'hunter2')
})

test('the versions of a deleted key, and of a prefix that no member keeps, go after 30 days', async (t) => {
  const clock = stopSystemClock(t)
  const dir = await temporary(t)
  const first = await fileNode(t, dir, { plugins: keeping({ prefixes: ['flags/', 'former/'] }) })
  await first.putMany([key, 'flags/gone', 'former/a'].map((each) => ({ key: each, value: 1 })))
  await first.delete('flags/gone')
  await displace(first)
  await first.close()
  const db = await fileNode(t, dir, { plugins: keeping({ prefixes: ['flag'] }) })
  const all = (): Promise<unknown[]> =>
    Promise.all([key, 'flags/gone', 'former/a'].map((each) => wholeHistory(db, each)))
  /** A round cleans up before it copies. */
  async function pass(days: number): Promise<void> {
    await clock.advance(days * DAY_MS)
    await db.put(`flags/${days}`, 1)
    await displace(db)
    await until('a round has ended', async () => {
      await clock.advance(100)
      return (await db.history({ key: `flags/${days}` })).changes.length > 0
    })
  }
  await db.ready()
  await pass(29)
  assert.deepEqual(await all(), [[1], ['delete', 1], [1]])
  await pass(2)
  assert.deepEqual(await all(), [[1], [], [{ earliest: 1 }]])
})

test('a wrong date removes no versions, at a start or later', async (t) => {
  const clock = stopSystemClock(t)
  const dir = await temporary(t)
  const first = await fileNode(t, dir, { plugins: keeping() })
  await first.put('flags/gone', 1)
  await first.delete('flags/gone')
  await displace(first)
  await first.close()
  const { wallMs } = { ...systemPorts.clock }
  let years = 1
  systemPorts.clock.wallMs = () => wallMs() + years * 365 * DAY_MS
  const db = await fileNode(t, dir, { plugins: keeping() })
  await db.ready()
  for (; years <= 2; years++) {
    await clock.advance(2 * 3_600_000)
    await db.put(`flags/${years}`, 1)
    await displace(db)
    await until('a round has ended', async () => {
      await clock.advance(100)
      return (await db.history({ key: `flags/${years}` })).changes.length > 0
    })
    assert.deepEqual(await wholeHistory(db, 'flags/gone'), ['delete', 1])
  }
})

test('a history shows no gap while the node has yet to save another key', async (t) => {
  const { cluster, db } = await simulated(t)
  await db.put(key, 1)
  await db.delete(key)
  await cluster.advance(3000)
  // The second one waits for the pause after the round of the first.
  for (const value of [1, 2]) await db.put('flags/other', value)
  await displace(db)
  assert.deepEqual(await wholeHistory(db, key), ['delete', 1])
})
