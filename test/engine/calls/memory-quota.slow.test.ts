// The memory quota: what counts, what is refused at the quota and what still works, on one node and on members that differ.
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { promisify } from 'node:util'
import { pino } from 'pino'
import { checkFits } from '../../../engine/node/large-changes.ts'
import { definePlugin } from '../../../engine/plugin.ts'
import { type Config, type ConcordError, type Store, connect } from '../../../runtime/index.ts'
import { oldSpaceMiB } from '../../../engine/helpers/heap-size.ts'
import { memoryLimits } from '../../../runtime/lifecycle/memory-limits.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { until } from '../../support/until.ts'
import { atEnd, fileNode, memoryNode, temporary } from '../../support/node.ts'
import { rejection } from '../../support/outcome.ts'

const MiB = 1024 * 1024
const QUOTA = { limits: { memoryBytes: MiB } } satisfies Config
const VALUE = 'v'.repeat(10_000)
const FULL = { code: 'MEMORY_FULL', outcome: 'not-applied', retryable: true }

/** Writes ever smaller values until not even an empty one fits. Returns the error. */
async function fill(db: Store): Promise<ConcordError> {
  let refusal: unknown
  for (const value of [VALUE, 'v'.repeat(1000), '']) {
    refusal = undefined
    for (let n = 0; refusal === undefined; n++) {
      assert.ok(n < 1000, 'no write was refused')
      await db.put(`fill/${value.length}/${n}`, value).catch((error: unknown) => (refusal = error))
    }
  }
  return refusal as ConcordError
}

const usedBy = async (db: Store): Promise<number> => (await db.status()).memory.usedBytes

test('the use counts keys, values and indexes, and returns to its start when they are deleted', async (t) => {
  const db = await memoryNode(t, { plugins: { query: true } })
  await db.indexes.create({ name: 'first', prefix: 'other/', path: 'name' })
  const empty = (await db.status()).memory
  const keys = Array.from({ length: 100 }, (_, n) => `user/${String(n).padEnd(95, n % 2 === 0 ? 'k' : 'ř')}`)
  await db.putMany(keys.map((key) => ({ key, value: { name: 'ada', text: VALUE } })))
  const filled = (await db.status()).memory
  const keyBytes = 50 * 100 + 50 * 200
  const heapBytes = filled.heapUsedBytes - empty.heapUsedBytes
  assert.ok(heapBytes > keyBytes && heapBytes < keyBytes + 100 * 300, `${heapBytes} bytes of heap`)
  const bytes = filled.usedBytes - empty.usedBytes
  assert.ok(bytes > 100 * VALUE.length + keyBytes && bytes < 1.1 * 100 * VALUE.length, `${bytes} bytes`)

  await db.indexes.create({ name: 'name', prefix: 'user/', path: 'name' })
  assert.ok((await db.status()).memory.heapUsedBytes > filled.heapUsedBytes + keyBytes)
  await db.indexes.drop({ name: 'name' })
  await db.deleteMany(keys)
  assert.deepEqual((await db.status()).memory, empty)
})

test('at the quota, every write that adds data is refused, and all other calls work', async (t) => {
  const db = await memoryNode(t, QUOTA)
  await db.increment('counter')
  const error = await fill(db)
  assert.match(error.message, /^memory quota exceeded: .* of the 1 MiB that n1 has .*limits\.memoryBytes/)
  assert.deepEqual([error.details!['member'], error.details!['quotaBytes']], ['n1', MiB])
  const { revision, memory, unsafe } = await db.status()
  assert.ok(memory.usedBytes <= MiB && memory.usedBytes > MiB - 200, `${memory.usedBytes} bytes`)
  assert.match(unsafe.at(-1)!, /Writes that add data are refused/)

  const key = 'a new key that is longer than the others'
  const add = { op: 'put', key, value: VALUE } as const
  const free = { op: 'delete', key: 'fill/1000/0' } as const
  const adding = [
    db.put(key, 1),
    db.put('counter', VALUE),
    db.putIf(key, 1, { ifAbsent: true }),
    db.putMany([{ key, value: 1 }]),
    db.increment(key),
    db.txn(async (tx) => tx.put(key, 1)),
    db.txn({ compare: [], success: [], failure: [add] }),
    db.txn({ compare: [], success: [...Array.from({ length: 20 }, () => free), add] }),
  ]
  await Promise.all(adding.map((call) => assert.rejects(call, FULL)))
  assert.equal((await db.status()).revision, revision)

  assert.equal(await db.get('fill/10000/0'), VALUE)
  await db.put('fill/10000/0', 'w'.repeat(VALUE.length))
  await db.increment('counter')
  await db.txn({
    compare: [],
    success: [
      { op: 'delete', key: 'fill/10000/1' },
      { ...add, value: 1 },
    ],
  })
  await db.delete('fill/10000/2')
  await db.put('fits again', VALUE)
  await db.touch('fill/10000/3', 0.001)
  await until('the key has expired', async () => (await db.get('fill/10000/3')) === undefined)
  await db.put('fits after the expiry', VALUE)
})

test('a burst does not overshoot the quota, and releases what it has reserved', async (t) => {
  const db = await memoryNode(t, QUOTA)
  const burst = (): Promise<PromiseSettledResult<unknown>[]> =>
    Promise.allSettled(Array.from({ length: 500 }, (_, n) => db.put(`key/${1000 + n}`, VALUE)))
  const accepted = (await burst()).filter(({ status }) => status === 'fulfilled').length
  const used = await usedBy(db)
  assert.ok(used <= MiB && used > MiB - 2 * VALUE.length, `${used} bytes`)
  await db.deleteMany(Array.from({ length: 500 }, (_, n) => `key/${1000 + n}`))
  assert.equal((await burst()).filter(({ status }) => status === 'fulfilled').length, accepted)
})

test('a node warns once at 80 %, and says when the use has fallen', async (t) => {
  const lines: string[] = []
  const logger = pino(
    { level: 'info' },
    { write: (line) => void (/"memory: /.test(line) && lines.push(line)) },
  )
  const db = await memoryNode(t, { ...QUOTA, log: { logger } })
  await db.put('first', 'v'.repeat(0.7 * MiB))
  assert.ok((await db.status()).unsafe.every((text) => !text.startsWith('memory')))
  await db.put('second', 'v'.repeat(0.15 * MiB))
  await until('the warning', () => lines.length > 0)
  await db.delete('second')
  await until('the second message', () => lines.length > 1)
  assert.match(lines[0]!, /"level":40.*uses 0.9 MiB of the 1 MiB that n1 has for data.* will be refused/)
  assert.match(lines[1]!, /"level":30.*less than 80 %/)
})

test('a node with more data than its quota starts, and revokes tokens, takes backups and deletes', async (t) => {
  const dir = await temporary(t)
  const plugins = { auth: { embedded: 'trusted' }, backup: true, query: true } as const
  const before = await fileNode(t, dir, { plugins })
  await before.putMany(Array.from({ length: 300 }, (_, n) => ({ key: `key/${n}`, value: VALUE })))
  await before.indexes.create({ name: 'name', prefix: 'key/', path: 'name' })
  const grants = [{ prefix: '*', permissions: ['read', 'write', 'delete'] }] as const
  const [kept, revoked] = [
    await before.tokens.create({ name: 'kept', grants }),
    await before.tokens.create({ name: 'revoked', grants }),
  ]
  await before.close()

  const db = await fileNode(t, dir, { ...QUOTA, plugins })
  const client = await connect(join(dir, 'data'), { token: kept.token })
  atEnd(t, () => client.close())
  await assert.rejects(client.put('new', 1), FULL)
  await db.tokens.revoke({ id: revoked.id })
  await db.backup.create()
  await db.indexes.create({ name: 'name', prefix: 'key/', path: 'name' })
  await assert.rejects(db.indexes.create({ name: 'other', prefix: 'key/', path: 'other' }), FULL)
  await db.indexes.drop({ name: 'name' })
  await client.deleteMany(Array.from({ length: 250 }, (_, n) => `key/${n}`))
  await client.put('new', 1)
})

test('a slice that has filled the quota can still delete by commands that say so', async (t) => {
  const queue = definePlugin({
    name: 'queue',
    version: '1.0.0',
    apiVersion: 1,
    slice: {
      version: 1,
      apply(space, { key, value }: { key: string; value?: string; reason?: string }) {
        if (value === undefined) space.delete(key)
        else space.put(key, value)
      },
    },
    setup: (ctx) => ctx.slice,
  })
  const db = await memoryNode(t, { ...QUOTA, use: [queue], plugins: { queue: true } as never })
  const slice = db.plugin(queue)
  await slice.propose({ key: 'first', value: 'v'.repeat(MiB - 1000) })
  await assert.rejects(slice.propose({ key: 'second', value: VALUE }), FULL)
  const key = 'first'
  await assert.rejects(slice.propose({ key, reason: VALUE }), FULL)
  await slice.propose({ key, reason: VALUE }, { freesMemory: true })
  await slice.propose({ key: 'second', value: VALUE })
})

test('a restore over the quota is refused before staging', async (t) => {
  const dir = await temporary(t)
  const plugins = { backup: true }
  const before = await fileNode(t, dir, { plugins })
  // Values that do not compress, so that the staged parts are as large as the data.
  const items = Array.from({ length: 200 }, (_, n) => ({
    key: `${n < 90 ? 'a' : 'b'}/${n}`,
    value: randomBytes(10_000),
  }))
  await before.putMany(items)
  const { name } = await before.backup.create()
  await before.deleteMany(items.slice(90).map(({ key }) => key))
  await before.close()

  const db = await fileNode(t, dir, { ...QUOTA, plugins })
  const { revision } = await db.status()
  await assert.rejects(db.backup.restore({ name, dryRun: true }), FULL)
  await assert.rejects(db.backup.restore({ name }), {
    ...FULL,
    message: /with this restore, the store would use/,
  })
  await assert.rejects(db.backup.restore({ name, prefix: 'b/' }), FULL)
  assert.ok((await db.status()).revision < revision + 10, 'no parts were written')
  await db.backup.restore({ name, prefix: 'a/' })
  assert.equal((await db.status()).keys, 90)
})

test('a restore is refused if the process cannot hold the old and the new data at once', () => {
  const limits = { quotaBytes: 100 * MiB, heapQuotaBytes: 50 * MiB, capacityBytes: 150 * MiB }
  const status = { ...limits, usedBytes: 0, heapUsedBytes: 0, limitedBy: 'n2' }
  const check = (bytes: number, heapBytes: number) => () =>
    checkFits(
      'this restore',
      status,
      { bytes: 1, heapBytes: 1 },
      { bytes: bytes * MiB, heapBytes: heapBytes * MiB },
    )
  check(150, 50)()
  assert.throws(
    check(151, 1),
    /with this restore in progress, the store would use 151 MiB of the 150 MiB that n2/,
  )
  assert.throws(check(60, 51), /51 MiB of the 50 MiB of heap .*--max-old-space-size/)
})

/** Three members, of which n3 has `quota.bytes` when it starts, and the others four times as much. */
async function membersThatDiffer(t: TestContext, quota: { bytes: number }) {
  let memoryBytes = 4 * MiB
  const cluster = await testCluster({
    config: {
      get limits() {
        return { memoryBytes }
      },
    },
  })
  atEnd(t, () => cluster.close())
  const restart = async (): Promise<void> => {
    if (cluster.node('n3').isUp) await cluster.stop('n3')
    memoryBytes = quota.bytes
    await cluster.start('n3')
    await cluster.advance(7000)
  }
  await restart()
  return { cluster, restart }
}

test('every member keeps to the quota of the smallest, also while that is down, until it grows', async (t) => {
  const quota = { bytes: MiB }
  const { cluster, restart } = await membersThatDiffer(t, quota)
  const [first, second] = [cluster.node('n1').db, cluster.node('n2').db]
  assert.equal((await fill(first)).details!['member'], 'n3')
  await cluster.stop('n3')
  await cluster.advance(20_000)
  await assert.rejects(second.put('new', VALUE), FULL)
  const { limitedBy, quotaBytes } = (await second.status()).memory
  assert.deepEqual([limitedBy, quotaBytes], ['n3', MiB])

  quota.bytes = 2 * MiB
  await restart()
  await second.put('new', VALUE)
  const members = await first.cluster.status()
  const quotas = Object.fromEntries(members.map(({ name, state }) => [name, state!.memory!.quotaBytes / MiB]))
  assert.deepEqual(quotas, { n1: 4, n2: 4, n3: 2 })
})

test('the quota of a removed member no longer counts', async (t) => {
  const { cluster } = await membersThatDiffer(t, { bytes: MiB })
  const { db } = cluster.node('n1')
  assert.equal(
    (await rejection(db.putMany([1, 2].map((n) => ({ key: `k${n}`, value: 'v'.repeat(0.6 * MiB) }))))).code,
    'MEMORY_FULL',
  )
  await db.cluster.removeMember('n3')
  await cluster.advance(1000)
  assert.equal((await db.status()).memory.quotaBytes, 4 * MiB)
})

test('the default quotas follow the container and the heap', () => {
  const config = { limits: {}, storage: { dir: 'data' }, ownsProcess: true } as Parameters<
    typeof memoryLimits
  >[0]
  const inMiB = (given: typeof config, available: number, heap: number): number[] =>
    Object.values(memoryLimits(given, { availableBytes: available * MiB, heapBytes: heap * MiB })).map(
      (bytes: number) => Math.round(bytes / MiB),
    )
  assert.deepEqual(inMiB(config, 2200, 1000), [1395, 768, 1600, 1600])
  assert.deepEqual(inMiB(config, 128, 16), [18, 4, 32, 32], 'a tiny process still takes data')
  assert.deepEqual(inMiB({ ...config, storage: 'memory' }, 2450, 1000), [886, 768, 1000, 1000])
  assert.deepEqual(inMiB({ ...config, ownsProcess: false }, 2200, 1000), [720, 768, 1600, 1600])
  const configured = { ...config, limits: { ...config.limits, memoryBytes: 100 * MiB } }
  assert.deepEqual(inMiB(configured, 2200, 1000), [100, 768, 1600])
  assert.equal(oldSpaceMiB('--max-old-space-size=512 --inspect --max_old_space_size=48', MiB), 48)
  assert.equal(oldSpaceMiB('--max-old-space-size-percentage=12.5 --max-old-space-size=48', 800 * MiB), 100)
  assert.equal(oldSpaceMiB('--max_old_space_size_percentage "50"', 800 * MiB), 400)
  assert.equal(oldSpaceMiB('--inspect', MiB), undefined)
})

test('a larger young generation does not raise the heap quota, in a thread either', async () => {
  const entry = new URL('../../../dist/runtime/index.js', import.meta.url).href
  const program = `
    const { open } = await import(${JSON.stringify(entry)})
    for (const thread of [false, true]) {
      await using db = await open({ storage: 'memory', thread, log: { level: 'silent' } })
      console.log((await db.status()).memory.heapQuotaBytes)
    }`
  const quotas = async (NODE_OPTIONS: string, ...flags: string[]): Promise<string> => {
    const args = [...flags, '--input-type=module', '--eval', program]
    const env = { ...process.env, NODE_OPTIONS }
    return (await promisify(execFile)(process.execPath, args, { env })).stdout
  }
  const expected = `${Math.floor((96 * 0.8 - 32) * MiB)}\n`.repeat(2)
  assert.equal(await quotas('', '--max-heap-size=192', '--max-semi-space-size=32'), expected)
  assert.equal(await quotas('--max_semi_space_size=20', '--max-heap-size=192'), expected)
})
