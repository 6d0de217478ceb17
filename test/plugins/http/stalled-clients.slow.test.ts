// Clients that stop reading or sending must not make a closing node wait for the time limit of its plugins.
import { once } from 'node:events'
import { createServer } from 'node:http'
import { type AddressInfo, connect, type Socket } from 'node:net'
import { type TestContext, test } from 'node:test'
import { CONNECT_PATH, CONNECT_PROTOCOL } from '../../../engine/plugin.ts'
import { stopSystemClock } from '../../support/clock.ts'
import { memoryNode } from '../../support/node.ts'
import { until } from '../../support/until.ts'

/** Sends `request`, and stops reading once `expected` has arrived. */
async function stall(t: TestContext, port: number, request: string, expected: string): Promise<Socket> {
  const socket = connect(port, '127.0.0.1').on('error', () => undefined)
  t.after(() => socket.destroy())
  socket.write(request)
  await new Promise((resolve) =>
    socket.on('data', (bytes) => bytes.includes(expected) && resolve(socket.pause())),
  )
  return socket
}

const head = (line: string, ...headers: string[]): string =>
  [`${line} HTTP/1.1`, 'host: localhost', ...headers, '', ''].join('\r\n')

const HALF_SENT = `${head('PUT /api/v1/kv/half', 'content-type: application/json', 'content-length: 100000', 'expect: 100-continue')}{"value":`

test('a closing node disconnects clients that have stalled, also in a mounted handler', async (t) => {
  // The node's time limits never pass, so `close` resolves only if the sockets' own timeouts end the clients.
  stopSystemClock(t)
  const plugins = { 'event-stream': true, http: { port: 0, host: '127.0.0.1' } }
  const db = await memoryNode(t, { plugins, limits: { valueBytes: 16 * 2 ** 20 } })
  await db.put('large', 'x'.repeat(15_000_000))
  const { url, handler } = db.plugin('http')
  const server = createServer(handler).listen(0, '127.0.0.1')
  t.after(() => server.close())
  await once(server, 'listening')
  for (const port of [Number(new URL(url!).port), (server.address() as AddressInfo).port]) {
    await stall(t, port, head('GET /api/v1/watch?key=large&snapshot=true'), 'xxxx')
    await stall(t, port, head('GET /api/v1/kv/large'), 'xxxx')
    await stall(t, port, HALF_SENT, '100 Continue')
  }
  const upgrade = head(`GET ${CONNECT_PATH}`, 'connection: upgrade', `upgrade: ${CONNECT_PROTOCOL}`)
  await stall(t, Number(new URL(url!).port), upgrade, '101 Switching')
  let isClosed = false
  void db.close().then(() => (isClosed = true))
  await until('the node has closed', () => isClosed)
})

test('a closing node disconnects a client that keeps sending slowly, before its time limit', async (t) => {
  const clock = stopSystemClock(t)
  const db = await memoryNode(t, { plugins: { http: { port: 0, host: '127.0.0.1' } } })
  const socket = await stall(t, Number(new URL(db.plugin('http').url!).port), HALF_SENT, '100 Continue')
  const sending = setInterval(() => socket.write(' '), 20)
  t.after(() => clearInterval(sending))
  let isClosed = false
  void db.close().then(() => (isClosed = true))
  await until('the node waits for the client', () => clock.delaysMs.includes(8000))
  await clock.advance(8000)
  await until('the node has closed', () => isClosed)
})
