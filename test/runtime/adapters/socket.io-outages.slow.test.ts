/** The adapter for Socket.IO while its store is away or refuses messages, and while a server closes. */
import assert from 'node:assert/strict'
import { type TestContext, describe, test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import type { Server } from 'socket.io'
import { type SocketIoEmitter, createEmitter } from '../../../runtime/adapters/socket.io.ts'
import { ConcordError, type Store, connect } from '../../../runtime/index.ts'
import { stopSystemClock } from '../../support/clock.ts'
import { atEnd, memoryNode, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { client, member } from './socket.io-clients.ts'
import { RECOVERY, delayable, names, pair, server, store, withMethods } from './socket.io-servers.ts'
import { keysOf } from './support.ts'

/** Two servers whose node can stop and start, on a stopped clock. */
async function withOutage(t: TestContext, options: Parameters<typeof pair>[2]) {
  const clock = stopSystemClock(t)
  const config = { plugins: { 'event-stream': true }, storage: { dir: await temporary(t) } }
  let node = await memoryNode(t, config)
  const db = await connect(config.storage.dir)
  const [a, b] = await pair(t, db, options)
  const finish = async (work: Promise<unknown>): Promise<void> => {
    let hasEnded = false
    await Promise.all([
      work.finally(() => (hasEnded = true)),
      clock.advanceUntil('it ends', () => hasEnded, 100),
    ])
  }
  const closeAtEnd = (): void =>
    atEnd(t, () => finish(Promise.all([a.io.close(), b.io.close()]).then(() => db.close())))
  closeAtEnd()
  await a.io.fetchSockets()
  const start = async (): Promise<void> => {
    node = await memoryNode(t, config)
    closeAtEnd()
  }
  const pass = async (seconds: number): Promise<void> => {
    for (let n = 0; n < seconds; n++) await clock.advance(1000)
  }
  return { clock, db, a, b, finish, pass, start, stop: () => node.close() }
}

/** A store that refuses all messages while `code` is set. */
function refusing(db: Store): { db: Store; code: ConcordError['code'] | undefined } {
  const publish: Store['publish'] = (...given) =>
    state.code ? Promise.reject(new ConcordError(state.code, 'refused')) : db.publish(...given)
  const state: ReturnType<typeof refusing> = { db: withMethods(db, { publish }), code: undefined }
  return state
}

describe('an outage of the store', () => {
  test('a request outlasts a failed listing of the servers, and its timeout says what is missing', async (t) => {
    const clock = stopSystemClock(t)
    const db = await store(t)
    let isDown = false
    const entries: Store['entries'] = (options) => (isDown ? assert.fail('down') : db.entries(options))
    const slow = delayable(db)
    const [a, b] = [await server(t, withMethods(db, { entries })), await server(t, slow.db)]
    await b.io.fetchSockets()
    slow.hold()
    const ended = [
      assert.rejects(a.io.timeout(600).fetchSockets(), /only 0 responses received out of 1/),
      assert.rejects(b.io.timeout(600).fetchSockets(), /the other servers are not known yet/),
    ]
    await db.publish('barrier', 1)
    await clock.advance(0)
    isDown = true
    await clock.advance(500)
    await clock.advance(100)
    slow.release()
    await Promise.all(ended)
  })

  test('a server still waits for those that it could not hear meanwhile', async (t) => {
    const clock = stopSystemClock(t)
    const db = await store(t)
    const slow = delayable(db)
    const put: Store['put'] = (key, ...rest) => db.put(key.includes('/servers/') ? 'expired' : key, ...rest)
    const a = await server(t, db)
    await a.io.fetchSockets()
    await (await server(t, withMethods(slow.db, { put }))).io.fetchSockets()
    slow.hold()
    await clock.advance(10_000)
    const count = await a.io.sockets.adapter.serverCount()
    slow.release()
    assert.equal(count, 2)
  })

  test('events and commands arrive afterwards, once and in order, but no request or volatile event', async (t) => {
    const { clock, db, a, b, pass, start, stop } = await withOutage(t, RECOVERY)
    const [user, banned] = [await member(t, b, 'room'), await member(t, b, 'banned')]
    await stop()
    a.io.emit('first')
    a.io.volatile.emit('volatile')
    a.io.timeout(1000).emit('request', () => {})
    a.io.in('banned').disconnectSockets()
    createEmitter(db).emit('emitted')
    await pass(20)
    a.io.emit('last')
    await start()
    await clock.advanceUntil('the last event', () => user.events.at(-1)![0] === 'last', 20)
    assert.deepEqual(names(user.events), ['seen', 'first', 'emitted', 'last'])
    await until('the ban has arrived', () => banned.socket.disconnected)
  })

  test('after the recovery time, a client that lacks an event gets a new session', async (t) => {
    const options = { connectionStateRecovery: { maxDisconnectionDuration: 8000 } }
    const { clock, a, b, finish, pass, start, stop } = await withOutage(t, options)
    const user = await member(t, b, 'room')
    await stop()
    a.io.to('room').emit('lost')
    await pass(20)
    await start()
    await clock.advanceUntil('the client is disconnected', () => user.socket.disconnected, 20)
    await finish(user.moveTo(b.port))
    assert.deepEqual([user.socket.recovered, names(user.events)], [false, ['seen']])
  })

  test('io.close() gives up its requests and events after 5 s, and the others are told later', async (t) => {
    const { clock, a, b, pass, start, stop } = await withOutage(t, RECOVERY)
    const user = await member(t, b, 'room')
    await stop()
    a.io.emit('lost')
    const ended = [assert.rejects(a.io.fetchSockets(), /has closed/), a.io.close()]
    await pass(5)
    await Promise.all(ended)
    await pass(20)
    await start()
    await clock.advanceUntil('the client is disconnected', () => user.socket.disconnected, 20)
    assert.deepEqual(names(user.events), ['seen'])
  })

  for (const first of ['io', 'db'] as const) {
    test(`a shutdown that begins with ${first}.close() waits for one deadline of the store`, async (t) => {
      const { clock, db, a, b, finish, stop } = await withOutage(t, RECOVERY)
      await b.io.close()
      await stop()
      a.io.emit('lost')
      const startMs = clock.monotonicMs()
      await finish(first === 'io' ? a.io.close().then(() => db.close()) : db.close())
      const tookMs = clock.monotonicMs() - startMs
      assert.ok(tookMs < 9500, `${tookMs} ms`)
    })
  }
})

describe('an event that is given up', () => {
  for (const code of ['VALUE_TOO_LARGE', 'OVERLOADED', 'FORBIDDEN'] as const) {
    test(`for ${code} ends the sessions, but only a command closes connections`, async (t) => {
      const db = await store(t)
      const cut = refusing(db)
      const [a, b] = [await server(t, cut.db, RECOVERY), await server(t, db, RECOVERY)]
      const [user, banned] = [await member(t, b, 'room'), await member(t, b, 'banned')]
      const saved = async (): Promise<number> => (await keysOf(db, 'socket.io/sessions/')).length
      await until('the sessions are saved', async () => (await saved()) === 2)
      cut.code = code
      a.io.emit('lost')
      a.io.in('banned').disconnectSockets()
      await setImmediate()
      cut.code = undefined
      a.io.emit('end')
      await until('the event or a disconnect', () => user.events.length === 2 || user.socket.disconnected)
      assert.deepEqual(names(user.events), ['seen', 'end'])
      await until('the ban has closed its connection', () => banned.socket.disconnected)
      await until('the sessions are deleted', async () => (await saved()) === 0)
      await user.drop()
      for (const each of [user, banned]) await each.moveTo(a.port)
      assert.deepEqual([user.socket.recovered, banned.socket.recovered], [false, false])
    })
  }

  test('ends only the sessions that lack it, on every server', async (t) => {
    const db = await store(t)
    const cut = refusing(db)
    const [a, b] = [await server(t, cut.db, RECOVERY), await server(t, db, RECOVERY)]
    const [near, far, other] = [
      await member(t, a, 'room'),
      await member(t, b, 'room'),
      await member(t, b, 'other'),
    ]
    const away = [await member(t, b, 'room'), await member(t, b, 'room'), await member(t, b, 'room')]
    for (const user of away) await user.drop()
    cut.code = 'CONNECTION_LOST'
    // A room counts once towards the bound of a notice.
    for (let n = 0; n < 100; n++) a.io.to('empty'.padEnd(1000)).emit('lost')
    a.io.to('room').emit('lost')
    await near.upTo('lost')
    cut.code = undefined
    a.io.emit('end')
    await until('the client is disconnected', () => far.socket.disconnected)
    assert.deepEqual(names(far.events), ['seen'])
    for (const user of [near, other]) await user.upTo('end').then(() => user.drop())
    for (const user of [near, other, far]) await user.moveTo(b.port)
    for (const [at, { port }] of [a, b, await server(t, db, RECOVERY)].entries()) await away[at]!.moveTo(port)
    assert.deepEqual(
      [near, other, far, ...away].map(({ socket }) => socket.recovered),
      [true, true, false, false, false, false],
    )
  })

  test('ends a session on its sender while the notice waits for an earlier one', async (t) => {
    const db = await store(t)
    let answered = Promise.resolve()
    const cut = refusing(
      withMethods(db, {
        publish: (...given) => db.publish(...given).then((result) => answered.then(() => result)),
      }),
    )
    const [a, b] = [await server(t, cut.db, RECOVERY), await server(t, db, RECOVERY)]
    const user = await member(t, b, 'room')
    await user.drop()
    const gate = Promise.withResolvers<void>()
    answered = gate.promise
    cut.code = 'OVERLOADED'
    for (const room of ['other', 'room']) a.io.to(room).emit('lost')
    cut.code = undefined
    await user.moveTo(a.port)
    gate.resolve()
    assert.equal(user.socket.recovered, false)
  })

  test('ends all sessions of its namespace if it has no rooms, also among other losses', async (t) => {
    const db = await store(t)
    const a = await server(t, db, RECOVERY)
    a.io.of('/other')
    const [user, other] = [await member(t, a, 'room'), await client(t, a.port, '/other')]
    const cut = refusing(db)
    const emitter = createEmitter(cut.db, { onError() {} })
    cut.code = 'CONNECTION_LOST'
    for (const audience of [emitter.to('one'), emitter, emitter.to('two')]) audience.emit('lost')
    await setImmediate()
    cut.code = undefined
    emitter.of('/other').emit('end')
    await other.upTo('end')
    await until('the client is disconnected', () => user.socket.disconnected)
  })

  const FLOODS: Record<string, (io: SocketIoEmitter, n: number) => unknown> = {
    rooms: (io, n) => io.to(String(n).padEnd(1000)).emit('lost'),
    namespaces: (io, n) => io.of(`/n${n}`).emit('lost'),
  }
  for (const [name, emit] of Object.entries(FLOODS)) {
    test(`an idle emitter that has lost events of too many ${name} ends all sessions`, async (t) => {
      const clock = stopSystemClock(t)
      const db = await store(t)
      const a = await server(t, db, RECOVERY)
      const [user, away] = [await member(t, a, 'room'), await member(t, a, 'room')]
      await away.drop()
      const cut = refusing(db)
      const emitter = createEmitter(cut.db, { onError() {} })
      cut.code = 'CONNECTION_LOST'
      for (let n = 0; n < 110; n++) emit(emitter, n)
      await setImmediate()
      cut.code = undefined
      await clock.advance(1000)
      await until('the client is disconnected', () => user.socket.disconnected)
      await away.moveTo(a.port)
      assert.equal(away.socket.recovered, false)
    })
  }

  test('leaves all clients connected if recovery is off', async (t) => {
    const db = await store(t)
    const cut = refusing(db)
    const user = await member(t, await server(t, db), 'room')
    const emitter = createEmitter(cut.db, { onError() {} })
    cut.code = 'CONNECTION_LOST'
    emitter.to('room').emit('lost')
    await setImmediate()
    cut.code = undefined
    emitter.to('room').emit('end')
    assert.deepEqual(names(await user.upTo('end')), ['seen', 'end'])
  })
})

describe('io.close()', () => {
  /** Counts the sockets twice in a row when one disconnects, and emits the counts. */
  const checkPresence = (io: Server): unknown =>
    io.on('connection', (socket) =>
      socket.on('disconnect', async () => {
        const count = (): Promise<unknown> => io.fetchSockets().then(({ length }) => length, String)
        io.emit('left', await count(), await count())
      }),
    )

  test('lets the handlers of disconnect ask and emit, also on two servers at once', async (t) => {
    const db = await store(t)
    const closing = await pair(t, db)
    const witness = await client(t, (await server(t, db)).port)
    for (const { io, port } of closing) {
      checkPresence(io)
      await client(t, port)
    }
    await Promise.all(closing.map(({ io }) => io.close()))
    await until('both have emitted', () => witness.events.length === 2)
    assert.deepEqual(
      witness.events,
      closing.map(() => ['left', 1, 1]),
    )
  })

  test('still leaves the cluster if another server never answers', async (t) => {
    const clock = stopSystemClock(t)
    const db = await store(t)
    const slow = delayable(db)
    const [a, b] = [await server(t, db), await server(t, slow.db)]
    await b.io.fetchSockets()
    slow.hold()
    const ended = [assert.rejects(a.io.serverSideEmitWithAck('ask'), /has closed/), a.io.close()]
    await setImmediate()
    await clock.advance(4000)
    slow.release()
    await Promise.all(ended)
    assert.equal(await b.io.sockets.adapter.serverCount(), 1)
  })
})
