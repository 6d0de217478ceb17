/**
 * Data directories of an earlier version open completely: every key with its value, its revisions and its
 * TTL, tokens, the state of a plugin, request ids. README.md describes how they were made.
 */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { Writer } from '../../core/codec/bytes.ts'
import { writeEntry } from '../../core/codec/entry.ts'
import { slicesOf } from '../../engine/plugin-host/host.ts'
import { snapshotLoader, snapshotSource } from '../../core/machine/index.ts'
import { definePlugin, fromJson, readJson } from '../../engine/plugin.ts'
import { builtins } from '../../plugins/index.ts'
import { examine } from '../../runtime/cli/offline/examine.ts'
import { resolveConfig } from '../../runtime/config/index.ts'
import {
  type Concord,
  type Config,
  type Entry,
  type Store,
  type TxnRequest,
  type Value,
  open,
} from '../../runtime/index.ts'
import { openResolved } from '../../runtime/lifecycle/open.ts'
import { systemPorts } from '../../runtime/system/system-ports.ts'
import { localCluster } from '../support/local-cluster.ts'
import { atEnd, fileNode, temporary } from '../support/node.ts'
import { until } from '../support/until.ts'
import { rejection } from '../support/outcome.ts'
import { ALGORITHMS, COORDINATION, LIMIT } from './coordination-workload.ts'
import { assertSame, textOf, unpack } from './files.ts'
import { LONG_TEXT, PLUGINS } from './plugins-workload.ts'
import { tickets } from './tickets.ts'

const MINUTE_MS = 60_000
const plugin = definePlugin(tickets as never)
const slices = slicesOf([tickets as never])

const linesOf = (file: string): string[] => textOf(file).trimEnd().split('\n')

const entryIn = (line: string): Entry => {
  const entry = readJson(line) as Entry
  return { ...entry, value: fromJson(entry.value) }
}

/** What the earlier version listed, in its order. */
const entriesIn = (directory: string): Entry[] => linesOf(`${directory}/entries.jsonl`).map(entryIn)

async function listOf<T>(items: AsyncIterable<T>): Promise<T[]> {
  const found: T[] = []
  for await (const item of items) found.push(item)
  return found
}

const entriesOf = (store: Store): Promise<Entry[]> => listOf(store.entries({ consistency: 'strong' }))

/** Every key, and no other. Of times to live some time has passed. */
async function assertEntries(store: Store, expected: readonly Entry[], passedS = Infinity): Promise<void> {
  const found = await entriesOf(store)
  const withoutTtl = (entries: readonly Entry[]) => entries.map((entry) => ({ ...entry, ttl: null }))
  assert.deepStrictEqual(withoutTtl(found), withoutTtl(expected))
  for (const [at, { key, ttl }] of expected.entries()) {
    const left = found[at]!.ttl
    if (ttl === null) assert.equal(left, null, key)
    else assert.ok(left !== null && left <= ttl && left > ttl - passedS, `${key}: ${left} of ${ttl} s left`)
  }
}

/** A node alone on a copy of the directory, `laterMs` after its keys were listed. */
async function opened(
  t: TestContext,
  directory: string,
  laterMs: number,
  config: Config = {},
): Promise<Concord> {
  const dir = join(await temporary(t), 'data')
  unpack(`${directory}/data`, dir)
  const offsetMs = Number(textOf(`${directory}/listed-at`)) + laterMs - Date.now()
  const resolved = await resolveConfig(
    { storage: { dir, segmentBytes: 1024 * 1024 }, log: { level: 'silent' }, ...config },
    { builtins },
  )
  const slicesHere = slicesOf([...new Set([plugin, ...Object.values(resolved.definitions)])] as never)
  assertSame(await examine(dir, async () => slicesHere), `${directory}/fsck.json`)
  const clock = { ...systemPorts.clock, wallMs: () => Date.now() + offsetMs }
  const node = await openResolved(resolved, { clock })
  atEnd(t, () => node.close())
  await node.ready()
  return node
}

const lockAndCount: TxnRequest = {
  compare: [{ key: 'lock', revision: 0 }],
  success: [
    { op: 'put', key: 'lock', value: 'me', ttl: 3600 },
    { op: 'increment', key: 'counter', by: 2 },
    { op: 'get', key: 'counter' },
  ],
}

test('the log of a single node that was stopped: all types of values, TTLs, request ids', async (t) => {
  const db = await opened(t, 'alone', MINUTE_MS)
  const expected = entriesIn('alone')
  for (const line of linesOf('values.jsonl')) {
    const { key, value } = entryIn(line)
    assert.deepStrictEqual(expected.find((entry) => entry.key === key)?.value, value, `${key} was listed`)
  }
  await assertEntries(db, expected, 120)
  const { revision } = await db.status()
  assert.deepEqual(await db.put('counter', 5, { requestId: 'golden-put' }), { revision: 2 })
  const again = await rejection(db.put('counter', 6, { requestId: 'golden-put' }))
  assert.equal(again.code, 'REQUEST_ID_REUSED')
  const txn = await db.txn(lockAndCount, { requestId: 'golden-txn' })
  assert.deepEqual([txn.succeeded, txn.revision], [true, 3])
  assert.equal((await db.status()).revision, revision, 'a retry is applied once')
  assert.deepEqual(await db.put('new', 1), { revision: revision + 1 })
})

test('keys that expired while the node was down are gone, and no others', async (t) => {
  const db = await opened(t, 'alone', 30 * MINUTE_MS)
  const [short, ...others] = entriesIn('alone').toSorted((a, b) => (a.ttl ?? Infinity) - (b.ttl ?? Infinity))
  assert.equal(short?.key, 'short session')
  assert.equal(await db.get('short session'), undefined)
  assert.equal(await db.get('session').then((value) => JSON.stringify(value)), '{"user":"ada"}')
  assert.equal((await entriesOf(db)).length, others.length)
})

const withPlugins: Config = { use: [plugin], plugins: { auth: true, tickets: true } as never }

interface ListedToken {
  readonly name: string
  readonly token: string
}

test('the snapshot and the log of a node that was killed: tokens, roles, the state of a plugin', async (t) => {
  const db = await opened(t, 'killed', MINUTE_MS, withPlugins)
  const [operator, short] = linesOf('killed/tokens.jsonl').map((line) => JSON.parse(line) as ListedToken)
  const admin = db.with({ token: 'sk_concord_golden.directories.in.the.tests.of.concord' })
  await assertEntries(admin, entriesIn('killed'), 120)
  const held = db.plugin('tickets' as never) as ReturnType<typeof tickets.setup>
  assert.deepEqual([await held.holder(1), await held.holder(2)], [{ for: 'Ada' }, { for: 'Grace' }])
  assert.deepEqual(await held.issue('Edsger'), { number: 3 })

  const asOperator = db.with({ token: operator!.token })
  assert.equal(await asOperator.get('text'), 'hé')
  await asOperator.put('flags/dark', true)
  assert.equal((await rejection(asOperator.put('text', 1))).code, 'FORBIDDEN')
  const asShort = db.with({ token: short!.token })
  assert.equal(await asShort.get('text'), 'hé')
  assert.equal((await rejection(asShort.get('true'))).code, 'FORBIDDEN')
  assert.equal((await rejection(db.get('text'))).code, 'UNAUTHORIZED')

  const { revision } = await admin.status()
  const before = { requestId: 'golden-before', ttl: 3600 }
  const after = { requestId: 'golden-after', ttl: 3600 }
  const date = new Date('2026-01-31T12:00:00.000Z')
  const listed = new Map(entriesIn('killed').map((entry) => [entry.key, entry.revision]))
  assert.equal((await admin.put('before/snapshot', 1, before)).revision, listed.get('before/snapshot'))
  assert.equal((await admin.put('after/snapshot', date, after)).revision, listed.get('after/snapshot'))
  assert.equal((await admin.status()).revision, revision, 'a retry is applied once')
})

test('a token that expired while the node was down is refused', async (t) => {
  const db = await opened(t, 'killed', 61 * MINUTE_MS, withPlugins)
  const [operator, short] = linesOf('killed/tokens.jsonl').map((line) => JSON.parse(line) as ListedToken)
  assert.equal(await db.with({ token: operator!.token }).get('text'), 'hé')
  assert.equal((await rejection(db.with({ token: short!.token }).get('text'))).code, 'UNAUTHORIZED')
})

test('the directories of three members, of which one was killed and one is behind, form the same cluster again', async (t) => {
  const names = ['n1', 'n2', 'n3']
  const members = await localCluster(t, names, {
    use: [plugin],
    plugins: { tickets: true } as never,
    cluster: { name: 'golden', secret: 'the secret of the golden members' },
  })
  let clusterId = ''
  for (const name of names) {
    const dir = join(members.dir, name)
    unpack(`members/${name}`, dir)
    assertSame(await examine(dir, async () => slices), `members/${name}.fsck.json`)
    clusterId = (JSON.parse(textOf(`members/${name}.fsck.json`)) as { readonly clusterId: string }).clusterId
  }
  const nodes = await members.startAll()
  for (const node of nodes) {
    await assertEntries(node, entriesIn('members'))
    assert.equal((await node.status()).clusterId, clusterId)
    const held = node.plugin('tickets' as never) as ReturnType<typeof tickets.setup>
    assert.deepEqual(await held.holder(2), { for: 'Grace' })
  }
  const roles = (await nodes[0]!.cluster.members()).map(({ name, role }) => `${name} ${role}`)
  assert.deepEqual(roles.sort(), ['n1 voter', 'n2 voter', 'n3 voter'])
  await nodes[2]!.put('new', 1)
  assert.equal(await nodes[0]!.get('new', { consistency: 'strong' }), 1)
})

test('the files of plugins: indexes, Buffers, compressed values, the change log, the audit log, an encrypted backup', async (t) => {
  const db = await opened(t, 'plugins', MINUTE_MS, { plugins: PLUGINS })
  assert.deepStrictEqual(await db.get('buffer'), Buffer.from('in the log'))
  assert.equal(await db.get('compressed/snapshot'), LONG_TEXT)
  assert.deepEqual(await db.get('compressed/log'), { text: LONG_TEXT })

  const onCall = { prefix: 'user/', where: { path: 'roles', has: 'oncall' } }
  await until('the index of roles', async () => (await db.explain(onCall)).index === 'roles')
  assert.deepEqual(
    (await listOf(db.query(onCall))).map(({ key }) => key),
    ['user/3'],
  )
  assert.equal((await rejection(db.put('user/4', { email: 'ada@example.com' }))).code, 'NOT_UNIQUE')

  const written = [
    'user/1',
    'user/2',
    'buffer',
    'compressed/snapshot',
    'user/3',
    'buffer',
    'compressed/log',
    'user/2',
  ]
  const changes = []
  for await (const batch of db.watch({ after: 0, previous: true })) {
    changes.push(...batch.changes)
    if (changes.length >= written.length) break
  }
  assert.deepEqual(
    changes.map(({ key }) => key),
    written,
  )
  const firstBuffer = { file: Buffer.from('in the snapshot'), bytes: new Uint8Array([1, 2]) }
  assert.deepStrictEqual(changes[5]!.previous, firstBuffer)
  assert.equal(changes[3]!.value, LONG_TEXT)

  assert.equal((await db.audit.verify()).result, 'intact')
  const audited = await listOf(db.audit.query({ key: 'user/2' }))
  assert.deepEqual(
    audited.map(({ operation }) => operation),
    ['delete', 'put'],
  )

  const [backup] = await db.backup.list()
  assert.deepEqual([backup!.isEncrypted, backup!.problem], [true, null])
  await db.backup.restore({ name: backup!.name })
  assert.deepEqual(
    (await entriesOf(db)).map(({ key }) => key),
    ['buffer', 'compressed/snapshot', 'user/1', 'user/2'],
  )
  assert.deepStrictEqual(await db.get('buffer'), firstBuffer)
  assert.equal(await db.get('compressed/snapshot'), LONG_TEXT)
})

test('locks keep their holders, their waiters and their fencing tokens', async (t) => {
  const db = await opened(t, 'coordination', MINUTE_MS, { plugins: COORDINATION })
  const queues = async () =>
    (await db.locks.list()).map(({ name, permits, holders, waiters }) => [
      `${name} ${permits}`,
      ...[holders, waiters].map((callers) => callers.map(({ value, token }) => `${String(value)} ${token}`)),
    ])
  assert.deepEqual(await queues(), [
    ['exports 2', ['first holder 6', 'second holder 21'], ['waiter 22']],
    ['report 1', ['holder 4'], ['first waiter 5', 'second waiter 20']],
  ])
  assert.equal((await rejection(db.lock('report', { waitMs: 0 }))).code, 'LOCK_HELD')
  const { id, ttl } = (await db.locks.list({ name: 'report' }))[0]!.holders[0]!
  assert.ok(ttl! > 86_400 - 180 && ttl! < 86_400 - 50, `${ttl} s left`)
  await db.locks.release({ name: 'report', id })
  assert.deepEqual((await queues())[1], ['report 1', ['first waiter 5'], ['second waiter 20']])
})

test('rate limits keep their counts', async (t) => {
  const db = await opened(t, 'coordination', MINUTE_MS, { plugins: COORDINATION })
  for (const algorithm of ALGORITHMS) {
    assert.equal((await db.limit('both', { ...LIMIT, algorithm })).remaining, 2, algorithm)
    assert.equal((await db.limit('reset', { ...LIMIT, algorithm })).remaining, 9, algorithm)
  }
  assert.equal((await db.limit('log', LIMIT)).remaining, 8)
  assert.equal((await db.limit('snapshot', LIMIT)).ok, false)
  const retry = await db.limit('snapshot', { ...LIMIT, cost: 10, requestId: 'golden-limit' })
  assert.equal(retry.ok, true)
})

test('coordination can be turned off, unless it has counted a limit', async (t) => {
  const openWithout = async (directory: string): Promise<Concord> => {
    const dir = await temporary(t)
    unpack(`${directory}/data`, dir)
    const db = await open({ storage: { dir, segmentBytes: 1024 * 1024 }, log: { level: 'silent' } })
    atEnd(t, () => db.close())
    return db
  }
  assert.equal(await (await openWithout('coordination-unused')).get('greeting'), 'hello')
  await assert.rejects(openWithout('coordination'), { code: 'SLICE_MISSING' })
})

test('keys keep their history from before and after the snapshot', async (t) => {
  const db = await opened(t, 'coordination', MINUTE_MS, { plugins: COORDINATION })
  const { changes, oldest } = await db.history({ key: 'pool-size' })
  assert.deepEqual([changes.map(({ value }) => value), oldest], [[50, 2000, 20], 0])
  assert.equal(changes[1]!.requestId, 'golden-pool')
  const [deletion, put] = (await db.history({ key: 'gone' })).changes
  assert.equal(deletion!.type, 'delete')
  await db.revert({ key: 'gone', revision: put!.revision })
  assert.equal(await db.get('gone'), 'soon')
})

/** The state in a snapshot's file of one block: behind the header, before the checksum of the block and the footer. */
function stateIn(file: Buffer): Buffer {
  const headerBytes = 20 + file.readUInt32LE(12)
  return file.subarray(headerBytes, file.length - 36)
}

function writtenAgain(state: Buffer): Buffer {
  const loader = snapshotLoader(slices)
  loader.push(state)
  const source = snapshotSource(loader.finish())
  const pieces: Buffer[] = []
  for (let piece = source.next(65_536); piece !== undefined; piece = source.next(65_536)) {
    pieces.push(Buffer.from(piece))
  }
  return Buffer.concat(pieces)
}

test('entries and snapshots are written in the format of the earlier version, so that it can read them', async (t) => {
  const dir = await temporary(t)
  for (const from of ['alone/data', 'killed/data', 'members/n1']) {
    const copy = join(dir, from)
    unpack(from, copy)
    const { log, snapshots } = await examine(copy, undefined)
    const raw = readFileSync(log!.segments[0]!.file.path)
    for (const entry of log!.image.entries) {
      const writer = new Writer()
      writeEntry(writer, entry)
      assert.ok(raw.includes(Buffer.from(writer.take())), `${from}: entry ${entry.index} is other bytes now`)
    }
    for (const { path } of snapshots) {
      const state = stateIn(readFileSync(path))
      assert.deepEqual(writtenAgain(state), state, `${from}: the snapshot is other bytes now`)
    }
  }
})

test('calls write the same commands to the log as in the earlier version, so that its members can apply them', async (t) => {
  const dir = await temporary(t)
  const db = await fileNode(t, dir, { storage: { dir: join(dir, 'data'), segmentBytes: 1024 * 1024 } })
  await db.ready()
  const values = linesOf('values.jsonl').map(entryIn) as (Entry & { readonly value: Value })[]
  await db.txn({
    compare: values.map(({ key }) => ({ key, revision: 0 })),
    success: values.map(({ key, value }) => ({ op: 'put', key, value }) as const),
    failure: values.map(({ key }) => ({ op: 'get', key }) as const),
  })
  await db.put('counter', 5, { requestId: 'golden-put' })
  await db.txn(lockAndCount, { requestId: 'golden-txn' })
  await db.put('session', { user: 'ada' }, { ttl: 3600 })
  await db.put('short session', 1, { ttl: 600 })
  await db.touchMany([{ key: 'date', ttl: 7200 }])
  await db.put('gone', 1)
  await db.deleteMany(['gone'])
  await db.close()
  unpack('alone/data', join(dir, 'alone'))
  const [found, expected] = [await commandsIn(join(dir, 'data')), await commandsIn(join(dir, 'alone'))]
  assert.equal(expected.length, 8)
  assert.deepEqual(found, expected)
})

async function commandsIn(dir: string): Promise<string[]> {
  const { log } = await examine(dir, undefined)
  const commands = log!.image.entries.filter(({ kind }) => kind === 'commands')
  return commands.map(({ data }) => Buffer.from(data).toString('hex'))
}
