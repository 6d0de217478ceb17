/** What the adapter for Socket.IO saves of a session, and which events a recovered session gets. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createEmitter } from '../../../runtime/adapters/socket.io.ts'
import type { Store } from '../../../runtime/index.ts'
import { stopSystemClock } from '../../support/clock.ts'
import { until } from '../../support/until.ts'
import { member } from './socket.io-clients.ts'
import { RECOVERY, names, pair, server, store, withMethods } from './socket.io-servers.ts'

const saved = async (db: Store): Promise<string> =>
  JSON.stringify(await db.entries({ prefix: 'socket.io/sessions/' }).toArray())

test('leaving a room is saved without a heartbeat', async (t) => {
  const clock = stopSystemClock(t)
  const db = await store(t)
  const a = await server(t, db, RECOVERY)
  await member(t, a, 'the lobby')
  await clock.advanceUntil('the room is saved', async () => (await saved(db)).includes('the lobby'), 0)
  a.io.socketsLeave('the lobby')
  await clock.advance(0)
  await a.io.fetchSockets()
  assert.doesNotMatch(await saved(db), /the lobby/)
})

test('a session whose last state could not be saved is not recovered with an earlier one', async (t) => {
  const db = await store(t)
  const a = await server(t, db, RECOVERY)
  const user = await member(t, a, 'the lobby')
  await until('the room is saved', async () => (await saved(db)).includes('the lobby'))
  a.io.sockets.sockets.get(user.socket.id!)!.data = 'x'.repeat(2 ** 21)
  await user.drop()
  await until('the failure is reported', () => a.errors.length > 0)
  await user.moveTo(a.port)
  assert.equal(user.socket.recovered, false)
})

test('a session does not get back a room that it has left, if two overlapping saves have failed', async (t) => {
  const db = await store(t)
  const held: (() => void)[] = []
  let isSlow = false
  const put: Store['put'] = async (key, ...rest) => {
    if (isSlow && key.includes('/sessions/')) await new Promise<void>((resolve) => void held.push(resolve))
    return db.put(key, ...rest)
  }
  const a = await server(t, withMethods(db, { put }), RECOVERY)
  const user = await member(t, a, 'the lobby')
  await until('the room is saved', async () => (await saved(db)).includes('the lobby'))
  const socket = a.io.sockets.sockets.get(user.socket.id!)!
  isSlow = true
  socket.data = 'x'.repeat(2 ** 21)
  await socket.leave('the lobby')
  await until('the first save has begun', () => held.length > 0)
  await user.drop()
  await until('the second save has begun', () => a.io.sockets.sockets.size === 0 && held.length > 1)
  isSlow = false
  for (const release of held) release()
  await until('the outdated session is deleted', async () => !(await saved(db)).includes('the lobby'))
  await user.moveTo(a.port)
  assert.deepEqual([user.socket.recovered, a.io.sockets.adapter.rooms.has('the lobby')], [false, false])
})

test('a client gets no local event from before it came to the server', async (t) => {
  const [a, b] = await pair(t, await store(t), RECOVERY)
  const user = await member(t, a, 'room')
  await user.drop()
  await until('the server has noticed', () => a.io.sockets.sockets.size === 0)
  b.io.local.emit('local')
  await user.moveTo(b.port)
  a.io.emit('end')
  assert.deepEqual([names(await user.upTo('end')), user.socket.recovered], [['seen', 'end'], true])
})

test('a client whose local event was displaced is not recovered, also if the backlog was full before', async (t) => {
  const a = await server(t, await store(t), RECOVERY)
  const fillBacklog = (): unknown => a.io.local.to('others').emit('bulk', Buffer.alloc(2 ** 26))
  fillBacklog()
  const user = await member(t, a, 'room')
  await a.io.fetchSockets()
  await user.drop()
  await until('the server has noticed', () => a.io.sockets.sockets.size === 0)
  a.io.local.emit('displaced')
  fillBacklog()
  await user.moveTo(a.port)
  assert.equal(user.socket.recovered, false)
})

test('an event in the history that lacks a part ends the sessions before it', async (t) => {
  const db = await store(t)
  const a = await server(t, db, RECOVERY)
  const user = await member(t, a, 'room')
  await user.drop()
  await a.io.close()
  let calls = 0
  // The emitter does not learn of the loss, and so sends no notice.
  const publish: Store['publish'] = async (...given) =>
    ++calls === 2 ? { revision: 0 } : db.publish(...given)
  createEmitter(withMethods(db, { publish })).emit('broken', Buffer.alloc(2 ** 20))
  await db.publish('barrier', 1)
  const b = await server(t, db, RECOVERY)
  await user.moveTo(b.port)
  assert.deepEqual([user.socket.recovered, ...b.errors], [false])
})

test('a client gets its missed events, also if a middleware clears `recovered`', async (t) => {
  const a = await server(t, await store(t), { connectionStateRecovery: { skipMiddlewares: false } })
  const user = await member(t, a, 'room')
  await user.drop()
  await until('the server has noticed', () => a.io.sockets.sockets.size === 0)
  a.io.use((socket, next) => {
    Object.assign(socket, { recovered: false })
    next()
  })
  a.io.emit('missed')
  await user.moveTo(a.port)
  a.io.emit('end')
  assert.deepEqual(names(await user.upTo('end')), ['seen', 'missed', 'end'])
})
