/** The adapter for Socket.IO writes no readable handshake or `socket.data` into the store. */
import assert from 'node:assert/strict'
import { readFile, readdir } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import { fileNode, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { member } from './socket.io-clients.ts'
import { RECOVERY, pair, server, store } from './socket.io-servers.ts'

const SECRET = 'the secret of a visitor'

test('answers and saved sessions arrive whole, and no file holds their secrets', async (t) => {
  const dir = await temporary(t)
  const db = await fileNode(t, dir, { plugins: { 'event-stream': true } })
  const [a, b] = await pair(t, db, RECOVERY)
  const user = await member(t, b, 'the lobby')
  const socket = b.io.sockets.sockets.get(user.socket.id!)!
  const data = { text: SECRET, bytes: Buffer.from(SECRET) }
  socket.data = data
  socket.handshake.auth['token'] = SECRET
  b.io.on('ask', (answer: (value: unknown) => void) => answer(socket.handshake.auth))

  const [remote] = await a.io.fetchSockets()
  assert.deepEqual([remote!.handshake.auth, remote!.data], [{ token: SECRET }, data])
  assert.deepEqual(await a.io.serverSideEmitWithAck('ask'), [{ token: SECRET }])
  await user.drop()
  await b.io.close()
  await user.moveTo(a.port)
  assert.deepEqual([user.socket.recovered, a.io.sockets.sockets.get(user.socket.id!)!.data], [true, data])
  await a.io.close()
  await db.close()

  const entries = await readdir(dir, { recursive: true, withFileTypes: true })
  const paths = entries.filter((entry) => entry.isFile()).map((file) => join(file.parentPath, file.name))
  const bytes = Buffer.concat(await Promise.all(paths.map((path) => readFile(path))))
  assert.deepEqual([bytes.includes('the lobby'), bytes.includes(SECRET)], [true, false])
  assert.deepEqual([...a.errors, ...b.errors], [])
})

test('a session is saved in the form of 0.1.4 only while such a server is running', async (t) => {
  const db = await store(t)
  const a = await server(t, db, RECOVERY)
  const user = await member(t, a, 'the lobby')
  const socket = a.io.sockets.sockets.get(user.socket.id!)!
  socket.data = SECRET
  let number = 0
  async function saveAfter(message: object, room: string): Promise<string> {
    const json = JSON.stringify({ nsp: '', ...message })
    await db.publish('socket.io/all', { json, marker: '', buffers: [], from: 'old', number: ++number })
    const count = room === 'beside' ? 2 : 1
    await until('it has arrived', async () => (await a.io.sockets.adapter.serverCount()) === count)
    await socket.join(room)
    const saved = async () => JSON.stringify(await db.entries({ prefix: 'socket.io/sessions/' }).toArray())
    await until('the session is saved', async () => (await saved()).includes(room))
    return saved()
  }
  const heartbeat = { type: 'heartbeat', since: 0, ttlMs: 600_000, isRollCall: false }
  assert.ok((await saveAfter(heartbeat, 'beside')).includes(SECRET))
  assert.ok(!(await saveAfter({ type: 'farewell' }, 'alone')).includes(SECRET))
})
