/** The adapter for Socket.IO, with real servers and clients in one process. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import type { Server } from 'socket.io'
import { createAdapter } from '../../../runtime/adapters/socket.io.ts'
import type { Store } from '../../../runtime/index.ts'
import { memoryNode } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { client } from './socket.io-clients.ts'
import { RECOVERY, names, pair, server, store } from './socket.io-servers.ts'
import { keysOf } from './support.ts'

describe('the adapter for Socket.IO', () => {
  test('rooms, joining, leaving and disconnecting work across servers', async (t) => {
    const [a, b] = await pair(t, await store(t))
    const [near, far] = [await client(t, a.port), await client(t, b.port)]
    a.io.in(far.socket.id!).socketsJoin('room')
    a.io.to('room').emit('in')
    a.io.except('room').emit('out')
    a.io.local.emit('local')
    a.io.socketsLeave('room')
    a.io.to('room').emit('nobody')
    a.io.emit('end')
    assert.deepEqual(names(await near.upTo('end')), ['out', 'local', 'end'])
    assert.deepEqual(names(await far.upTo('end')), ['in', 'end'])
    a.io.disconnectSockets()
    await until('both are disconnected', () => near.socket.disconnected && far.socket.disconnected)
    assert.deepEqual([...a.errors, ...b.errors], [])
  })

  test('a remote client gets the same data as a local one', async (t) => {
    const [a, b] = await pair(t, await store(t))
    const [near, far] = [await client(t, a.port), await client(t, b.port)]
    class User {
      name = 'ada'
    }
    const bytes = Uint8Array.of(1, 2, 3, 4)
    const price = { toJSON: () => '7 EUR' }
    a.io.emit(
      'json',
      new User(),
      price,
      new Date(0),
      undefined,
      { no: undefined },
      new Map(),
      NaN,
      '\ud800',
      Object(1),
    )
    a.io.emit('binary', Buffer.from('a'), { deep: [bytes.buffer, bytes.subarray(2), Uint16Array.of(5)] })
    a.io.emit('end', { toJSON: () => ({ file: Buffer.from('b') }) })
    assert.deepEqual(await far.upTo('end'), await near.upTo('end'))
    assert.deepEqual(far.events[0]!.slice(1, 5), [{ name: 'ada' }, '7 EUR', '1970-01-01T00:00:00.000Z', null])
    assert.deepEqual(far.events[2], ['end', { file: Buffer.from('b') }])
    a.io.emit('converted', { toJSON: () => Buffer.from('c') })
    assert.deepEqual((await far.upTo('converted'))[3], ['converted', Buffer.from('c')])
  })

  test('requests are answered by all servers, also for a namespace that one lacks', async (t) => {
    const db = await store(t)
    const [a, b] = await pair(t, db)
    await server(t, db)
    for (const { io } of [a, b]) io.of(/^\/team-\d+$/).on('connection', (socket) => (socket.data = { n: 1 }))
    const clients = [await client(t, a.port, '/team-1'), await client(t, b.port, '/team-1')]
    const other = await client(t, b.port)
    for (const { socket } of clients)
      socket.on('ask', (answer: (data: Buffer) => void) => answer(Buffer.of(1)))
    b.io.of('/team-1').on('sum', (x: number, answer: (sum: number) => void) => answer(x + 1))

    const team = a.io.of('/team-1')
    assert.deepEqual(await team.timeout(5000).emitWithAck('ask'), [Buffer.of(1), Buffer.of(1)])
    assert.deepEqual(await team.serverSideEmitWithAck('sum', 1), [2])
    const [, remote] = await team.fetchSockets()
    const [original] = b.io.of('/team-1').sockets.values()
    assert.deepEqual([remote!.id, remote!.data], [original!.id, { n: 1 }])
    assert.deepEqual(remote!.handshake, JSON.parse(JSON.stringify(original!.handshake)))
    assert.deepEqual(other.events, [])
  })

  test('events from before the store is open are sent in order, and a closed server is not awaited', async (t) => {
    const db = await store(t)
    const a = await server(t, db)
    const far = await client(t, a.port)
    const opened = Promise.withResolvers<Store>()
    const b = await server(t, opened.promise)
    for (const name of ['1', '2', 'end']) b.io.emit(name)
    opened.resolve(db)
    assert.equal((await b.io.fetchSockets()).length, 1)
    await b.io.close()
    assert.deepEqual(names(await far.upTo('end')), ['1', '2', 'end'])
    assert.equal(await a.io.sockets.adapter.serverCount(), 1)
  })

  test('only a bounded number of events wait for a store that does not open', async (t) => {
    const db = await store(t)
    const opened = Promise.withResolvers<Store>()
    const { io, errors } = await server(t, opened.promise)
    for (let n = 0; n < 10_000; n++) io.emit('early')
    await setImmediate()
    const reported = errors.map(({ cause }) => (cause as { code: string }).code)
    await db.close()
    opened.resolve(db)
    assert.deepEqual(reported, ['OVERLOADED'])
  })

  test('a request does not wait for a server that closes meanwhile', async (t) => {
    const [a, b] = await pair(t, await store(t))
    b.io.on('ask', () => void b.io.close())
    assert.deepEqual(await a.io.serverSideEmitWithAck('ask'), [])
  })

  test('a token needs only grants on the prefix', async (t) => {
    const node = await memoryNode(t, { plugins: { 'event-stream': true, auth: { embedded: 'trusted' } } })
    const grants = [{ prefix: 'socket.io/', permissions: ['read', 'write', 'delete'] as const }]
    const { token } = await node.tokens.create({ name: 'chat', grants })
    const [a, b] = await pair(t, node.with({ token }), RECOVERY)
    const user = await client(t, a.port)
    b.io.emit('seen')
    await user.upTo('seen')
    await user.drop()
    await user.moveTo(b.port)
    assert.equal((await a.io.fetchSockets()).length, 1)
    assert.deepEqual([user.socket.recovered, ...a.errors, ...b.errors], [true])
  })

  test('namespaces cost no writes', async (t) => {
    const db = await store(t)
    const [a] = await pair(t, db)
    const before = await db.put('mark', 1)
    for (let n = 0; n < 100; n++) a.io.of(`/n${n}`)
    await setImmediate()
    assert.ok((await db.put('mark', 2)).revision - before.revision < 10)
  })

  for (const [mode, options] of Object.entries({ without: {}, with: RECOVERY })) {
    test(`what cannot be sent is reported, and local clients are served, ${mode} recovery`, async (t) => {
      const db = await store(t)
      const { io, port, errors } = await server(t, db, options)
      const near = await client(t, port)
      const reported = (pattern: RegExp): Promise<unknown> =>
        until(`the error ${pattern}`, () => errors.some(({ message }) => pattern.test(message)))
      const cycle: Record<string, unknown> = { bytes: Buffer.of(1) }
      cycle['self'] = cycle
      io.emit('cycle', cycle)
      await reported(/was not sent to the other servers: Converting circular/)
      io.emit('large', Buffer.alloc(2 ** 25))
      await near.upTo('large')
      await until('the size is reported', () =>
        errors.some(({ cause }) => /TOO_LARGE/.test((cause as { code: string }).code)),
      )
      await db.close()
      errors.length = 0
      io.emit('end')
      assert.deepEqual(names(await near.upTo('end')), ['large', 'end'])
      await reported(/was not sent/)
      await io.close()
    })
  }

  test('bad options are refused', async (t) => {
    const db = await store(t)
    for (const options of [{ prefix: 'chat' }, { heartbeatInterval: 5 }, { key: 'chat/' }])
      assert.throws(() => createAdapter(db, options), { code: 'INVALID_OPTION' })
  })
})

describe('connection state recovery', () => {
  test('another server restores the session, and sends each missed event once, during a slow middleware too', async (t) => {
    const [a, b] = await pair(t, await store(t), { connectionStateRecovery: { skipMiddlewares: false } })
    const user = await client(t, a.port)
    const id = user.socket.id!
    const first = a.io.sockets.sockets.get(id)!
    a.io.emit('seen')
    a.io.to('room').emit('before it joined')
    a.io.socketsJoin('room')
    await user.upTo('seen')
    await until('it has joined', () => first.rooms.has('room'))
    first.data = { user: 'ada' }
    await user.drop()
    await until('the server has noticed', () => first.disconnected)
    a.io.to('room').emit('missed', Buffer.of(1))
    a.io.except('room').emit('not for it')
    a.io.volatile.emit('volatile')
    b.io.use((_socket, next) => {
      b.io.once('passed', () => next())
      a.io.emit('held')
      a.io.serverSideEmit('passed')
    })
    await user.moveTo(b.port)
    a.io.emit('end')
    assert.deepEqual(names(await user.upTo('end')), ['seen', 'missed', 'held', 'end'])
    assert.deepEqual(user.events[1]![1], Buffer.of(1))
    assert.deepEqual([user.socket.recovered, user.socket.id], [true, id])
    assert.deepEqual(b.io.sockets.sockets.get(id)!.data, { user: 'ada' })
    assert.deepEqual([...a.errors, ...b.errors], [])
  })

  for (const close of [false, true]) {
    test(`the events of a socket arrive before its disconnect(${close})`, async (t) => {
      const { io, port } = await server(t, await store(t), RECOVERY)
      const user = await client(t, port)
      const socket = io.sockets.sockets.get(user.socket.id!)!
      socket.emit('seen')
      await user.upTo('seen')
      socket.emit('reason')
      socket.emit('bye')
      socket.disconnect(close)
      await until('the client is disconnected', () => user.socket.disconnected)
      assert.deepEqual(names(user.events), ['seen', 'reason', 'bye'])
    })
  }

  test('a client that is removed from a room while it recovers gets no more of its events', async (t) => {
    const [a, b] = await pair(t, await store(t), { connectionStateRecovery: { skipMiddlewares: false } })
    const user = await client(t, a.port)
    a.io.socketsJoin('room')
    a.io.emit('seen')
    await user.upTo('seen')
    await user.drop()
    await until('the server has noticed', () => a.io.sockets.sockets.size === 0)
    b.io.use((socket, next) => {
      if (!socket.recovered) return next()
      b.io.once('passed', () => next())
      a.io.socketsLeave('room')
      a.io.to('room').emit('secret')
      a.io.serverSideEmit('passed')
    })
    user.socket.io.reconnection(true).reconnectionDelay(1)
    await user.moveTo(b.port)
    a.io.to('room').emit('secret')
    a.io.emit('end')
    assert.deepEqual(names(await user.upTo('end')), ['seen', 'end'])
    assert.equal(user.socket.recovered, false)
  })

  test('a server that still has the earlier socket drops it', async (t) => {
    const db = await store(t)
    const [a, b] = await pair(t, db, RECOVERY)
    const [first, second] = [await client(t, a.port), await client(t, b.port)]
    a.io.emit('seen')
    await first.upTo('seen')
    await until('both are saved', async () => (await keysOf(db, 'socket.io/sessions/')).length === 2)
    const { _pid, _lastOffset, id } = first.socket as unknown as Record<string, string>
    second.socket.disconnect()
    Object.assign(second.socket, { _pid, _lastOffset })
    await second.moveTo(b.port)
    assert.equal(second.socket.recovered, true)
    assert.deepEqual(
      (await a.io.fetchSockets()).map((socket) => socket.id),
      [id],
    )
  })

  const ENDS: Record<string, (io: Server) => unknown> = {
    'was to be disconnected meanwhile': (io) => io.disconnectSockets(),
    'has missed too many events': (io) => {
      for (let n = 0; n < 17; n++) io.emit('large', Buffer.alloc(1_000_000))
    },
  }
  for (const [name, end] of Object.entries(ENDS)) {
    test(`a client that ${name} is not recovered`, async (t) => {
      const { io, port } = await server(t, await store(t), RECOVERY)
      const user = await client(t, port)
      io.emit('seen')
      await user.upTo('seen')
      await user.drop()
      await until('the server has noticed', () => io.sockets.sockets.size === 0)
      end(io)
      await user.moveTo(port)
      assert.deepEqual([user.socket.recovered, names(user.events)], [false, ['seen']])
    })
  }

  test('a client whose events are no longer kept is not recovered', async (t) => {
    const db = await store(t, 256 * 1024)
    const { io, port } = await server(t, db, RECOVERY)
    const user = await client(t, port)
    io.emit('seen')
    await user.upTo('seen')
    await user.drop()
    io.emit('lost')
    for (let n = 0; n < 100; n++) await db.put('other', 'x'.repeat(20_000))
    await user.moveTo((await server(t, db, RECOVERY)).port)
    assert.deepEqual([user.socket.recovered, names(user.events)], [false, ['seen']])
  })

  test('a session that the server has ended is not recovered', async (t) => {
    const db = await store(t)
    const { io, port, errors } = await server(t, db, RECOVERY)
    const user = await client(t, port)
    io.emit('seen')
    await user.upTo('seen')
    io.disconnectSockets()
    await until('the client is disconnected', () => user.socket.disconnected)
    await user.moveTo(port)
    assert.equal(user.socket.recovered, false)
    assert.deepEqual(errors, [])
  })
})
