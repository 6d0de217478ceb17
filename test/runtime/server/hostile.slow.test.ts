// Invalid data on a socket, or too much of it. The connection ends, with a reason in the log; the node and
// its other clients are not affected.

import assert from 'node:assert/strict'
import { type TestContext, describe, test } from 'node:test'
import * as fc from 'fast-check'
import { KIND, type Message, PROTOCOL } from '../../../runtime/protocol/frames.ts'
import { definePlugin } from '../../../engine/plugin.ts'
import { type Config, ConcordError, connect } from '../../../runtime/index.ts'
import { until } from '../../support/until.ts'
import { type Listening, RawClient, bytesOf, helloOf, listening } from '../../support/endpoint.ts'
import { rejection } from '../../support/outcome.ts'

/** Sends bytes on a separate connection; resolves when the node has closed it. */
async function closedAfter(
  t: TestContext,
  { endpoint }: Listening,
  ...pieces: Uint8Array[]
): Promise<RawClient> {
  const client = new RawClient(t, endpoint.path)
  for (const piece of pieces) client.socket.write(piece)
  await client.closed
  return client
}

/** A frame with any bytes as its content. */
function framed(body: Uint8Array): Uint8Array {
  const frame = Buffer.alloc(4 + body.length)
  frame.writeUInt32LE(body.length, 0)
  frame.set(body, 4)
  return frame
}

const hello = (): Uint8Array => bytesOf(helloOf())

describe('an invalid message ends only its connection', () => {
  const table: readonly (readonly [what: string, bytes: () => Uint8Array[], reason: RegExp])[] = [
    ['a length above all limits', () => [Buffer.from('ffffffff', 'hex')], /at most 65536 bytes/],
    ['HTTP', () => [Buffer.from('GET / HTTP/1.1\r\nHost: x\r\n\r\n')], /at most 65536 bytes/],
    ['an empty frame', () => [framed(new Uint8Array())], /expected 1 byte/],
    ['an unknown kind', () => [framed(Buffer.from([99, 0]))], /unknown kind of message 99/],
    [
      'a request before the hello',
      () => [bytesOf({ head: { method: 'get', key: 'k' } })],
      /expected a hello/,
    ],
    ['a hello without protocols', () => [bytesOf({ kind: KIND.hello, head: {} })], /expected a hello/],
    ['a hello that is not an object', () => [bytesOf({ kind: KIND.hello, head: 7 })], /expected a hello/],
    ['two hellos', () => [hello(), hello()], /expected a request/],
    [
      'a request without a method',
      () => [hello(), bytesOf({ head: { key: 'k' } })],
      /expected a request header/,
    ],
    [
      'an invalid reference to a value',
      () => [hello(), bytesOf({ head: { method: 'put', key: 'k', value: 5 } })],
      /expected the index of a value/,
    ],
    ['a frame above the limit of the node', () => [hello(), Buffer.from('00000070', 'hex')], /at most/],
    [
      'bytes after the head that are not a value',
      () => [hello(), framed(Buffer.from([2, 1, 2, 16, 0, 7]))],
      /malformed/,
    ],
    // A kilobyte that claims to be a gigabyte: it is not decompressed.
    ['a compressed value', () => [hello(), framed(Buffer.from([2, 1, 4, 0x15, 1, 1, 0]))], /compressed/],
  ]
  for (const [what, bytes, reason] of table) {
    test(what, async (t) => {
      const node = await listening(t)
      const db = await node.client()
      await closedAfter(t, node, ...bytes())
      assert.match(node.complaints.join(), reason)
      assert.deepEqual(await db.put('k', 1), { revision: 1 })
    })
  }

  test('two requests with the same id', async (t) => {
    const node = await listening(t)
    const waiting = { id: 1, head: { method: 'get', key: 'k', options: { minRevision: 9 } } }
    await closedAfter(t, node, hello(), bytesOf(waiting, waiting))
    assert.match(node.complaints.join(), /already in flight/)
  })

  test('random bytes, at any point of a connection', async (t) => {
    const node = await listening(t)
    const db = await node.client()
    const sound = [
      hello(),
      bytesOf({ id: 1, head: { method: 'put', key: 'k', value: 0 }, values: [{ a: [1] }] }),
    ]
    const bytes = fc.oneof(
      fc.uint8Array({ maxLength: 200 }),
      fc.uint8Array({ maxLength: 60 }).map(framed),
      fc.tuple(fc.nat(), fc.nat({ max: 255 })).map(([at, byte]) => {
        const damaged = Buffer.from(sound[1]!)
        damaged[at % damaged.length] = byte
        return damaged
      }),
    )
    await fc.assert(
      fc.property(fc.boolean(), fc.array(bytes, { maxLength: 4 }), async (greets, pieces) => {
        const client = new RawClient(t, node.endpoint.path)
        if (greets) client.socket.write(sound[0]!)
        for (const piece of pieces) client.socket.write(piece)
        // A client that disconnects in the middle of a message is not an error.
        client.socket.end()
        await client.closed
        assert.equal((await db.status()).role, 'leader')
      }),
      { numRuns: 100 },
    )
  })
})

describe('an invalid request', () => {
  test('gets an error, and its connection continues', async (t) => {
    const node = await listening(t)
    const client = new RawClient(t, node.endpoint.path)
    await client.sendHello()
    const wrong: readonly Record<string, unknown>[] = [
      { method: 'constructor' },
      { method: '__proto__' },
      { method: 'close', iterator: 'x' },
      { method: 'next', iterator: 99 },
      { method: 'get' },
      { method: 'get', key: { toString: 1 } },
      { method: 'get', key: 'k', options: { signal: 'x' } },
      { method: 'get', key: 'k', timeoutMs: -1 },
      { method: 'put', key: 'k', value: 0, options: JSON.parse('{"__proto__":{"ttl":1},"ttl":"soon"}') },
      { method: 'putIf', key: 'k', value: 0, options: { condition: 'x' } },
      { method: 'putMany', items: 'x' },
      { method: 'getMany', keys: [1, null] },
      { method: 'txn', request: null },
      { method: 'txn', request: { success: [null] } },
      { method: 'txn', request: { success: [{ op: 'put', value: 0 }], extra: 1 } },
      { method: 'recall', operation: { op: 'get', key: 'k' } },
      { method: 'commitJudged', operation: { op: 'delete', key: 'k' }, revision: 'x' },
      { method: 'entries', options: { prefix: 7 } },
      { method: 'command', name: 'x', arguments: {}, flags: {} },
      { method: 'command', name: 'x', arguments: 1, flags: {} },
      { method: 'cluster.retire', plugin: 7 },
    ]
    for (const [at, head] of wrong.entries()) {
      client.send({ id: at + 1, head, values: [1] })
      const { kind, head: answer } = await client.message(({ id }) => id === at + 1)
      if (head['method'] === 'close') assert.equal(kind, KIND.answer)
      else assert.equal(kind, KIND.failure, JSON.stringify({ head, answer }))
      assert.notEqual(
        (answer as { code?: string } | null)?.code,
        'INTERNAL',
        JSON.stringify({ head, answer }),
      )
    }
    client.send({ id: 100, head: { method: 'get', key: 'k' } })
    assert.equal((await client.message(({ id }) => id === 100)).kind, KIND.answer)
    assert.deepEqual(node.complaints, [])
  })

  test('with another version of the protocol gets an error that says so', async (t) => {
    const node = await listening(t)
    const client = new RawClient(t, node.endpoint.path)
    const { kind, head } = await client.sendHello([PROTOCOL + 1])
    assert.equal(kind, KIND.failure)
    assert.match((head as { message: string }).message, /protocol 1 .*the client 2/)
    assert.equal((head as { retryable: boolean }).retryable, false)
    await client.closed
  })
})

describe('limits', () => {
  test('clients above the maximum are refused, with the reason', async (t) => {
    const node = await listening(t, { connections: 20 })
    const db = await node.client()
    const clients = Array.from({ length: 300 }, () => new RawClient(t, node.endpoint.path))
    await Promise.all(clients.slice(19).map(({ closed }) => closed))
    assert.equal((await db.status()).role, 'leader')
    const error = await rejection(connect(node.dir))
    assert.equal(error.code, 'CANNOT_CONNECT')
    assert.match(error.message, /has its 20 clients already/)
    clients[0]!.socket.destroy()
    await until('a client can connect', async () =>
      connect(node.dir).then(
        async (again) => (await again.close(), true),
        () => false,
      ),
    )
  })

  test('of concurrent requests, the others wait in the socket, and all get a response', async (t) => {
    const node = await listening(t)
    const db = await node.client()
    const calls = Array.from({ length: 2000 }, (_, at) => db.put(`k${at % 10}`, at, { timeoutMs: 60_000 }))
    assert.equal((await Promise.all(calls)).length, 2000)
  })

  test('a client that stops reading does not affect others', async (t) => {
    const node = await listening(t)
    const db = await node.client()
    await db.put('large', 'x'.repeat(100_000))
    const client = new RawClient(t, node.endpoint.path)
    await client.sendHello()
    client.socket.pause()
    const before = process.memoryUsage().arrayBuffers
    const heads = Array.from({ length: 1000 }, (_, at) => ({
      id: at + 1,
      // On a busy machine they wait for the read budget longer than the default allows.
      head: { timeoutMs: 60_000, method: 'get', key: 'large' },
    }))
    client.send(...heads)
    for (let round = 0; round < 50; round++) assert.equal((await db.status()).role, 'leader')
    // All responses have 100 MB; the read budget is 32 MiB.
    assert.ok(process.memoryUsage().arrayBuffers - before < 60_000_000)
    client.socket.resume()
    await client.message(({ id }) => id === 1000)
    assert.equal(client.messages.filter(({ kind }) => kind === KIND.answer).length, 1000)
  })

  test('pending reads end when their client has gone', async (t) => {
    // A node that closes waits for pending reads, here longer than the test waits.
    const { config, reads } = counting()
    const { client, node } = await listening(t, { config: { ...config, shutdownMs: 60_000 }, inFlight: 512 })
    const db = await client()
    // More than a client may have under way, so the node does not begin all of them.
    const calls = Array.from({ length: 400 }, () => rejection(db.get('k', NEVER)))
    await until('the reads are waiting', () => reads() === 256)
    await db.close()
    await Promise.all(calls)
    await until('the node has closed', () => node.close().then(() => true), 20_000)
    assert.equal((await node.closed).reason, 'closed')
  })

  test('a cancelled request makes space for those that wait', async (t) => {
    const node = await listening(t, { inFlight: 512 })
    const client = new RawClient(t, node.endpoint.path)
    await client.sendHello()
    const get = { method: 'get', key: 'k' }
    const waiting = { ...get, options: NEVER }
    client.send(...Array.from({ length: 300 }, (_, at) => ({ id: at + 1, head: waiting })))
    client.send({ id: 999, head: get }, { kind: KIND.cancel, id: 290 })
    // It has not begun, so it cannot have been applied.
    const withdrawn = await client.message(({ id }) => id === 290)
    assert.deepEqual(abortOf(withdrawn), { abort: true, outcome: 'not-applied' })
    client.send(...Array.from({ length: 289 }, (_, at) => ({ kind: KIND.cancel, id: at + 1 })))
    assert.equal((await client.message(({ id }) => id === 999)).kind, KIND.answer)
  })

  test('a client from which the node does not read gets a sign that the node is there', async (t) => {
    const node = await listening(t, { inFlight: 512 })
    const client = new RawClient(t, node.endpoint.path)
    await client.sendHello()
    const isSign = ({ kind, id }: Message): boolean => kind === KIND.answer && id === 0
    const signs = (): number => client.messages.filter(isSign).length
    const get = { method: 'get', key: 'k'.repeat(1000) }
    const waiting = { ...get, options: NEVER }
    client.send(...Array.from({ length: 256 }, (_, at) => ({ id: at + 1, head: waiting })))
    // More bytes than may wait.
    const large = { ...get, key: 'k'.repeat(2 ** 20) }
    client.send(...Array.from({ length: 26 }, (_, at) => ({ id: at + 301, head: large })))
    // After all the others, so the node does not read it.
    client.send({ kind: KIND.cancel, id: 1 })
    await until('both calls have begun', () => signs() === 2)
    assert.ok(client.messages.every((message) => isSign(message) || message.kind === KIND.hello))
    // This does not delay the end of the node either.
    await until(
      'the connection has ended',
      () =>
        node.endpoint
          .close()
          .then(() => client.closed)
          .then(() => true),
      20_000,
    )
  })

  test('all clients together leave capacity for other callers: their requests wait', async (t) => {
    const { config, reads } = counting()
    const node = await listening(t, { config, inFlight: 3 })
    const holder = await node.client()
    const abort = new AbortController()
    const held = Array.from({ length: 3 }, () =>
      rejection(holder.get('k', { ...NEVER, signal: abort.signal })),
    )
    await until('the reads are waiting', () => reads() === 3)
    const client = new RawClient(t, node.endpoint.path)
    await client.sendHello()
    const head = { method: 'get', key: 'k' }
    client.send({ id: 1, head }, { id: 2, head }, { kind: KIND.cancel, id: 2 })
    await client.message(({ id }) => id === 2)
    assert.equal(reads(), 3)
    abort.abort()
    assert.equal((await client.message(({ id }) => id === 1)).kind, KIND.answer)
    await Promise.all(held)
  })

  test('a busy client leaves half of the capacity to others, and continues when they free theirs', async (t) => {
    const { config, reads } = counting()
    const node = await listening(t, { config, inFlight: 600 })
    const [other, busy] = [await node.client(), await node.client()]
    const abort = new AbortController()
    const held = Array.from({ length: 10 }, () =>
      rejection(other.get('k', { ...NEVER, signal: abort.signal })),
    )
    await until('the reads are waiting', () => reads() === 10)
    for (let calls = 0; calls < 400; calls++) void rejection(busy.get('k', NEVER))
    await until('half of the capacity is used', () => reads() === 300)
    assert.equal(await other.get('k'), undefined)
    assert.equal(reads(), 301)
    abort.abort()
    await Promise.all(held)
    await until('the busy client has taken the room', () => reads() === 311)
  })

  test('a response that is larger than a frame is refused, with an error', async (t) => {
    const node = await listening(t, { frameBytes: 2 * 1024 * 1024 })
    const db = await node.client()
    const keys = Array.from({ length: 5 }, (_, at) => `k${at}`)
    for (const key of keys) await node.node.put(key, 'x'.repeat(500_000))
    const error = await rejection(db.getMany(keys))
    assert.ok(ConcordError.is(error))
    assert.equal(error.code, 'BATCH_TOO_LARGE')
    assert.equal((await db.getMany(keys.slice(0, 3))).length, 3)
    const items = keys.map((key) => ({ key, value: 'x'.repeat(500_000) }))
    assert.equal((await rejection(db.putMany(items))).code, 'BATCH_TOO_LARGE')
    // A read has changed nothing; a write whose response cannot be sent has an unknown outcome.
    const gets = keys.map((key) => ({ op: 'get', key }) as const)
    const reads = [db.getMany(keys), db.txn({ compare: [], success: gets })]
    for (const refused of await Promise.all(reads.map(rejection)))
      assert.equal(outcomeOf(refused), 'not-applied')
    const write = db.txn({ compare: [], success: [...gets, { op: 'put', key: 'done', value: true }] })
    assert.equal(outcomeOf(await rejection(write)), 'unknown')
    assert.equal(await db.get('done'), true)
  })

  test('concurrent requests for pages of one iterator are refused', async (t) => {
    const node = await listening(t, { config: hesitant })
    const client = new RawClient(t, node.endpoint.path)
    await client.sendHello()
    client.send({ id: 1, head: { method: 'command', name: 'hesitant go', arguments: {}, flags: {} } })
    const { head } = await client.message(({ id }) => id === 1)
    const { iterator } = (head as { page: { iterator: number } }).page
    client.send({ id: 2, head: { method: 'next', iterator } }, { id: 3, head: { method: 'next', iterator } })
    const refused = await client.message(({ id }) => id === 3)
    assert.equal((refused.head as { code: string }).code, 'INVALID_ARGUMENT')
    client.socket.destroy()
  })

  test('iterators that are never read to their end are limited in number', async (t) => {
    const node = await listening(t, { iteratorBytes: 130 * 16 * 1024 })
    const client = new RawClient(t, node.endpoint.path)
    await node.node.putMany(Array.from({ length: 300 }, (_, at) => ({ key: `k${at}`, value: at })))
    await client.sendHello()
    const opening = Array.from({ length: 134 }, (_, at) => ({ id: at + 1, head: { method: 'entries' } }))
    client.send(...opening)
    await client.message(({ id }) => id === 134)
    const refused = client.messages.filter(({ kind }) => kind === KIND.failure)
    assert.deepEqual(
      refused.map(({ head }) => (head as { code: string }).code),
      Array.from({ length: 4 }, () => 'OVERLOADED'),
    )
  })
})

/** A read that waits for a revision that never comes. */
const NEVER = { minRevision: 2 ** 40, timeoutMs: 2 ** 31 - 1 }

function abortOf({ head }: Message): unknown {
  const { abort, outcome } = head as Readonly<Record<string, unknown>>
  return { abort, outcome }
}

/** A config with a plugin that counts the reads. */
function counting(): { readonly config: Config; readonly reads: () => number } {
  let count = 0
  const counter = definePlugin({
    name: 'counter',
    version: '1.0.0',
    apiVersion: 1,
    setup: (ctx) => ctx.hooks.authorize.tap(() => void count++),
  })
  return { config: { use: [counter], plugins: { counter: true } } as never, reads: () => count }
}

const outcomeOf = (error: Error): unknown => (error as Partial<ConcordError>).outcome

/** A plugin with a command that returns nothing until it is aborted. */
const hesitant = {
  use: [
    {
      name: 'hesitant',
      version: '1.0.0',
      apiVersion: 1,
      setup: () => undefined,
      commands: [
        {
          name: 'hesitant go',
          summary: 'Waits.',
          async *run({ signal }: { readonly signal: AbortSignal }) {
            await new Promise((resolve) => signal.addEventListener('abort', resolve))
            yield 1
          },
        },
      ],
    },
  ],
  plugins: { hesitant: true },
} as never
