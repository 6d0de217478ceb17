// `open({ shared: true })` within one process. processes.slow.test.ts has real processes, kills and clusters.

import assert from 'node:assert/strict'
import { rm, writeFile } from 'node:fs/promises'
import { createServer } from 'node:net'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { pino } from 'pino'
import { definePlugin } from '../../../engine/plugin.ts'
import {
  type Concord,
  type Config,
  type ConcordError,
  type OwnedNode,
  type Shared,
  defineConfig,
  open,
} from '../../../runtime/index.ts'
import { builtins } from '../../../plugins/index.ts'
import { resolveConfig } from '../../../runtime/config/index.ts'
import { ClientParticipant } from '../../../runtime/shared-node/client-participant.ts'
import { systemPorts } from '../../../runtime/system/system-ports.ts'
import { listenAsNode } from '../../support/endpoint.ts'
import { atEnd, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { rejection } from '../../support/outcome.ts'
import { withWrapping, wraps } from '../../support/wrapping-plugin.ts'
import { openParty } from './parties.ts'
import { needs } from '../../support/features.ts'

async function setUp(t: TestContext, base: Config = {}) {
  const dir = join(await temporary(t), 'data')
  const config: Config = {
    storage: { dir, fsync: 'never' },
    log: { level: 'silent' },
    timeoutMs: 60_000,
    ...base,
  }
  const closedAtEnd = <Db extends Shared | Concord>(db: Db): Db => (atEnd(t, () => db.close()), db)
  return {
    dir,
    config,
    closedAtEnd,
    party: async (own: Config = {}, successorMs?: number) =>
      closedAtEnd(await openParty({ ...config, ...own }, successorMs)),
    handle: async () => closedAtEnd(await open({ ...config, shared: true })),
  }
}

const WATCHING: Config = { plugins: { 'event-stream': true } }

/** A logger, and the messages that it has written. */
function recordedLog(): { readonly log: Config['log']; readonly lines: string[] } {
  const lines: string[] = []
  const write = (line: string): void => void lines.push((JSON.parse(line) as { msg: string }).msg)
  return { log: { logger: pino({ level: 'warn' }, { write }) }, lines }
}

test('H91: parties that start together get one owner, and only that one sets up plugins', async (t) => {
  let setups = 0
  const counted = definePlugin({
    name: 'counted',
    version: '1.0.0',
    apiVersion: 1,
    setup: () => void setups++,
  })
  const { party } = await setUp(t, { use: [counted], plugins: { counted: true } } as Config)
  const all = await Promise.all([party(), party(), party()])
  assert.equal(all.filter(({ isOwner }) => isOwner).length, 1)
  assert.equal(setups, 1)
  await Promise.all(all.map((db) => db.ready().then(() => db.increment('n'))))
  assert.deepEqual(await Promise.all(all.map((db) => db.get('n'))), [3, 3, 3])
})

test('H91: across orderly closes every write applies once and in order, and a watch has no gap', async (t) => {
  const { party } = await setUp(t, WATCHING)
  let owner = await party()
  const writer = await party()
  const seen: unknown[] = []
  void (async () => {
    for await (const { changes } of writer.watch({ key: 'n' }))
      seen.push(...changes.map((change) => change.type === 'put' && change.value))
  })().catch((error: ConcordError) => assert.equal(error.code, 'STOPPED'))
  const results: Promise<unknown>[] = []
  const write = (): void =>
    void results.push(writer.increment('n').then((result) => result.ok && result.value))
  // In the last round the writer itself takes over.
  for (const hasSuccessor of [true, true, false]) {
    const successor = hasSuccessor ? await party() : writer
    for (let i = 0; i < 50; i++) write()
    await results.at(-40)
    for (let i = 0; i < 300; i++) write()
    const closed = owner.close()
    for (let i = 0; i < 20; i++) await new Promise(setImmediate).then(write)
    await closed
    // This write could go directly to the node, while those above are still on their way through the socket.
    if (!hasSuccessor) writer.on('owner', write)
    await Promise.all(results)
    await until('the youngest party has taken over', () => successor.isOwner)
    owner = successor
  }
  const expected = results.map((_, at) => at + 1)
  assert.deepEqual(await Promise.all(results), expected)
  await until('the watch has all changes', () => seen.length >= expected.length)
  assert.deepEqual(seen, expected)
})

test('an idle party takes over and gets the owner event; a closing one does not', async (t) => {
  const { party } = await setUp(t)
  const [owner, idle, closing] = [await party(), await party({}, 10), await party()]
  const nodes: OwnedNode[] = []
  for (const db of [owner, idle, closing]) db.on('owner', (node) => nodes.push(node))
  await owner.put('key', 1)
  assert.equal(nodes.length, 1)
  const resume = Promise.withResolvers<void>()
  const inProgress = closing.txn(async (tx) => resume.promise.then(() => tx.get('key')))
  const closed = closing.close()
  await owner.close()
  await until('the idle party has taken over', () => nodes.length === 2)
  assert.equal(idle.isOwner, true)
  assert.equal(nodes[1]!.local.get('key'), 1)
  resume.resolve()
  assert.equal(await inProgress, 1)
  await closed
  assert.deepEqual(await closing.closed, { reason: 'closed' })
})

test('a lock and its waiter outlast a takeover, and closing a handle releases its lock', async (t) => {
  const { party } = await setUp(t, { plugins: { coordination: true } })
  const [owner, waiter, holder] = [await party(), await party(), await party()]
  const held = await holder.lock('job', { ttl: 600 })
  const waiting = waiter.lock('job', { ttl: 600 })
  await until(
    'the waiter is in the queue',
    async () => (await owner.entries({ prefix: 'locks/' }).toArray()).length === 2,
  )
  await owner.close()
  await holder.put('key', 1, { guard: held.guard })
  assert.deepEqual([holder.isOwner, held.signal.aborted], [true, false])
  await waiter.ready()
  await holder.close()
  assert.ok((await waiting).token > held.token)
})

test('an iteration across a takeover fails with its cursor', async (t) => {
  const { party } = await setUp(t)
  const [owner, reader] = [await party(), await party()]
  await owner.putMany(
    Array.from({ length: 40 }, (_, at) => ({ key: `k${at + 10}`, value: 'x'.repeat(100_000) })),
  )
  const entries = reader.entries()[Symbol.asyncIterator]()
  let last = (await entries.next()).value!.key
  await owner.close()
  await reader.put('later', 1)
  const readOn = async (): Promise<void> => {
    for (;;) last = (await entries.next()).value!.key
  }
  const error = (await rejection(readOn())) as ConcordError
  assert.deepEqual([error.code, error.details?.['cursor']], ['CONNECTION_LOST', last])
})

test('handles of one process share a connection, and each closes alone', async (t) => {
  const { handle, config, closedAtEnd } = await setUp(t, { ...WATCHING, limits: { connections: 2 } })
  const [old, ...others] = await Promise.all([handle(), handle(), handle(), handle()])
  const [ofOld, ofNew] = [old.watch({}), others[0].watch({})]
  // The owner's direct write must not overtake the watch that it has called before.
  const { revision } = await others[0].put('key', 1)
  const view = old.with({ timeoutMs: 30_000 })
  await old.close()
  await old.close()
  for (const call of [old.get('key'), view.put('key', 2), old.entries().toArray(), old.ready()])
    assert.equal((await rejection(call)).code, 'STOPPED')
  assert.equal((await ofOld.next()).done, true)
  for await (const batch of ofNew) {
    if (batch.changes.length === 0) continue
    assert.equal(batch.revision, revision)
    break
  }
  const locked = await rejection(open(config))
  assert.equal(locked.code, 'DIRECTORY_LOCKED')
  assert.match(locked.message, /open\(\{ shared: true \}\)/)
  await Promise.all(others.map((db) => db.close()))
  assert.equal(await closedAtEnd(await open(config)).get('key'), 1)
})

test('with auth on, calls need a token in every party, also after a takeover', async (t) => {
  const { party } = await setUp(t, { plugins: { auth: true } })
  const [owner, other] = [await party(), await party()]
  const node = await new Promise<OwnedNode>((resolve) => owner.on('owner', resolve))
  const { token } = await node.plugin('auth').bootstrap()
  const admin = other.with({ token })
  await other.ready()
  await admin.put('key', 1)
  for (const db of [owner, other]) assert.equal((await rejection(db.get('key'))).code, 'UNAUTHORIZED')
  await owner.close()
  assert.equal(await admin.get('key'), 1)
  assert.deepEqual([other.isOwner, await admin.get('key')], [true, 1])
  assert.equal((await rejection(other.get('key'))).code, 'UNAUTHORIZED')
})

test("differing configs are logged, and a new owner's plugins reach every party", async (t) => {
  const { party } = await setUp(t)
  const { log, lines } = recordedLog()
  await party()
  const other = await party({ log })
  assert.deepEqual(lines, [])
  const upgraded = await party({ plugins: { query: true }, limits: { connections: 9 } })
  await other.put('key', 1)
  assert.match(lines.join('\n'), /differs from this one in limits, plugins\.query\./)
  assert.deepEqual([await other.count({}), await upgraded.count({})], [1, 1])
  // A function would work in the owner alone.
  for (const db of [other, upgraded])
    assert.match(
      (await rejection(db.count({ filter: () => true } as never))).message,
      /cannot leave this process/,
    )
})

test('a takeover that fails is logged and repeated, while calls wait', async (t) => {
  let failures = 0
  const setup = (): void => {
    if (failures-- > 0) throw new Error('the port is in use')
  }
  const { log, lines } = recordedLog()
  const flaky = definePlugin({ name: 'flaky', version: '1.0.0', apiVersion: 1, setup })
  const { party } = await setUp(t, { use: [flaky], plugins: { flaky: true } } as Config)
  failures = 1
  assert.equal((await rejection(party())).code, 'PLUGIN_FAILED')
  const [owner, other] = [await party(), await party({ log })]
  failures = 1
  await owner.close()
  await other.put('key', 1)
  assert.match(lines.join('\n'), /cannot take over the shared node/)
})

test('a party without a plugin that every member needs is refused while the owner runs', async (t) => {
  const { party } = await setUp(t)
  const owner = await party(withWrapping)
  assert.equal(await wraps(owner), true)
  const error = await rejection(party())
  assert.equal(error.code, 'SLICE_MISSING')
  assert.match(error.message, /could never take over.*Turn it on.*plugin retire/)
  assert.deepEqual([owner.isOwner, await wraps(owner)], [true, true])
})

test(
  'a takeover does not replace deleted data by an empty store',
  needs('deletion and renaming of open directories'),
  async (t) => {
    const { party, dir } = await setUp(t)
    const { log, lines } = recordedLog()
    const [owner, other] = [await party(), await party({ log })]
    await rm(dir, { recursive: true, maxRetries: 10 })
    await owner.close()
    await until('the takeover has failed', () => lines.length > 0)
    const error = (await rejection(other.put('key', 1, { timeoutMs: 20 }))) as ConcordError
    assert.deepEqual([error.code, error.outcome], ['CANNOT_CONNECT', 'not-applied'])
    assert.match(error.message, /was deleted or moved/)
  },
)

test('a call that reaches its deadline in a takeover says so, and not that a handshake failed', async (t) => {
  let handshakes = 0
  const ending = createServer((socket) => (handshakes++, socket.destroy()))
  const dir = await listenAsNode(t, ending)
  const config = await resolveConfig(
    { storage: { dir }, shared: true, log: { level: 'silent' } },
    { builtins },
  )
  const { link } = new ClientParticipant(config, { ...systemPorts, act: {} })
  atEnd(t, () => link.close())
  link.client.hello(60_000).catch(() => undefined)
  await until('two handshakes have failed', () => handshakes >= 2)
  await assert.rejects(link.client.hello(20), {
    code: 'CANNOT_CONNECT',
    outcome: 'not-applied',
    message: /a takeover is in progress/,
  })
})

test('open() follows shared in a config file, and refuses what only an owner has', async (t) => {
  const { dir, closedAtEnd } = await setUp(t)
  await writeFile(join(dir, '../concord.config.json'), '{ "shared": true, "storage": { "fsync": "never" } }')
  t.mock.method(process, 'cwd', () => join(dir, '..'))
  const [typed, untyped] = [closedAtEnd(await open<true>()), closedAtEnd(await open())]
  assert.equal(typed.isOwner, true)
  assert.throws(() => untyped.local.get('key'), { code: 'UNSUPPORTED', message: /db\.mirror/ })
  assert.throws(() => untyped.plugin('auth'), { code: 'UNSUPPORTED', message: /db\.on\('owner'/ })
  assert.throws(() => untyped.on('leader', () => undefined), { code: 'INVALID_ARGUMENT' })
  const defined = closedAtEnd(await open(defineConfig({ shared: true, storage: { dir, fsync: 'never' } })))
  // @ts-expect-error only an owner has it
  void defined.local
})

test('shared refuses a node in memory, and ports that would change', async () => {
  await assert.rejects(open({ shared: true, storage: 'memory' }), {
    code: 'CONFIG_INVALID',
    message: /shared: expected false with storage: 'memory'/,
  })
  await assert.rejects(open({ shared: true, plugins: { prometheus: { port: 0 } } }), {
    code: 'CONFIG_INVALID',
    message: /plugins\.prometheus\.port: expected a fixed port/,
  })
})
