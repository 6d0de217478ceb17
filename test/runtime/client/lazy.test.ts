// `connect(target, { lazy: true })`: the application starts before its node.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { writeFile } from 'node:fs/promises'
import { type AddressInfo, createServer } from 'node:net'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { pino } from 'pino'
import { type MethodContext, definePlugin, operation } from '../../../engine/plugin.ts'
import { type ConnectOptions, type Remote, connect } from '../../../runtime/index.ts'
import { KIND } from '../../../runtime/protocol/frames.ts'
import type { RequestHead } from '../../../runtime/protocol/messages.ts'
import { type ManualClock, stopSystemClock } from '../../support/clock.ts'
import { fakeNode } from '../../support/endpoint.ts'
import { localCluster } from '../../support/local-cluster.ts'
import { atEnd, fileNode, temporary } from '../../support/node.ts'
import { fails, outcome } from '../../support/outcome.ts'
import { freePorts } from '../../support/ports.ts'
import { until } from '../../support/until.ts'

async function lazy(t: TestContext, target: string | string[], options?: ConnectOptions): Promise<Remote> {
  const db = await connect(target, { lazy: true, timeoutMs: 60_000, ...options })
  atEnd(t, () => db.close())
  return db
}

/** A client of a directory that `fileNode(t, dir)` will create. */
async function early(t: TestContext, options?: ConnectOptions): Promise<{ dir: string; db: Remote }> {
  const dir = await temporary(t)
  return { dir, db: await lazy(t, join(dir, 'data'), options) }
}

/** Resolves when an attempt has failed, and the client pauses. */
const pausing = (clock: ManualClock): Promise<unknown> =>
  until('the client pauses', () => clock.delaysMs.some((ms) => ms >= 100 && ms <= 200))

const desk = definePlugin({
  name: 'desk',
  version: '1.0.0',
  apiVersion: 1,
  callOptions: ['deskLabel'],
  operations: {
    deskHours: operation({ effect: 'read', access: 'public', summary: 'Hours', run: async () => 8 }),
  },
  methods: {
    deskSign: async ({ store }: MethodContext, key: string) => void (await store.put(key, 'signed')),
  },
  setup() {},
})
const deskOf = (db: object) => db as { deskHours(): Promise<number>; deskSign(key: string): Promise<void> }

test('calls before the first connection run in their order, with the arguments of the call', async (t) => {
  const { dir, db } = await early(t)
  const value = { n: 1, bytes: Buffer.from('a') }
  const options = { ttl: 600 }
  const watch = db.watch({ prefix: 'k' })
  const calls = Promise.all([
    db.put('k', value, options),
    db.with({ timeoutMs: 60_000 }).getEntry('k'),
    db.put('k', 2),
    db.count({ prefix: 'k' }),
    db.txn((tx) => tx.get('k')),
  ])
  value.n = options.ttl = 0
  const [entries, query] = [db.entries({ prefix: 'none/' }), db.query({ prefix: 'none/' })]
  const listed = Promise.all([entries.toArray(), query.toArray()])
  await fileNode(t, dir, { plugins: { 'event-stream': true, query: true } })
  const [first, , second] = await calls
  assert.ok(first.revision < second.revision)
  assert.equal(await db.get('k'), 2)
  assert.deepEqual(await listed, [[], []])
  assert.deepEqual([typeof entries.revision, typeof query.revision], ['number', 'number'])
  const seen: unknown[] = []
  for await (const { changes } of watch) {
    seen.push(...changes.map((change) => ('value' in change ? change.value : undefined)))
    if (seen.length === 2) break
  }
  assert.deepEqual(seen, [{ n: 1, bytes: Buffer.from('a') }, 2])
})

test('methods and operations of plugins can be called before the first connection', async (t) => {
  const { dir, db } = await early(t, { use: [desk] })
  const timeoutMs = 60_000
  const calls = Promise.all([
    db.mirror({ prefix: 'flags/' }),
    db.lock('job', { timeoutMs }, () => 'held'),
    db.limit('login', { limit: 3, window: 60 }),
    deskOf(db).deskHours(),
    deskOf(db.with({ deskLabel: 'a' } as object)).deskSign('letter'),
  ])
  const node = await fileNode(t, dir, {
    use: [desk],
    plugins: { 'event-stream': true, coordination: true, desk: true } as object,
  })
  const [flags, held, { remaining }, hours] = await calls
  assert.deepEqual([held, remaining, hours, await node.get('letter')], ['held', 2, 8, 'signed'])
  await flags.reached((await node.put('flags/dark', true)).revision, { timeoutMs })
  assert.equal(flags.get('flags/dark'), true)
  await db.lock('kept')
  await db.close()
  assert.deepEqual([flags.isStale, await node.locks.list()], [true, []])
})

test('calls with a reserve can be made before the first connection', async (t) => {
  const { dir, db } = await early(t)
  const calls = Promise.all([
    db.limit('login', { limit: 300, window: 60, reserve: 20 }),
    db.limits.add({ key: 'mail', ttl: 60, reserve: 20 }),
  ])
  const [[{ used }, { count }]] = await Promise.all([
    calls,
    fileNode(t, dir, { plugins: { coordination: true } }),
  ])
  assert.deepEqual([used, count], [1, 1])
})

test('waiting calls report the plugins and options that the node lacks', async (t) => {
  const { dir, db } = await early(t, { use: [desk] })
  const refused = Promise.all([
    fails(db.watch().next(), 'PLUGIN_NOT_ENABLED', /db\.watch/),
    fails(db.mirror({ prefix: '' }), 'PLUGIN_NOT_ENABLED', /db\.mirror/),
    fails(db.lock('job'), 'PLUGIN_NOT_ENABLED', /db\.lock /),
    fails(db.tokens.list(), 'PLUGIN_NOT_ENABLED', /db\.tokens\.list/),
    fails(deskOf(db).deskSign('letter'), 'PLUGIN_NOT_ENABLED', /db\.deskSign/),
    fails(db.put('k', 1, { tll: 1 } as object), 'INVALID_OPTION', /tll/),
  ])
  const view = db.with({ compress: true })
  const node = await fileNode(t, dir)
  await refused
  await fails(view.put('k', 1), 'INVALID_OPTION', /compress/)
  assert.deepEqual(await node.entries().toArray(), [])
})

test('invalid targets and options are refused without a node', async (t) => {
  await fails(connect('./data', { lazy: 'yes' as never }), 'INVALID_OPTION', /lazy.*expected a boolean/)
  await fails(connect('redis://host', { lazy: true }), 'INVALID_ARGUMENT')
  const { db } = await early(t)
  await fails(db.get('k', { timeoutMs: 0 }), 'INVALID_OPTION', /timeoutMs/)
  await fails(db.get('k', 60 as never), 'INVALID_OPTION', /expected an object/)
  await fails(db.watch({ signal: 1 as never }).next(), 'INVALID_OPTION', /signal/)
  assert.throws(() => db.with({ consistency: 'some' as never }), { code: 'INVALID_OPTION' })
})

test('a waiting call ends at its deadline, by its signal, or when the client closes', async (t) => {
  const clock = stopSystemClock(t)
  const { db } = await early(t, { timeoutMs: 3000 })
  const abort = new AbortController()
  const { signal } = abort
  const long = db.with({ timeoutMs: 60_000 })
  const short = outcome(db.put('k', 1, { timeoutMs: 1000 }))
  const plain = [db.watch().next(), db.entries().next()].map((call) => outcome<unknown>(call))
  const aborted = [long.with({ signal }).put('k', 1), long.watch({ signal }).next()]
  const closed = [db.ready(), long.put('k', 1), long.mirror({ prefix: '' }), long.lock('job')].map((call) =>
    fails(call, 'STOPPED'),
  )
  const watching = long.watch().next()
  await pausing(clock)
  await clock.advance(1000)
  const { code, outcome: effect, retryable, message } = short.error!
  assert.deepEqual([code, effect, retryable], ['CANNOT_CONNECT', 'not-applied', true])
  assert.match(message, /does not exist/)
  assert.deepEqual(plain, [{}, {}])
  await clock.advance(2000)
  for (const { error } of plain) assert.equal(error?.code, 'CANNOT_CONNECT')
  abort.abort()
  await Promise.all(aborted.map((call) => assert.rejects(call, { name: 'AbortError' })))
  await db.close()
  await Promise.all(closed)
  assert.equal((await watching).done, true)
  await fails(db.get('k'), 'STOPPED')
  assert.equal(clock.pending, 0)
})

test('a burst of messages waits for the first connection, until its deadline or its signal', async (t) => {
  const clock = stopSystemClock(t)
  const { dir, db } = await early(t)
  const abort = new AbortController()
  // These fill the publisher's window, so the publisher itself enforces the limits of the later messages.
  const large = Array.from({ length: 5 }, () => db.publish('news', 'x'.repeat(500_000)))
  const plain = db.publish('news', 'plain')
  const short = outcome(db.with({ timeoutMs: 1000 }).publish('news', 'short'))
  const aborted = outcome(db.with({ signal: abort.signal }).publish('news', 'aborted'))
  const published = outcome(Promise.all([...large, plain]))
  await clock.advance(500)
  assert.deepEqual([published, short, aborted], [{}, {}, {}])
  abort.abort()
  await clock.advance(500)
  assert.deepEqual([short.error?.code, aborted.error?.name], ['TIMEOUT', 'AbortError'])
  await fileNode(t, dir, { plugins: { 'event-stream': true } })
  await clock.advanceUntil('the messages are answered', () => Object.keys(published).length > 0, 10)
  assert.equal(published.error, undefined)
})

test('the client dials without calls, and a call has only the time that is left', async (t) => {
  const clock = stopSystemClock(t)
  const hello = Promise.withResolvers<void>()
  const heads: RequestHead[] = []
  let isDialled = false
  const dir = await fakeNode(
    t,
    ({ id, head }, _end, say) => {
      heads.push(head as RequestHead)
      say({ kind: KIND.answer, id, head: { revision: 1 } })
    },
    () => ((isDialled = true), hello.promise),
  )
  const db = await lazy(t, dir)
  await until('the client has dialled', () => isDialled)
  const silent = fails(db.get('k', { timeoutMs: 1000 }), 'CANNOT_CONNECT', /does not answer/)
  const put = db.with({ timeoutMs: 9000 }).put('k', 1)
  await clock.advance(6000)
  await silent
  hello.resolve()
  await put
  assert.deepEqual(
    heads.map(({ method, timeoutMs }) => [method, timeoutMs]),
    [['put', 2900]],
  )
})

test('the arguments of waiting calls are bounded', async (t) => {
  const { db } = await early(t)
  const value = 'x'.repeat(2 ** 20)
  const calls = Array.from({ length: 130 }, () => fails(db.put('k', value)))
  assert.deepEqual([(await calls.at(-1)!).code, (await calls.at(-1)!).outcome], ['OVERLOADED', 'not-applied'])
  await db.close()
  assert.equal((await calls[127]!).code, 'STOPPED')
})

test('calls wait while the node restarts, and a config names its directory', async (t) => {
  const dir = await temporary(t)
  await writeFile(join(dir, 'concord.config.json'), JSON.stringify({ storage: { dir: join(dir, 'data') } }))
  const db = await lazy(t, dir)
  const first = await fileNode(t, dir)
  await db.put('k', 1)
  await first.close()
  const waiting = db.get('k')
  await fails(db.ready({ timeoutMs: 20 }).then(() => db.get('k', { timeoutMs: 20 })))
  await fileNode(t, dir)
  assert.equal(await waiting, 1)
})

test('by URLs the client passes a silent peer, and reports a refused token without waiting', async (t) => {
  const silent = createServer((socket) => socket.resume().on('error', () => undefined)).listen(0, '127.0.0.1')
  await once(silent, 'listening')
  atEnd(t, () => silent[Symbol.asyncDispose]())
  const [port] = await freePorts(1)
  const url = `http://127.0.0.1:${port}`
  const token = `sk_concord_${'t'.repeat(32)}`
  const urls = [`http://127.0.0.1:${(silent.address() as AddressInfo).port}`, url]
  const db = await lazy(t, urls, { token, timeoutMs: 600 })
  const stranger = await lazy(t, url, { token: `sk_concord_${'u'.repeat(32)}` })
  const refused = fails(stranger.get('k', { timeoutMs: 3_600_000 }), 'UNAUTHORIZED')
  await fileNode(t, await temporary(t), { plugins: { http: { port }, auth: { bootstrapToken: token } } })
  await refused
  // The node refuses the token until it has stored it.
  await until('the token is accepted', () => db.put('k', 1, { timeoutMs: 60_000 }).catch(() => undefined))
  assert.equal(await db.get('k', { consistency: 'eventual' }), 1)
  await fails(stranger.ready(), 'UNAUTHORIZED')
})

test('at the first start of a cluster, calls wait until the token of the config exists', async (t) => {
  const token = `sk_concord_${'a'.repeat(32)}`
  const [port] = await freePorts(1)
  const cluster = await localCluster(t, ['a', 'b'], {})
  const auth = { bootstrapToken: token }
  const targets = [join(cluster.dir, 'a'), `http://127.0.0.1:${port}`]
  const clients = await Promise.all(targets.map((target) => lazy(t, target, { token })))
  // Once a client has reached `a`, a call without a timeout has only the default of that node.
  const written = Promise.all(clients.map((db) => db.increment('starts')))
  const stranger = await lazy(t, targets[0]!, { token: `sk_concord_${'b'.repeat(32)}` })
  const refused = fails(stranger.get('starts'), 'UNAUTHORIZED', /unknown, revoked or expired$/)
  await cluster.start('a', { plugins: { auth, http: { port: port! } } })
  await cluster.start('b', { plugins: { auth } })
  await Promise.all([written, refused])
  assert.equal(await clients[0]!.get('starts'), 2)
})

test('an instance that has waited for its node for longer than its TTL is listed without a warning', async (t) => {
  const clock = stopSystemClock(t)
  const lines: string[] = []
  const logger = pino({ level: 'info' }, { write: (line: string) => void lines.push(line) })
  const { dir, db } = await early(t, { logger })
  const registering = outcome(db.register('api', { address: 'here', ttl: 10, timeoutMs: 600_000 }))
  await pausing(clock)
  await clock.advance(20_000)
  await fileNode(t, dir, { plugins: { coordination: true } })
  // Before the node: with a stopped clock, the removal of the instance would wait for it for ever.
  atEnd(t, () => db.close())
  await until('the instance is renewed', async () => {
    await clock.advance(10)
    return lines.some((line) => line.includes('is listed again'))
  })
  assert.deepEqual(
    lines.filter((line) => line.includes('"level":40')),
    [],
  )
  assert.notEqual(await db.get(`services/api/${registering.value!.id}`), undefined)
})
