/** A Socket.IO server of another build beside one of this build, as during a deploy. */
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { mkdtemp, rm } from 'node:fs/promises'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { pathToFileURL } from 'node:url'
import { Server } from 'socket.io'
import { io as dial } from 'socket.io-client'
import type * as Adapter from '../../../runtime/adapters/socket.io.ts'
import type * as Concord from '../../../runtime/index.ts'
import { until } from '../../support/until.ts'

const TIMEOUT_MS = 60_000

async function start(build: string, dir: string, errors: Error[]) {
  const load = (file: string) => import(pathToFileURL(resolve(build, 'dist/runtime', file)).href)
  const { open } = (await load('index.js')) as typeof Concord
  const { createAdapter } = (await load('adapters/socket.io.js')) as typeof Adapter
  const db = await open({
    storage: { dir },
    shared: true,
    plugins: { 'event-stream': true },
    log: { level: 'error' },
  })
  const http = createServer()
  const adapter = createAdapter(db.with({ timeoutMs: TIMEOUT_MS }), {
    onError: (error) => errors.push(error),
  })
  const io = new Server(http, { connectionStateRecovery: {}, adapter })
  await once(http.listen(0, '127.0.0.1'), 'listening')
  const uri = `http://127.0.0.1:${(http.address() as AddressInfo).port}`
  const visitor = dial(uri, { forceNew: true, reconnection: false, transports: ['websocket'] })
  const news: unknown[] = []
  visitor.on('news', (data) => news.push(data)).on('ask', (answer) => answer('yes'))
  await until('the visitor is connected', () => visitor.connected)
  return { db, io, uri, visitor, news }
}

/** Throws unless events and requests pass both ways, and a client of the server of `from` recovers on the other. */
export async function checkSocketIo(from: string): Promise<void> {
  const dir = await mkdtemp(join(tmpdir(), 'concord-upgrade-'))
  const errors: Error[] = []
  const earlier = await start(from, dir, errors)
  const current = await start(join(import.meta.dirname, '../../..'), dir, errors)
  const sent: unknown[] = []
  for (const { io } of [earlier, current]) {
    await until('the other server is known', async () => (await io.sockets.adapter.serverCount()) === 2)
    // The large event is published in parts.
    for (const size of [1, 2 ** 21]) {
      sent.push({ bytes: randomBytes(size) })
      io.emit('news', sent.at(-1))
    }
    assert.equal((await io.timeout(TIMEOUT_MS).fetchSockets()).length, 2)
    assert.deepEqual(await io.timeout(5000).emitWithAck('ask'), ['yes', 'yes'])
  }
  assert.deepEqual([earlier.news, current.news], [sent, sent])

  // A client takes the last string of an event for its offset, also the name `ask`.
  current.io.emit('news', 'last')
  await until('the last event', () => earlier.news.includes('last'))
  await earlier.io.close()
  current.io.emit('news', 'missed')
  const { visitor } = earlier
  await until('the visitor is disconnected', () => visitor.disconnected)
  Object.assign(visitor.io, { uri: current.uri })
  visitor.connect()
  await until('the visitor has moved', () => visitor.connected)
  assert.deepEqual([visitor.recovered, earlier.news, errors], [true, [...sent, 'last', 'missed'], []])

  await current.io.close()
  for (const { db } of [current, earlier]) await db.close()
  await rm(dir, { recursive: true })
}
