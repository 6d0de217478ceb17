// `publish` and `subscribe` on one node. The contract suite has every kind of store, and messages.slow.test.ts the failures.

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { test } from 'node:test'
import { messageKey } from '../../../engine/helpers/message-keys.ts'
import { coverOf } from '../../../plugins/event-stream/messages/cover.ts'
import type { Concord, MissedMessages } from '../../../runtime/index.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { fileNode, memoryNode, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'

const ON = { 'event-stream': true } as const
const count = (length: number): number[] => Array.from({ length }, (_, at) => at)
const streamsOf = (db: Concord): number => db.plugin('event-stream').stats().watches
const codeOf = (call: Promise<unknown>): Promise<unknown> =>
  call.then(
    () => 'ok',
    ({ code }) => code,
  )

test('ten thousand channels share one stream, and each gets only its own messages', async (t) => {
  const db = await memoryNode(t, { plugins: ON })
  const seen: unknown[] = []
  for (const at of count(10_000)) await db.subscribe(`user/${at}`, (message) => seen.push([at, message]))
  await Promise.all(
    ['user/7', 'user/70000', 'user/9999', 'other'].map((channel) => db.publish(channel, channel)),
  )
  await until('both messages have arrived', () => seen.length === 2)
  assert.deepEqual(seen, [
    [7, 'user/7'],
    [9999, 'user/9999'],
  ])
  assert.equal(streamsOf(db), 1)
})

test('the prefixes in the place of many channels cover them all, and stay within their families', () => {
  const names = [
    ...count(300).map((at) => `a/${randomBytes(4).toString('hex')}${at}`),
    ...count(300).map((at) => `orders/😀${at}`),
    'alone',
  ]
  const cover = coverOf(names.map((name) => ({ name, isPrefix: false })))
  assert.ok(cover.length <= 16)
  for (const name of names)
    assert.ok(cover.some((one) => (one.isPrefix ? name.startsWith(one.name) : name === one.name)))
  for (const { name, isPrefix } of cover)
    assert.ok(name.isWellFormed() && (!isPrefix || /^(a\/|orders\/)/.test(name)), name)
})

test('a subscriber that hangs holds up no other, and gets every message later', async (t) => {
  const db = await memoryNode(t, { plugins: ON })
  const gate = Promise.withResolvers<void>()
  const [slow, fast]: [number[], number[]] = [[], []]
  const hanging = await db.subscribe<{ at: number }>('big', ({ at }) => (slow.push(at), gate.promise))
  const start = hanging.revision
  await db.subscribe<{ at: number }>('big', ({ at }) => fast.push(at))
  await Promise.all(count(3000).map((at) => db.publish('big', { at, text: 'x'.repeat(1000) })))
  await until('the fast subscriber has all', () => fast.length === 3000)
  assert.deepEqual([slow, hanging.revision < start + 10], [[0], true])
  gate.resolve()
  await until('the slow subscriber has all', () => slow.length >= 3000)
  await db.publish('big', { at: 3000 })
  await until('both have the last', () => slow.length > 3000 && fast.length > 3000)
  assert.deepEqual([slow, fast], [count(3001), count(3001)])
  await until('they share one stream again', () => streamsOf(db) === 1)
})

test('a subscriber that falls behind the retention is told so in its place, and goes on', async (t) => {
  const db = await memoryNode(t, { plugins: { 'event-stream': { retainBytes: 512 * 1024 } } })
  const gate = Promise.withResolvers<void>()
  const seen: (number | MissedMessages)[] = []
  const revisions: number[] = []
  await db.subscribe<{ at: number }>('big', ({ at }) => (seen.push(at), gate.promise), {
    onMissed: (missed) => seen.push(missed),
  })
  for (const at of count(400))
    revisions.push((await db.publish('big', { at, text: 'x'.repeat(10_000) })).revision)
  gate.resolve()
  await until('the last message has arrived', () => seen.at(-1) === 399)
  const place = seen.findIndex((one) => typeof one === 'object')
  const { after, revision } = seen[place] as MissedMessages
  assert.ok(place > 0 && place < 150, 'its queue has a bound')
  assert.equal(after, revisions[place - 1])
  assert.deepEqual(
    seen.toSpliced(place, 1),
    count(400).filter((at) => revisions[at]! <= after || revisions[at]! > revision),
  )
})

test('a handler that throws is reported, and gets the next message; a closed subscription gets none', async (t) => {
  const db = await memoryNode(t, { plugins: ON })
  const [errors, seen]: [unknown[], unknown[]] = [[], []]
  const subscription = await db.subscribe(
    'a',
    async (message) => {
      seen.push(message)
      if (message === 2) await subscription.close()
      throw new Error(`failed at ${String(message)}`)
    },
    { onError: (error) => errors.push((error as Error).message) },
  )
  const [, second] = await Promise.all([1, 2, 3].map((message) => db.publish('a', message)))
  await until('the stream has ended', () => streamsOf(db) === 0 && errors.length === 2)
  assert.deepEqual(
    [seen, errors, subscription.revision],
    [[1, 2], ['failed at 1', 'failed at 2'], second!.revision],
  )
})

test('invalid arguments are refused with their names', async (t) => {
  const db = await memoryNode(t, { plugins: ON })
  const nothing = (): void => undefined
  await assert.rejects(db.publish('', 1), /channel: found "", expected a string of 1 to 900 bytes/)
  await assert.rejects(db.publish('a', 1, { ttl: 5 } as never), /ttl/)
  await assert.rejects(db.subscribe('a', undefined as never), /handler/)
  await assert.rejects(db.subscribe({ prefx: 'a' } as never, nothing), /prefx/)
  await assert.rejects(db.subscribe('a', nothing, { after: 1000 }), { code: 'REVISION_UNKNOWN' })
  await assert.rejects(db.publish('a', 1, { signal: AbortSignal.abort() }), { name: 'AbortError' })
})

test('grants apply to the name of the channel, and a subscription ends with its permission', async (t) => {
  const node = await memoryNode(t, { plugins: { ...ON, auth: { embedded: 'trusted' } } })
  await node.tokens.create({ name: 'owner', roles: ['admin'] })
  const ofRooms = count(100).map((at) => ({ permissions: ['read'] as const, prefix: `room/${at}/` }))
  await node.roles.create({ name: 'rooms', grants: ofRooms })
  const grants = [{ permissions: ['read', 'write'], prefix: 'orders' }] as const
  const { id, token } = await node.tokens.create({ name: 'narrow', roles: ['rooms'], grants })
  const db = node.with({ token })
  const seen: unknown[] = []
  const orders = await db.subscribe('orders', (message) => seen.push(message), { onError() {} })
  const rooms = await Promise.all(
    count(100).map((at) =>
      db.subscribe(`room/${at}/chat`, (message) => seen.push(message), { onError() {} }),
    ),
  )
  assert.equal(await codeOf(db.subscribe({ prefix: 'order' }, () => undefined)), 'FORBIDDEN')
  const codes = ['orders', 'orders', 'room/1/chat', 'orders'].map((channel, at) =>
    codeOf(db.publish(channel, at)),
  )
  assert.deepEqual(await Promise.all(codes), ['ok', 'ok', 'FORBIDDEN', 'ok'])
  await node.publish('room/99/chat', 4)
  await until('all messages have arrived', () => seen.length === 4)

  await node.roles.revoke({ role: 'rooms', id })
  await until('the rooms have ended', () =>
    rooms.every(({ error }) => (error as { code?: string } | undefined)?.code === 'FORBIDDEN'),
  )
  await node.publish('orders', 5)
  await until('the orders go on', () => seen.length === 5)
  assert.deepEqual(seen, [0, 1, 3, 4, 5])
  await node.tokens.revoke({ id })
  await until('the orders have ended', () => orders.error)
  assert.equal((orders.error as { code?: string }).code, 'UNAUTHORIZED')
})

test('the grant of a channel does not let a transaction store the key of a message', async (t) => {
  const db = await memoryNode(t, { plugins: { ...ON, auth: { embedded: 'trusted' } } })
  const { token } = await db.tokens.create({
    name: 'narrow',
    grants: [{ permissions: ['write'], prefix: 'a' }],
  })
  const key = messageKey({ publisher: '0', number: 0, previous: 0 }, 'a')
  const request = { success: [{ op: 'put', key, value: 1 }], failure: [{ op: 'delete', key }] } as const
  assert.equal(await codeOf(db.txn(request, { token })), 'FORBIDDEN')
})

test('no unique index refuses a message, and messages take no request ids', async (t) => {
  const db = await memoryNode(t, { requests: { max: 1 }, plugins: { ...ON, query: true } })
  await db.indexes.create({ name: 'email', prefix: '', paths: ['email'], unique: true })
  await db.put('users/1', { email: 'a@example.com' }, { requestId: 'the only one' })
  for (const _ of count(3)) await db.publish('users', { email: 'a@example.com' })
  assert.equal(await db.count({}).then((found) => Object(found).count ?? found), 1)
})

for (const messages of [false, true]) {
  test(`the audit log has refusals, and ${messages ? 'with `messages` each' : 'no'} message`, async (t) => {
    const plugins = {
      ...ON,
      auth: { embedded: 'trusted' },
      'audit-log': { messages, plainKeys: true },
    } as const
    const db = await fileNode(t, await temporary(t), { plugins })
    const { token } = await db.tokens.create({ name: 'nobody' })
    await Promise.all(['a', 'b', 'c'].map((channel) => db.publish(channel, 1)))
    await codeOf(db.publish('d', 1, { token }))
    const entries = (await db.audit.query({}).toArray()).filter((entry) => /pub|txn/.test(entry.operation))
    assert.deepEqual(
      entries.map(({ operation: name, code = 'ok', key }) => `${name} ${code} ${key}`).toSorted(),
      [
        ...(messages ? ['publish ok a', 'publish ok b', 'publish ok c'] : []),
        'pubsub.send FORBIDDEN undefined',
      ],
    )
  })
}

test('messages come by HTTP', async (t) => {
  const db = await memoryNode(t, { plugins: { ...ON, http: { port: 0 } } })
  const url = `${db.plugin('http').url!}/api/v1`
  const lines = (await fetch(`${url}/subscribe?prefix=orders/`))
    .body!.pipeThrough(new TextDecoderStream())
    .getReader()
  assert.deepEqual(JSON.parse((await lines.read()).value!).messages, [])
  const body = JSON.stringify({ channel: 'orders/eu', message: { id: 7 } })
  const headers = { 'content-type': 'application/json', 'idempotency-key': 'once' }
  const post = async (): Promise<unknown> =>
    ((await (await fetch(`${url}/publish`, { method: 'POST', headers, body })).json()) as { data: unknown })
      .data
  const { revision } = (await post()) as { revision: number }
  assert.deepEqual(await post(), { revision })
  assert.deepEqual(JSON.parse((await lines.read()).value!), {
    revision,
    messages: [{ channel: 'orders/eu', revision, message: { id: 7 } }],
  })
  await lines.cancel()
})

test('publish is refused with the reason while a member cannot hide messages', async (t) => {
  const cluster = await testCluster({ config: { plugins: ON } })
  t.after(() => cluster.close())
  await cluster.stop('n3')
  await (await cluster.start('n3', {}, { plugins: { 'event-stream': false } })).db.ready()
  await cluster.stop('n3')
  await cluster.leader()
  await assert.rejects(cluster.node('n1').db.publish('a', 1), {
    code: 'NOT_READY',
    outcome: 'not-applied',
    message: /n3/,
  })
  await cluster.start('n3', {}, { plugins: ON })
  await cluster.node('n1').db.publish('a', 1, { timeoutMs: 20_000 })

  // After the slice is retired, a member may return without the plugin.
  await cluster.node('n1').db.cluster.retire('event-stream')
  await cluster.stop('n3')
  await cluster.leader()
  await assert.rejects(cluster.node('n1').db.publish('a', 2), { code: 'NOT_READY', message: /n3/ })
})

test('publish is refused while 64 MiB of messages wait, and accepted again once they have ended', async (t) => {
  const db = await memoryNode(t, { plugins: ON })
  const message = 'x'.repeat(512 * 1024)
  const aborting = new AbortController()
  const waiting = count(128).map(() => codeOf(db.publish('a', message, { signal: aborting.signal })))
  const refused = db.publish('a', 1)
  aborting.abort()
  await assert.rejects(refused, { code: 'OVERLOADED', outcome: 'not-applied', message: /too many messages/ })
  assert.equal((await Promise.all(waiting)).at(-1), 'ABORT_ERR')
  assert.equal(await codeOf(db.publish('a', message)), 'ok')
})
