/** The adapter for Socket.IO in three processes that share a store, whose owner is killed. */
import assert from 'node:assert/strict'
import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { type TestContext, test } from 'node:test'
import { cleanEnvironment } from '../../support/cli/command.ts'
import { atEnd, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { client } from './socket.io-clients.ts'

const PROGRAM = `
  const { createAdapter } = require('concord-kv/adapters/socket.io')
  const storage = { dir: process.argv[1] }
  const db = require('concord-kv').open({ storage, shared: true, plugins: { 'event-stream': true }, log: { level: 'silent' } })
  const http = require('node:http').createServer()
  const io = new (require('socket.io').Server)(http, { connectionStateRecovery: {} })
  io.adapter(createAdapter(db, { heartbeatInterval: 500, onError() {} }))
  io.on('connection', (socket) => {
    socket.on('join', (room, done) => done(socket.join(room)))
    socket.on('say', (room, text) => io.to(room).emit(text))
    socket.on('servers', async (done) => done(await io.sockets.adapter.serverCount()))
    socket.on('sockets', async (done) => done((await io.in('room').fetchSockets()).map(({ id }) => id)))
    socket.on('saved', async (done) => {
      const sessions = await (await db).entries({ prefix: 'socket.io/sessions/' }).toArray()
      done(sessions.filter(({ value }) => value.json.includes('"room"')).length)
    })
  })
  process.on('disconnect', () => process.exit())
  db.then(() => http.listen(0, '127.0.0.1', () => process.send(http.address().port)))`

async function server(t: TestContext, dir: string): Promise<{ port: number; kill(): Promise<unknown> }> {
  const child = spawn(process.execPath, ['--input-type=commonjs', '-e', PROGRAM, dir], {
    cwd: new URL('../../..', import.meta.url),
    env: cleanEnvironment(),
    stdio: ['ignore', 'inherit', 'inherit', 'ipc'],
  })
  const exited = once(child, 'exit')
  const kill = (): Promise<unknown> => (child.kill('SIGKILL'), exited)
  atEnd(t, kill)
  const [port] = (await once(child, 'message')) as [number]
  return { port, kill }
}

test('no client misses an event when a server that also owns the store is killed', async (t) => {
  const dir = await temporary(t)
  const owner = await server(t, dir)
  const [second, third] = await Promise.all([server(t, dir), server(t, dir)])
  const [moving, speaker, listener] = [
    await client(t, owner.port),
    await client(t, second.port),
    await client(t, third.port),
  ]
  const all = [moving, speaker, listener]
  for (const { socket } of all) await socket.emitWithAck('join', 'room')
  const ask = (question: string): Promise<unknown> => speaker.socket.emitWithAck(question)
  await until('the sessions are saved', async () => (await ask('saved')) === 3)
  const ids = new Set(all.map(({ socket }) => socket.id))
  const texts = Array.from({ length: 200 }, (_, n) => `text ${n}`)

  for (const text of texts.slice(0, 100)) speaker.socket.emit('say', 'room', text)
  await until('the first event', () => moving.events.length > 0)
  await owner.kill()
  for (const text of texts.slice(100)) speaker.socket.emit('say', 'room', text)
  await until('the client has noticed', () => moving.socket.disconnected)
  await moving.moveTo(third.port)

  assert.equal(moving.socket.recovered, true)
  for (const each of all)
    assert.deepEqual(
      (await each.upTo('text 199')).map(([name]) => name),
      texts,
    )
  assert.deepEqual(new Set((await ask('sockets')) as string[]), ids)
  assert.equal(await ask('servers'), 2)
})

test('without its optional package, the entry loads, and createAdapter says what to install', () => {
  const program = `
    require('node:module').registerHooks({
      resolve: (name, context, next) => next(name === 'socket.io-adapter' ? 'not-installed' : name, context),
    })
    const { createAdapter } = require('concord-kv/adapters/socket.io')
    try { createAdapter(new Promise(() => {})) } catch (error) { console.log(error.code, error.message) }`
  const options = {
    cwd: new URL('../../..', import.meta.url),
    env: cleanEnvironment(),
    encoding: 'utf8',
  } as const
  const { stdout } = spawnSync(process.execPath, ['--input-type=commonjs', '-e', program], options)
  assert.match(stdout, /^PLUGIN_FAILED .* install socket\.io-adapter@2$/m)
})
