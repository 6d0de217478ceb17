/**
 * How long a watch over HTTP lives: longer than any time limit, and no longer than its client, its server or
 * its node.
 */
import assert from 'node:assert/strict'
import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { once } from 'node:events'
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http'
import { type AddressInfo, connect } from 'node:net'
import { test, type TestContext } from 'node:test'
import { createGzip } from 'node:zlib'
import type { TelemetryEvents } from '../../../engine/plugin.ts'
import { type Concord, open } from '../../../runtime/index.ts'
import { api } from '../../support/http-api.ts'
import { atEnd } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { EventSourceClient } from './event-source.ts'

type Handler = (request: IncomingMessage, response: ServerResponse) => void

/** A node whose handler is mounted in a server of the application. */
async function mounted(
  t: TestContext,
  around: (handler: Handler) => Handler = (handler) => handler,
): Promise<{ db: Concord; server: Server; url: string }> {
  const plugins = { http: { listen: false, streams: 64 }, 'event-stream': true } as const
  const db = await open({ storage: 'memory', log: { level: 'silent' }, plugins })
  atEnd(t, () => db.close())
  const server = createServer(around(db.plugin('http').handler))
  t.after(() => {
    server.close()
    server.closeAllConnections()
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  return { db, server, url: `http://127.0.0.1:${(server.address() as AddressInfo).port}` }
}

const closed = (server: Server): Promise<unknown> => new Promise((resolve) => void server.close(resolve))

for (const order of ['the server first', 'the store first'] as const) {
  test(`an application that closes ${order} needs less than 10 s`, async (t) => {
    const { db, server, url } = await mounted(t)
    const source = new EventSourceClient(t, `${url}/api/v1/watch`)
    const lines = await fetch(`${url}/api/v1/watch`)
    const poll = fetch(`${url}/api/v1/watch?wait=5m`).catch(() => undefined)
    const reading = lines.text()
    await until('a message arrives', () => source.messages.length > 0)
    const beganMs = performance.now()
    if (order === 'the server first') await closed(server).then(() => db.close())
    else await db.close().then(() => closed(server))
    assert.ok(performance.now() - beganMs < 10_000)
    assert.match(await reading, /\n\{"error":\{"code":"STOPPED",.*\}\n$/)
    await poll
    assert.equal((source.named('bye')[0] as { readonly code: string }).code, 'STOPPED')
    assert.equal(source.isClosed, false, 'it looks for another node')
  })
}

test('timeouts apply only until the stream opens', async (t) => {
  const { db, server, url } = await mounted(t)
  server.requestTimeout = 300
  const source = new EventSourceClient(t, `${url}/api/v1/watch?timeout_ms=300&heartbeatMs=100`)
  // On a slow machine the first attempts may take too long.
  await until('a heartbeat arrives', () => source.named('heartbeat').length > 0)
  const { length } = source.connections
  await until('more heartbeats arrive', () => source.named('heartbeat').length > 10)
  await db.put('k', 1)
  await until('a key arrives', () => source.keys.length === 1)
  assert.equal(source.connections.length, length)
})

test('stream latency is the time to the first record', async (t) => {
  const { url } = await mounted(t)
  const opened: TelemetryEvents['call.opened'][] = []
  const finished: TelemetryEvents['call.finished'][] = []
  const hearOpened = (event: unknown): void => void opened.push(event as never)
  const hearFinished = (event: unknown): void => void finished.push(event as never)
  subscribe('concord.call.opened', hearOpened)
  subscribe('concord.call.finished', hearFinished)
  t.after(() => {
    unsubscribe('concord.call.opened', hearOpened)
    unsubscribe('concord.call.finished', hearFinished)
  })
  const source = new EventSourceClient(t, `${url}/api/v1/watch?heartbeatMs=100`)
  await until('more heartbeats arrive', () => source.named('heartbeat').length > 4)
  assert.deepEqual([opened.length, finished.length], [1, 0])
  source.close()
  await until('the call has finished', () => finished.length > 0)
  assert.deepEqual([opened[0]!.operation, finished[0]!.call], ['watch', opened[0]!.call])
  assert.ok(finished[0]!.durationMs > opened[0]!.durationMs + 400)
})

test('streams are exempt from the request limit, and end with their clients', async (t) => {
  const { db, url } = await api(t, { requests: 2 }, { plugins: { 'event-stream': true } })
  const sources = [1, 2, 3, 4].map(() => new EventSourceClient(t, `${url}/api/v1/watch`))
  await until('all streams are open', () => sources.every(({ marks }) => marks.length > 0))
  assert.equal((await fetch(`${url}/api/v1/kv`)).status, 200)
  const { stats } = db.plugin('event-stream')
  assert.equal(stats().watches, 4)
  for (const source of sources) source.close()
  await until('no watch is open', () => stats().watches === 0)
})

test('a slow client gets backpressure and delays no writer', async (t) => {
  const { db, url } = await mounted(t)
  const { hostname, port } = new URL(url)
  const socket = connect(Number(port), hostname)
  t.after(() => socket.destroy())
  socket.write('GET /api/v1/watch?after=0 HTTP/1.1\r\nHost: localhost\r\n\r\n')
  let heard = 0
  socket.on('data', (piece) => (heard += piece.length))
  await until('bytes arrive', () => heard > 0)
  socket.pause()
  const value = 'x'.repeat(100_000)
  for (let i = 0; i < 300; i++) await db.put(`k${i % 4}`, `${i} ${value}`)
  // Only as much of the 30 MB as the buffers on the way can hold.
  assert.ok(socket.bytesRead < 15e6, `${socket.bytesRead} bytes were sent`)
  socket.resume()
  await until('30 MB have arrived', () => heard > 30e6)
})

test('a server that compresses its responses passes on each event at once', async (t) => {
  /** Like middlewares that compress: `write` writes to the gzip stream, and `flush` empties it. */
  const compressing =
    (handler: Handler): Handler =>
    (request, response) => {
      const gzip = createGzip()
      const write = response.write.bind(response)
      const end = response.end.bind(response)
      gzip.on('data', (piece: Buffer) => write(piece))
      gzip.on('end', () => end())
      const setEncoding = (): void => {
        if (!response.headersSent) response.setHeader('content-encoding', 'gzip')
      }
      Object.assign(response, {
        write: (piece: Buffer) => {
          setEncoding()
          return gzip.write(piece)
        },
        end: (piece?: Buffer) => {
          setEncoding()
          if (piece === undefined) gzip.end()
          else gzip.end(piece)
        },
        flush: () => gzip.flush(),
      })
      handler(request, response)
    }
  const { db, url } = await mounted(t, compressing)
  const source = new EventSourceClient(t, `${url}/api/v1/watch`)
  await until('a message arrives', () => source.messages.length === 1)
  await db.put('k', 1)
  await until('a key arrives', () => source.keys.length === 1)
  assert.equal(source.connections[0]!.headers.get('content-encoding'), 'gzip')
})
