// `publish` and `subscribe` through failures, with real processes and sockets.

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { cpSync, readFileSync, readdirSync, renameSync, writeFileSync } from 'node:fs'
import { type AddressInfo, type Socket, connect as connectSocket, createServer } from 'node:net'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { type CheckResult, type Write, definePlugin } from '../../../engine/plugin.ts'
import { type Concord, type Config, type Store, connect, open } from '../../../runtime/index.ts'
import { cleanEnvironment, commands, launch } from '../../support/cli/command.ts'
import { localCluster } from '../../support/local-cluster.ts'
import { atEnd, fileNode, memoryNode, temporary } from '../../support/node.ts'
import { rounds } from '../../support/repeats.ts'
import { until } from '../../support/until.ts'
import { count, listen, publishThrough } from './message-traffic.ts'

const ON = { 'event-stream': true } as const
const QUIET = { log: { level: 'silent' }, plugins: ON } as const

function closedAtEnd<T extends { close(): Promise<unknown> }>(t: TestContext, db: T): T {
  atEnd(t, () => db.close())
  return db
}

/** A node that can be stopped and started again, and a client. */
async function restartable(t: TestContext, config: Config = {}) {
  const root = await temporary(t)
  const start = (): Promise<Concord> => fileNode(t, root, { plugins: ON, shutdownMs: 100, ...config })
  const dir = join(root, 'data')
  const it = {
    root,
    dir,
    node: await start(),
    client: closedAtEnd(t, await connect(dir)),
    async restart(meanwhile?: () => unknown): Promise<void> {
      await it.node.close()
      await meanwhile?.()
      it.node = await start()
    },
  }
  return it
}

/** Publishes 2 MB, and then more until the change log has dropped old changes. Resolves with the last result. */
async function displace(db: Store): Promise<{ readonly revision: number }> {
  for (const _ of count(19)) await db.publish('busy', randomBytes(100_000))
  for (;;) {
    const result = await db.publish('busy', randomBytes(100_000))
    if ((await db.history({ key: 'absent' })).oldest > 0) return result
  }
}

/** A proxy in front of a node's HTTP port, which can drop the answers. */
async function proxyOf(t: TestContext, node: Concord) {
  const sockets = new Set<Socket>()
  const it = {
    url: '',
    isMuted: false,
    cut(): void {
      for (const socket of sockets) socket.destroy()
      it.isMuted = false
    },
  }
  const server = createServer((client) => {
    const upstream = connectSocket(Number(new URL(node.plugin('http').url!).port), '127.0.0.1')
    for (const socket of [client, upstream]) sockets.add(socket.on('error', () => undefined))
    client.pipe(upstream)
    upstream.on('data', (bytes) => it.isMuted || client.write(bytes))
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  atEnd(t, async () => (it.cut(), server.close()))
  it.url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
  return it
}

test('messages arrive once and in order when the owner of a shared store is killed', async (t) => {
  const config = { ...QUIET, shared: true, storage: { dir: join(await temporary(t), 'data') } } as const
  const program = `import { open } from 'concord-kv'
    await open(${JSON.stringify(config)})
    console.log('open')
    setInterval(() => {}, 1000)`
  const owner = spawn(process.execPath, ['--input-type=module', '--eval', program], {
    cwd: import.meta.dirname,
    env: cleanEnvironment(),
    stdio: ['ignore', 'pipe', 'inherit'],
  })
  const ended = once(owner, 'exit')
  const kill = (): Promise<unknown> => (owner.kill('SIGKILL'), ended)
  atEnd(t, kill)
  await once(owner.stdout, 'data')
  await publishThrough(
    [closedAtEnd(t, await open(config)), closedAtEnd(t, await connect(config.storage.dir))],
    kill,
  )
})

test('messages arrive once and in order when the node of a plain client restarts', async (t) => {
  const at = await restartable(t)
  await publishThrough([at.client], () => at.restart())
})

test('messages arrive once and in order on a thread', async (t) => {
  const root = await temporary(t)
  const db = await fileNode(t, root, { plugins: ON, thread: true })
  await publishThrough([db, closedAtEnd(t, await connect(join(root, 'data')))], () => db.cluster.snapshot())
})

test('messages arrive once and in order when a client fails over from the leader', async (t) => {
  const names = ['n1', 'n2', 'n3']
  const cluster = await localCluster(t, names, { plugins: ON })
  const nodes = await cluster.startAll()
  const roles = await Promise.all(nodes.map(async (node) => (await node.status()).role))
  const at = Math.max(0, roles.indexOf('leader'))
  const other = (at + 1) % 3
  const client = closedAtEnd(t, await connect([at, other].map((one) => join(cluster.dir, names[one]!))))
  await publishThrough([client, nodes[other]!], () => nodes[at]!.close())
})

test('a message whose answer is lost is committed once, and resolves with its first revision', async (t) => {
  const node = await memoryNode(t, { plugins: { ...ON, http: { port: 0 } } })
  const proxy = await proxyOf(t, node)
  const client = closedAtEnd(t, await connect(proxy.url))
  await client.publish('other', 0)
  const early = await listen(node, 'a')
  proxy.isMuted = true
  const results = Promise.all(count(3).map((at) => client.publish('a', at)))
  await until('the messages are committed', () => early.seen.length === 3)
  const revisions = [...early.revisions]
  const late = await listen(node, 'a', { after: revisions[2] })
  // The node must search further back than it does at first.
  await Promise.all(count(600).map((at) => node.put('k', at)))
  proxy.cut()
  assert.deepEqual(
    (await results).map(({ revision }) => revision),
    revisions,
  )
  await client.publish('a', 'last')
  await until('the last message has arrived', () => [early, late].every(({ seen }) => seen.includes('last')))
  assert.deepEqual([early.seen, late.seen], [[0, 1, 2, 'last'], ['last']])
})

test('a full restore is reported as missed messages, and that of a prefix is not', async (t) => {
  const at = await restartable(t, { plugins: { ...ON, backup: true } })
  const all = [await listen(at.node, 'a'), await listen(at.client, 'a')]
  const send = async (message: number): Promise<void> => {
    await at.client.publish('a', message)
    await until('the message has arrived', () => all.every(({ seen }) => seen.includes(message)))
  }
  const beforeAny = await at.node.backup.create()
  await send(1)
  const { name } = await at.node.backup.create()
  await send(2)
  await at.node.backup.restore({ name, prefix: 'a' })
  await send(3)
  await at.node.backup.restore({ name })
  await send(4)
  await at.node.backup.restore({ name: beforeAny.name })
  await send(5)
  for (const { seen } of all) assert.deepEqual(seen, [1, 2, 3, 'missed', 4, 'missed', 5])
})

for (const writes of [0, 20]) {
  test(`a node on an older copy, with ${writes} new writes, is reported as missed messages`, async (t) => {
    const at = await restartable(t)
    const copy = join(at.root, 'copy')
    await at.node.publish('a', 0)
    await at.restart(() => cpSync(at.dir, copy, { recursive: true }))
    const busy = await listen(at.client, 'a')
    await at.client.publish('a', 1)
    await until('the message has arrived', () => busy.seen.length === 1)
    // This one has never got a message.
    const other = closedAtEnd(t, await connect(at.dir))
    const quiet = await listen(other, 'a')
    await until('both streams are open', () => at.node.plugin('event-stream').stats().watches === 2)
    await other.get('k')
    await at.restart(async () => {
      const older = await open({ ...QUIET, storage: { dir: copy } })
      for (const n of count(writes)) await older.put('k', n)
      await older.close()
      renameSync(at.dir, join(at.root, 'lost'))
      renameSync(copy, at.dir)
    })
    // A further channel replaces the stream, usually before that has been resumed.
    await listen(other, 'b')
    await until('both are told', () => [busy, quiet].every(({ seen }) => seen.includes('missed')))
    await at.client.publish('a', 2)
    await until('the next message has arrived', () => [busy, quiet].every(({ seen }) => seen.includes(2)))
    assert.deepEqual(busy.seen, [1, 'missed', 2])
    assert.deepEqual(quiet.seen, ['missed', 2])
  })
}

test('messages pass at the memory quota, also the first one', async (t) => {
  const db = await memoryNode(t, { plugins: ON, limits: { memoryBytes: 2 ** 20 } })
  for (const length of [50_000, 1000, 0]) {
    await assert.rejects(async () => {
      for (const at of count(1000)) await db.put(`fill/${length}/${at}`, 'v'.repeat(length))
    }, /memory quota/)
  }
  const { seen } = await listen(db, 'a')
  const messages = ['m'.repeat(100_000), 'short']
  for (const message of messages) await db.publish('a', message)
  await until('both messages have arrived', () => seen.length === 2)
  assert.deepEqual(seen, messages)
})

test('messages pass through compression and an encrypting plugin, and are in no backup', async (t) => {
  const scramble = (bytes: Uint8Array): Buffer => Buffer.from(bytes.map((byte) => byte ^ 0x55))
  const seal = (write: Write): Write =>
    write.op === 'put' ? { ...write, value: scramble(Buffer.from(JSON.stringify(write.value))) } : write
  const cipher = definePlugin({
    name: 'cipher',
    version: '1.0.0',
    apiVersion: 1,
    setup(ctx) {
      ctx.hooks.write.tap(({ writes }) => ({ writes: writes.map(seal) }))
      ctx.hooks.read.tap((value) => JSON.parse(scramble(value as Uint8Array).toString()))
    },
  })
  const plugins = { ...ON, backup: true, compression: { threshold: 64 }, cipher: true } as never
  const at = await restartable(t, { use: [cipher], plugins })
  const all = [await listen(at.node, 'a'), await listen(at.client, 'a')]
  const messages = ['a secret', 'long '.repeat(20_000), null]
  await Promise.all(messages.map((message) => at.client.publish('a', message)))
  await until('all messages have arrived', () => all.every(({ seen }) => seen.length === 3))
  for (const { seen } of all) assert.deepEqual(seen, messages)
  assert.equal((await at.node.backup.create()).keys, 0)
  await at.node.close()
  for (const file of readdirSync(at.dir, { recursive: true, withFileTypes: true }))
    if (file.isFile()) assert.ok(!readFileSync(join(file.parentPath, file.name)).includes('a secret'))
})

test('close() ends a retry, and tells that the message may have been published', async (t) => {
  const node = await memoryNode(t, { plugins: { ...ON, http: { port: 0 } } })
  const proxy = await proxyOf(t, node)
  const client = closedAtEnd(t, await connect(proxy.url, { shutdownMs: 100 }))
  await client.publish('other', 0)
  const { seen } = await listen(node, 'a')
  proxy.isMuted = true
  const refused = assert.rejects(client.publish('a', 1, { timeoutMs: 200_000 }), { outcome: 'unknown' })
  await until('the message is committed', () => seen.length === 1)
  await node.close()
  proxy.cut()
  await assert.rejects(client.get('k', { timeoutMs: 100 }))
  await client.close()
  await refused
})

for (const kind of ['node', 'client'] as const) {
  test(`close() of a ${kind} waits for the messages that were published before it`, async (t) => {
    const at = await restartable(t, { shutdownMs: 30_000 })
    const db: Store & Pick<Concord, 'close'> = at[kind]
    const results = Promise.all(count(3000).map((n) => db.publish('a', `${n}`.padEnd(1000))))
    await Promise.all([db.close(), results])
    assert.equal(new Set((await results).map(({ revision }) => revision)).size, 3000)
  })
}

test('the signal of one subscription ends no other that shares its stream', async (t) => {
  const at = await restartable(t)
  for (const db of [at.node, at.client]) {
    const first = new AbortController()
    const ended = await listen(db, 'a', { signal: first.signal })
    const kept = await listen(db, 'a')
    first.abort()
    const later = await listen(db, 'b')
    await Promise.all([db.publish('a', 1), db.publish('b', 2)])
    await until('both messages have arrived', () => kept.seen.length + later.seen.length === 2)
    assert.deepEqual([ended.seen, kept.seen, later.seen], [[], [1], [2]])
  }
})

test('a quiet subscription misses nothing while other channels displace the history', async (t) => {
  const at = await restartable(t, { plugins: { 'event-stream': { retainBytes: 512 * 1024, retainMs: 0 } } })
  const all = [await listen(at.node, 'quiet'), await listen(at.client, 'quiet')]
  const { revision } = await displace(at.node)
  await until('the positions have moved on', () =>
    all.every(({ subscription }) => subscription.revision >= revision),
  )
  // Opens the streams again, at their positions.
  for (const db of [at.node, at.client]) await listen(db, 'further')
  await at.node.publish('quiet', 1)
  await until('the message has arrived', () => all.every(({ seen }) => seen.includes(1)))
  for (const { seen } of all) assert.deepEqual(seen, [1])
})

test('a burst of messages arrives in order', async (t) => {
  // The window of a publisher and the queue of a subscriber each hold about 8,000.
  const messages = count(rounds(20_000, 100_000))
  const { client } = await restartable(t)
  const { seen } = await listen(client, 'a')
  const db = client.with({ timeoutMs: 120_000 })
  await Promise.all(messages.map((at) => db.publish('a', at)))
  await until('all messages have arrived', () => seen.length >= messages.length)
  assert.deepEqual(seen, messages)
})

test('messages go on after their slice was retired, and repetitions are dropped again', async (t) => {
  const node = await memoryNode(t, { plugins: { ...ON, http: { port: 0 } } })
  const proxy = await proxyOf(t, node)
  const client = closedAtEnd(t, await connect(proxy.url))
  const { seen } = await listen(node, 'a')
  await client.publish('a', 0)
  assert.equal((await node.cluster.retire('event-stream')).retired, true)
  proxy.isMuted = true
  const repeated = client.publish('a', 1)
  await until('the message is committed', () => seen.length === 2)
  proxy.cut()
  await repeated
  await client.publish('a', 2)
  await until('the last message has arrived', () => seen.includes(2))
  assert.deepEqual(seen, count(3))
})

test('`concord subscribe` prints what `concord publish` sends', async (t) => {
  const { root, dir, node } = await restartable(t)
  const { child } = launch(t, ['subscribe', 'orders', '--data', dir], { cwd: root })
  let printed = ''
  child.stdout!.on('data', (bytes: Buffer) => (printed += bytes.toString()))
  await until('the command has subscribed', () => node.plugin('event-stream').stats().watches === 1)
  const { seen } = await listen(node, 'orders')
  const { code, stderr } = await commands(t, root)(['publish', 'orders', '{"id":7}', '--data', dir])
  assert.equal(code, 0, stderr)
  await until('the message is printed', () => /orders.*"id":\s*7/s.test(printed))
  await until('the message has arrived', () => seen.length === 1)
  assert.deepEqual(seen, [{ id: 7 }])
})

/** The rows of `concord doctor` about the plugin. */
async function doctorOf(t: TestContext, plugins: Config['plugins'], limits: Config['limits'] = {}) {
  const { root, dir, node } = await restartable(t, { plugins, limits })
  writeFileSync(join(root, 'concord.config.json'), JSON.stringify({ storage: { dir }, plugins }))
  const rows = async (): Promise<string[]> => {
    const all = JSON.parse((await commands(t, root)(['doctor'])).stdout) as CheckResult[]
    return all
      .filter(({ check }) => check.startsWith('event-stream'))
      .map(({ check, result, found }) => `${check}, ${result}: ${found}`)
  }
  return { node, rows }
}

test('doctor warns when messages have displaced the history', async (t) => {
  const { node, rows } = await doctorOf(t, { 'event-stream': { retainBytes: 512 * 1024, retainMs: 0 } })
  await node.put('flag', true)
  assert.match((await rows()).join(), /history, ok: reaches back \d+ s, to revision 0/)
  await displace(node)
  assert.match((await rows()).join(), /history, warning: reaches back \d+ s, to revision [1-9]/)
})

test('with keep, doctor accepts a short history, and warns of versions that are lost', async (t) => {
  const keep = { prefixes: ['flags/'] }
  const plugins = { 'event-stream': { retainBytes: 512 * 1024, retainMs: 0, keep } }
  const { node, rows } = await doctorOf(t, plugins, { memoryBytes: 32 * 2 ** 20 })
  await node.put('flags/a', true)
  await displace(node)
  assert.match(
    (await rows()).join(),
    /history, ok: .* further for the keys of keep.*kept versions, ok: \d+ of/,
  )
  await node.put('flags/a', 'x'.repeat(300_000))
  await until('doctor warns', async () => /kept versions, warning: .*too large/.test((await rows()).join()))
})

test('doctor without a token has no row for the history', async (t) => {
  const { node, rows } = await doctorOf(t, { ...ON, auth: { embedded: 'trusted' } })
  await node.tokens.create({ name: 'owner', roles: ['admin'] })
  await node.put('flag', true)
  assert.deepEqual(await rows(), [])
})
