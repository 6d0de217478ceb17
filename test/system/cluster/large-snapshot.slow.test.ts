/** A member that catches up by a snapshot which does not fit beside its old data, or which a disk has damaged. */
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { type TestContext, test } from 'node:test'
import { toArray } from '../../../engine/helpers/to-array.ts'
import { definePlugin } from '../../../engine/plugin.ts'
import { RaftNode } from '../../../engine/raft-driver/node.ts'
import type { Concord, Config } from '../../../runtime/index.ts'
import { writeAll } from '../../../runtime/storage/file/disk.ts'
import { CrashDisk } from '../../../runtime/testing/disk.ts'
import { type TestCluster, testCluster } from '../../../runtime/testing/index.ts'
import { outcome } from '../../support/outcome.ts'

const MiB = 1024 * 1024
const KEYS = 300

/** Three members with 3 MB of data. One of them is cut off, and needs a snapshot in which `mode` is `new`. */
async function withMemberBehind(
  t: TestContext,
  memoryBytes: number,
  prepare?: (db: Concord) => Promise<unknown>,
  { use = [], plugins }: Pick<Config, 'use' | 'plugins'> = {},
) {
  const config: Config = {
    timeoutMs: 60_000,
    limits: { memoryBytes },
    snapshot: { keepBytes: 0 },
    use,
    plugins: { 'event-stream': true, query: true, ...plugins },
  }
  const cluster = await testCluster({ nodes: 3, seed: 1, config })
  t.after(() => cluster.close())
  const leader = await cluster.leader()
  const [member, other] = cluster.nodes.filter(({ name }) => name !== leader.name)
  const { name, db } = member!
  await leader.db.putMany(
    Array.from({ length: KEYS }, (_, n) => ({ key: `k/${n}`, value: { n, bytes: randomBytes(10_000) } })),
  )
  await leader.db.put('mode', 'old')
  await db.get('mode')
  await prepare?.(db)
  await db.cluster.snapshot()
  cluster.partition([name], [leader.name, other!.name])
  await leader.db.put('mode', 'new')
  await cluster.advance(3000)
  await leader.db.put('other', 1)
  await leader.db.cluster.snapshot()
  await other!.db.get('other')
  await other!.db.cluster.snapshot()
  return { cluster, leader: leader.db, name, db, faults: slowSnapshotFiles(t, cluster) }
}

/** What `db.local` has for `mode`, or the code of its error. */
function localMode(db: Concord): unknown {
  try {
    return db.local.get('mode')
  } catch (error) {
    return (error as { code: string }).code
  }
}

/**
 * Makes each read of a snapshot's file take 20 ms, so that a test can act during a load. If `damagedReader` is set, the
 * file is damaged when it is opened: with 0 on the leader's disk, which opens it first, and with 1 on the member's.
 */
function slowSnapshotFiles(t: TestContext, cluster: TestCluster) {
  const faults = { damagedReader: -1 }
  const disks: CrashDisk[] = []
  // oxlint-disable-next-line typescript/unbound-method -- called with its `this` below
  const { open } = CrashDisk.prototype
  t.mock.method(
    CrashDisk.prototype,
    'open',
    async function (this: CrashDisk, ...args: Parameters<typeof open>) {
      const [path, mode] = args
      if (mode !== 'read' || !path.endsWith('.snap')) return open.apply(this, args)
      if (!disks.includes(this)) disks.push(this)
      if (disks.indexOf(this) === faults.damagedReader) {
        faults.damagedReader = -1
        const damaged = await open.call(this, path, 'update')
        await writeAll(damaged, randomBytes(16), MiB)
        await damaged.close()
      }
      const file = await open.apply(this, args)
      const read = file.read.bind(file)
      file.read = (buffer, position) => cluster.advance(20).then(() => read(buffer, position))
      return file
    },
  )
  return faults
}

test('if two copies fit, a member answers from its old data until the snapshot is loaded', async (t) => {
  const { cluster, db } = await withMemberBehind(t, 8 * MiB)
  const seen = new Set<unknown>()
  cluster.heal()
  await cluster.until(() => seen.add(localMode(db)).has('new'))
  assert.deepEqual([...seen], ['old', 'new'])
})

test('if two copies do not fit, a member frees its data, and no read sees an empty store', async (t) => {
  let mirror!: Awaited<ReturnType<Concord['mirror']>>
  const { cluster, leader, db } = await withMemberBehind(t, 4 * MiB, async (member) => {
    await member.indexes.create({ name: 'n', prefix: 'k/', path: 'n', unique: true })
    mirror = await member.mirror({ prefix: 'mode' })
  })
  const iterator = db.entries({ prefix: 'k/', consistency: 'eventual' })[Symbol.asyncIterator]()
  await iterator.next()
  const before = await db.status()
  cluster.heal()
  await cluster.until(() => localMode(db) !== 'old')

  assert.equal(localMode(db), 'NOT_READY')
  assert.deepEqual([mirror.get('mode'), mirror.isStale], ['old', true])
  const asked = db.status()
  const eventual = db.get('mode', { consistency: 'eventual' })
  const listed = toArray(db.entries({ prefix: 'k/', consistency: 'eventual' }))
  const continued = outcome(toArray({ [Symbol.asyncIterator]: () => iterator }))
  const written = leader.put('meanwhile', 1)
  const { readiness, waitsFor, keys, stateHash } = await asked
  assert.deepEqual([readiness, waitsFor], ['catching-up', 'a snapshot to be loaded'])
  assert.deepEqual([keys, stateHash], [before.keys, before.stateHash])

  assert.equal(await eventual, 'new')
  assert.equal((await listed).length, KEYS)
  assert.equal(continued.error?.code, 'SNAPSHOT_TOO_OLD')
  await written
  await db.ready()
  await cluster.until(() => mirror.get('mode') === 'new')
  assert.deepEqual((await db.status()).stateHash, (await leader.status()).stateHash)
  await assert.rejects(db.put('k/again', { n: 7 }), { code: 'NOT_UNIQUE' })
})

test('a query waits while a member has freed its data, like any other read', async (t) => {
  const { cluster, db } = await withMemberBehind(t, 4 * MiB, (member) =>
    member.indexes.create({ name: 'n', prefix: 'k/', path: 'n' }),
  )
  cluster.heal()
  await cluster.until(() => localMode(db) === 'NOT_READY')
  const counts = await Promise.all([
    db.count({ prefix: 'k/' }),
    db.count({ prefix: 'k/', where: { path: 'n', lt: 7 }, consistency: 'eventual' }),
  ])
  assert.deepEqual(counts, [KEYS, 7])
})

test('a gauge that cannot read the freed data has no value, and its plugin does not count as failing', async (t) => {
  const failures: string[] = []
  const observer = definePlugin({
    name: 'observer',
    version: '1.0.0',
    apiVersion: 1,
    setup: (ctx) => void ctx.telemetry.on('plugin.failed', ({ message }) => void failures.push(message)),
  })
  const fillCache = async (member: Concord): Promise<void> => {
    for (const key of 'abc') await member.cache('pages').set(key, randomBytes(500_000))
  }
  const plugins = { cache: { maxBytes: 2 * MiB }, observer: true }
  const { cluster, name, db } = await withMemberBehind(t, 8 * MiB, fillCache, { use: [observer], plugins })
  const { metric } = cluster.node(name)
  cluster.heal()
  await cluster.until(() => localMode(db) === 'NOT_READY')
  assert.equal(metric('concord_cache_size_bytes'), undefined)
  assert.deepEqual(failures, [])
})

test('a member also frees its data if only the heap has no room for two copies', async (t) => {
  // Concord derives a quota of 2.5 MiB from this flag. It does not limit the heap of the running process.
  process.execArgv.push('--max-old-space-size=10')
  t.after(() => process.execArgv.pop())
  const longKeys = Array.from({ length: 450 }, (_, n) => `${n}/`.padEnd(1000, 'k'))
  const { cluster, db } = await withMemberBehind(t, 64 * MiB, async (member) => {
    for (const prefix of 'abcd')
      await member.putMany(longKeys.map((key) => ({ key: prefix + key, value: 1 })))
  })
  cluster.heal()
  await cluster.until(() => localMode(db) !== 'old')
  assert.equal(localMode(db), 'NOT_READY')
  assert.equal(await db.get('mode'), 'new')
})

test('a member installs a snapshot that is complete while its loop pauses, as for a slow disk', async (t) => {
  const { cluster, db } = await withMemberBehind(t, 8 * MiB)
  // oxlint-disable-next-line typescript/unbound-method -- called with its `this` below
  const { input } = RaftNode.prototype
  t.mock.method(RaftNode.prototype, 'input', function (this: RaftNode, ...args: Parameters<typeof input>) {
    if (args[0].type === 'snapshotReceived') this.turns.pause(40)
    input.apply(this, args)
  })
  cluster.heal()
  assert.equal(await db.get('mode'), 'new')
})

for (const end of ['stop', 'crash'] as const) {
  test(`a member starts again after a ${end} while its data is freed`, async (t) => {
    const { cluster, name, db } = await withMemberBehind(t, 4 * MiB)
    cluster.heal()
    await cluster.until(() => localMode(db) === 'NOT_READY')
    if (end === 'stop') await cluster.stop(name)
    else cluster.crash(name, { power: true })
    const started = await cluster.start(name)
    assert.equal(started.db.local.get('mode'), 'new')
    await started.db.ready()
  })
}

test('a member keeps its data if its disk damages the snapshot, and requests the snapshot again', async (t) => {
  const { cluster, db, faults } = await withMemberBehind(t, 4 * MiB)
  faults.damagedReader = 1
  cluster.heal()
  await cluster.until(() => faults.damagedReader === -1)
  await cluster.advance(500)
  assert.equal(localMode(db), 'old')
  assert.equal(await db.get('mode'), 'new')
})

test('a leader whose snapshot is damaged takes a new one for the member', async (t) => {
  const { cluster, leader, db, faults } = await withMemberBehind(t, 8 * MiB)
  faults.damagedReader = 0
  cluster.heal()
  assert.equal(await db.get('mode'), 'new')
  assert.equal(faults.damagedReader, -1)
  assert.equal((await leader.status()).role, 'leader')
})
