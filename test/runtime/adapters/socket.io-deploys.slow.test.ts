/** The adapter for Socket.IO while servers come and go, and with messages of any size. */
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { describe, test } from 'node:test'
import { createEmitter } from '../../../runtime/adapters/socket.io.ts'
import { PartJoiner, type Published, split } from '../../../runtime/adapters/socket.io/parts.ts'
import { type Store, connect } from '../../../runtime/index.ts'
import { systemPorts } from '../../../runtime/system/system-ports.ts'
import { memoryNode, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { client } from './socket.io-clients.ts'
import { RECOVERY, delayable, names, pair, server, store, withMethods } from './socket.io-servers.ts'
import { keysOf } from './support.ts'

const plugins = { 'event-stream': true }

describe('large messages', () => {
  for (const [valueBytes, size] of [
    [2 ** 20, 2 ** 22],
    [1024, 20_000],
  ] as const) {
    test(`events and answers are split and keep their order, with values of ${valueBytes} bytes`, async (t) => {
      const db = await memoryNode(t, { plugins, limits: { valueBytes } })
      const [a, b] = await pair(t, db)
      const far = await client(t, b.port)
      const data = { text: '€\n'.repeat(size), bytes: randomBytes(size) }
      a.io.emit('large', data)
      a.io.emit('small')
      assert.deepEqual(await far.upTo('small'), [['large', data], ['small']])
      createEmitter(db).emit('emitted', data.bytes)
      assert.deepEqual((await far.upTo('emitted'))[2], ['emitted', data.bytes])
      b.io.sockets.sockets.get(far.socket.id!)!.data = data.bytes
      assert.deepEqual((await a.io.fetchSockets())[0]!.data, data.bytes)
      assert.deepEqual([...a.errors, ...b.errors], [])
    })
  }

  test('a request whose answer is above the limit fails with that reason', async (t) => {
    const [a, b] = await pair(t, await store(t))
    b.io.on('ask', (answer) => answer(Buffer.alloc(2 ** 25)))
    await assert.rejects(a.io.serverSideEmitWithAck('ask'), /could not send its answer: .* at most 33554432/)
  })

  test('an event that lacks a part is dropped, and later ones arrive', async (t) => {
    const db = await store(t)
    const b = await server(t, db)
    const far = await client(t, b.port)
    await b.io.fetchSockets()
    let calls = 0
    const publish: Store['publish'] = (...given) =>
      ++calls === 2 ? Promise.reject(new Error('lost')) : db.publish(...given)
    const errors: Error[] = []
    const emitter = createEmitter(withMethods(db, { publish }), { onError: (error) => errors.push(error) })
    for (const name of ['broken', 'whole']) emitter.emit(name, Buffer.alloc(2 ** 21))
    assert.deepEqual([names(await far.upTo('whole')), errors.length, b.errors.length], [['whole'], 1, 1])
  })

  test('a client whose server has dropped an incomplete event is not recovered', async (t) => {
    const db = await store(t)
    // The server loses the first part. The sender does not know that, so it publishes no notice of the loss.
    const subscribe = (channel: string, fn: (...given: unknown[]) => unknown, options: object): unknown =>
      db.subscribe<Published>(channel, (one, info) => one.part?.index !== 0 && fn(one, info), options)
    const b = await server(t, withMethods(db, { subscribe } as never), RECOVERY)
    const user = await client(t, b.port)
    await b.io.fetchSockets()
    const emitter = createEmitter(db)
    emitter.emit('large', Buffer.alloc(2 ** 21))
    emitter.emit('later')
    await user.upTo('later')
    await user.drop()
    await until('the server has noticed', () => b.io.sockets.sockets.size === 0)
    await user.moveTo(b.port)
    assert.deepEqual([user.socket.recovered, names(user.events)], [false, ['later']])
  })

  test('the parts of a sender that has fallen silent are freed', () => {
    const envelope = { from: 'a', number: 1, json: '"text"', marker: '', buffers: [] }
    const [first, last] = split(envelope, 8)
    for (const [silentMs, expected] of [
      [1000, envelope],
      [16_000, 'lost'],
    ] as const) {
      const joiner = new PartJoiner()
      joiner.add(first!)
      joiner.expire(systemPorts.clock.monotonicMs() + silentMs)
      assert.deepEqual(joiner.add(last!), expected)
    }
  })
})

describe('the servers that must answer', () => {
  test('servers that start and close neither replace an answer nor are awaited', async (t) => {
    const db = await store(t)
    const slow = delayable(db)
    const [a, b] = [await server(t, db), await server(t, slow.db)]
    await b.io.fetchSockets()
    ;(await client(t, b.port)).socket.on('ask', (answer) => answer('yes'))
    slow.hold()
    const calls: Promise<unknown>[] = []
    const ask = (): unknown => calls.push(a.io.timeout(30_000).emitWithAck('ask'))
    for (let n = 0; n < 5; n++) {
      const third = await server(t, db)
      ask()
      await third.io.sockets.adapter.serverCount()
      ask()
      await Promise.all([third.io.close(), ask()])
    }
    slow.release()
    assert.deepEqual(
      await Promise.all(calls),
      calls.map(() => ['yes']),
    )
    assert.deepEqual(await b.io.local.timeout(5000).emitWithAck('ask'), ['yes'])
  })

  test('servers that start in a full store know each other', async (t) => {
    const db = await memoryNode(t, { plugins, limits: { memoryBytes: 2 ** 20 } })
    let keys = 0
    for (const size of [10_000, 1]) while (await db.put(`k${keys++}`, 'x'.repeat(size)).catch(() => false));
    const a = await server(t, db)
    await client(t, a.port)
    await a.io.fetchSockets()
    const b = await server(t, db)
    assert.equal((await b.io.fetchSockets()).length, 1)
    await client(t, b.port)
    assert.equal((await a.io.fetchSockets()).length, 2)
    assert.deepEqual(await keysOf(db, 'socket.io/servers/'), [])
  })

  test('a server whose key is gone is still awaited', async (t) => {
    const db = await store(t)
    const slow = delayable(db)
    const [a, b] = [await server(t, db), await server(t, slow.db)]
    await b.io.fetchSockets()
    slow.hold()
    await db.deleteMany(await keysOf(db, 'socket.io/servers/'))
    await assert.rejects(a.io.timeout(100).fetchSockets(), /timeout reached/)
    slow.release()
  })

  test('a server that starts after an outage waits for those whose keys have expired', async (t) => {
    const db = await store(t)
    const slow = delayable(db)
    const put: Store['put'] = (key, ...rest) => db.put(key.includes('/servers/') ? 'expired' : key, ...rest)
    const a = await server(t, withMethods(slow.db, { put }))
    await client(t, a.port)
    await a.io.fetchSockets()
    slow.hold()
    const b = await server(t, db)
    await assert.rejects(b.io.timeout(200).fetchSockets(), /timeout reached/)
    slow.release()
    assert.equal((await b.io.fetchSockets()).length, 1)
  })

  test('a request that cannot be sent fails, and a local one needs no store', async (t) => {
    const db = await store(t)
    const [a] = await pair(t, db)
    await assert.rejects(a.io.serverSideEmitWithAck('ask', 1n), /BigInt/)
    ;(await client(t, a.port)).socket.on('ask', (answer) => answer('yes'))
    await db.close()
    assert.deepEqual(await a.io.local.timeout(5000).emitWithAck('ask'), ['yes'])
  })

  test('a server that subscribes after a request is not awaited', async (t) => {
    const db = await store(t)
    // This makes the first server keep its requests open for a roll call.
    await db.put('socket.io/started/killed', true)
    const a = await server(t, db)
    const asked = a.io.fetchSockets()
    await a.io.sockets.adapter.serverCount()
    await db.publish('barrier', 1)
    await server(t, db)
    assert.deepEqual(await asked, [])
    await until('the key is deleted', async () => !(await db.get('socket.io/started/killed')))
  })

  test('a server that has closed its store has sent its events, and is not awaited', async (t) => {
    const dir = await temporary(t)
    const a = await server(t, await memoryNode(t, { plugins, storage: { dir } }))
    const near = await client(t, a.port)
    const db = await connect(dir)
    const b = await server(t, db)
    await b.io.fetchSockets()
    b.io.emit('last', Buffer.alloc(2 ** 22))
    await db.close()
    assert.equal((await a.io.fetchSockets()).length, 1)
    assert.deepEqual(names(await near.upTo('last')), ['last'])
  })
})

describe('recovery on another server', () => {
  test('clients share one reading of the history, which has split events, too', async (t) => {
    const db = await store(t)
    const a = await server(t, db, RECOVERY)
    const users = await Promise.all(Array.from({ length: 10 }, () => client(t, a.port)))
    a.io.emit('seen')
    for (const user of users) await user.upTo('seen')
    await a.io.close()
    createEmitter(db).emit('missed', Buffer.alloc(2 ** 20))
    await db.publish('barrier', 1)
    let readings = 0
    const subscribe: Store['subscribe'] = (channel, handler, options) => {
      if (options?.after !== undefined) readings++
      return db.subscribe(channel, handler, options)
    }
    const b = await server(t, withMethods(db, { subscribe }), RECOVERY)
    await until('all have noticed', () => users.every(({ socket }) => socket.disconnected))
    await Promise.all(users.slice(1).map((user) => user.moveTo(b.port)))
    await users[0]!.moveTo(b.port)
    for (const { socket, events } of users)
      assert.deepEqual([socket.recovered, names(events)], [true, ['seen', 'missed']])
    assert.equal(readings, 1)
  })

  test('a client that has been idle for longer than the history lasts recovers', async (t) => {
    const db = await store(t, 256 * 1024)
    const a = await server(t, db, RECOVERY)
    const user = await client(t, a.port)
    a.io.emit('seen')
    await user.upTo('seen')
    for (let n = 0; n < 100; n++) await db.put('other', 'x'.repeat(20_000))
    await a.io.fetchSockets()
    await user.drop()
    await a.io.close()
    await user.moveTo((await server(t, db, RECOVERY)).port)
    assert.equal(user.socket.recovered, true)
  })

  test('an event that reaches the store after its client has moved is not repeated', async (t) => {
    const db = await store(t)
    const slow = delayable(db)
    const [a, b] = [await server(t, slow.db, RECOVERY), await server(t, db, RECOVERY)]
    const user = await client(t, a.port)
    await until('the session is saved', async () => (await keysOf(db, 'socket.io/sessions/')).length === 1)
    slow.hold()
    a.io.emit('early')
    await user.upTo('early')
    await user.drop()
    await user.moveTo(b.port)
    b.io.emit('moved')
    await user.upTo('moved')
    slow.release()
    await a.io.fetchSockets()
    user.socket.once('ping', (answer) => answer())
    await b.io.timeout(5000).emitWithAck('ping')
    // The server sends this to the lost connection, so the next recovery starts at the client's offset.
    const dropped = user.drop()
    b.io.emit('missed')
    await dropped
    await user.moveTo(b.port)
    a.io.emit('end')
    assert.deepEqual(
      [names(await user.upTo('end')), user.socket.recovered],
      [['early', 'moved', 'ping', 'missed', 'end'], true],
    )
  })

  test('a server that has missed messages gives its clients new sessions', async (t) => {
    const db = await store(t, 256 * 1024)
    let stall = Promise.resolve()
    const subscribe: Store['subscribe'] = (channel, handler, options) =>
      db.subscribe(channel, (message, info) => (handler(message as never, info), stall), options)
    const { io, port, errors } = await server(t, withMethods(db, { subscribe }), RECOVERY)
    const user = await client(t, port)
    io.emit('seen')
    await Promise.all([user.upTo('seen'), io.fetchSockets()])
    const resumed = Promise.withResolvers<void>()
    stall = resumed.promise
    for (let n = 0; n < 100; n++) {
      createEmitter(db).to('others').emit('bulk', 'x'.repeat(50_000))
      await db.put('barrier', n)
    }
    resumed.resolve()
    await until('the client is disconnected', () => user.socket.disconnected)
    assert.match(errors[0]!.message, /may have been lost/)
    await user.moveTo(port)
    assert.equal(user.socket.recovered, false)
    io.emit('again')
    await user.upTo('again')
    await user.drop()
    await user.moveTo(port)
    assert.equal(user.socket.recovered, true)
  })

  test('a client that reaches a closing server keeps its session, and misses nothing', async (t) => {
    const db = await store(t)
    const slow = delayable(db)
    const a = await server(t, slow.db, { connectionStateRecovery: { skipMiddlewares: false } })
    const b = await server(t, db, RECOVERY)
    const user = await client(t, a.port)
    a.io.emit('seen')
    await user.upTo('seen')
    await user.drop()
    a.io.emit('before')
    const arrived = new Promise<() => void>((resolve) => a.io.use((_, next) => resolve(next)))
    user.socket.connect()
    const pass = await arrived
    slow.hold()
    a.io.serverSideEmit('delays the close')
    const closed = Promise.all([
      a.io.close(),
      new Promise((resolve) => user.socket.io.once('close', resolve)),
    ])
    pass()
    await new Promise(setImmediate)
    b.io.emit('during')
    await db.publish('barrier', 1)
    slow.release()
    await closed
    await user.moveTo(b.port)
    assert.deepEqual([user.socket.recovered, names(user.events)], [true, ['seen', 'before', 'during']])
  })

  test('an abandoned attempt to recover leaves no client connected without a socket', async (t) => {
    const { io, port } = await server(t, await store(t), {
      connectionStateRecovery: { skipMiddlewares: false },
    })
    const user = await client(t, port)
    io.emit('seen')
    await user.upTo('seen')
    await user.drop()
    const attempts: (() => void)[] = []
    io.use((_, next) => attempts.push(next) > 1 && next())
    user.socket.connect()
    await until('the first attempt waits', () => attempts.length === 1)
    await user.drop()
    await until('its connection is closed', () => io.engine.clientsCount === 0)
    await user.moveTo(port)
    attempts[0]!()
    await until('the client is disconnected', () => user.socket.disconnected)
    assert.equal(io.sockets.sockets.size, 0)
  })

  test('a client whose events were displaced by those of others is not recovered', async (t) => {
    const { io, port } = await server(t, await store(t), RECOVERY)
    const user = await client(t, port)
    io.emit('seen')
    await user.upTo('seen')
    await user.drop()
    io.emit('displaced')
    for (let n = 0; n < 9; n++) {
      io.to('others').emit('bulk', Buffer.alloc(2 ** 23))
      await io.fetchSockets()
    }
    await user.moveTo(port)
    assert.equal(user.socket.recovered, false)
  })

  test('io.close() sends the events that are queued for a client', async (t) => {
    const { io, port } = await server(t, await store(t), RECOVERY)
    const user = await client(t, port)
    await io.fetchSockets()
    io.local.emit('large', Buffer.alloc(2 ** 23))
    await new Promise(setImmediate)
    io.emit('last')
    await io.close()
    await until('the client is disconnected', () => user.socket.disconnected)
    assert.deepEqual(names(user.events), ['large', 'last'])
  })
})

describe('createEmitter', () => {
  test('reaches rooms, namespaces and servers, also if its store is closed in the same tick', async (t) => {
    const dir = await temporary(t)
    const { io, port } = await server(t, await memoryNode(t, { plugins, storage: { dir } }))
    const told = new Promise((resolve) => io.of('/admin').on('told', resolve))
    const [one, other, admin] = [
      await client(t, port),
      await client(t, port),
      await client(t, port, '/admin'),
    ]
    await io.fetchSockets()
    const db = connect(dir)
    const emitter = createEmitter(db)
    emitter.in(one.socket.id!).socketsJoin(['room'])
    emitter.to('room').compress(false).emit('in', Buffer.of(1))
    emitter.except('room').emit('out')
    emitter.socketsLeave('room')
    emitter.to('room').volatile.emit('nobody')
    emitter.of('admin').emit('admin')
    emitter.of('/admin').serverSideEmit('told', 7)
    emitter.disconnectSockets()
    await (await db).close()
    await until('both are disconnected', () => one.socket.disconnected && other.socket.disconnected)
    assert.deepEqual([one.events, other.events], [[['in', Buffer.of(1)]], [['out']]])
    assert.deepEqual([await admin.upTo('admin'), await told], [[['admin']], 7])
    assert.equal(await io.sockets.adapter.serverCount(), 1)
  })

  test('refuses what would break a client', async (t) => {
    const emitter = createEmitter(await store(t))
    assert.throws(() => emitter.emit('disconnect'), /event: found "disconnect"/)
    assert.throws(() => emitter.emit(undefined as never), { code: 'INVALID_ARGUMENT' })
    assert.throws(() => emitter.emit('ask', () => {}), /no acknowledgements/)
  })
})
