/**
 * The headers of a watch over HTTP: those of all routes, and those that keep its events from being delayed.
 */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer, get, type IncomingMessage, type ServerResponse } from 'node:http'
import { connect, createServer as createServer2 } from 'node:http2'
import type { AddressInfo } from 'node:net'
import { test } from 'node:test'
import { api } from '../../support/http-api.ts'
import { memoryNode } from '../../support/node.ts'

const ORIGIN = 'https://app.example'
const EVENTS = { accept: 'text/event-stream', origin: ORIGIN }

const portOf = (server: { address(): unknown }): number => (server.address() as AddressInfo).port

test('streams have CORS and rate headers, also on reconnect', async (t) => {
  const options = { corsOrigins: [ORIGIN], rateLimit: 1000 }
  const { url } = await api(t, options, { plugins: { 'event-stream': true } })
  const namesOf = async (path: string, headers: Record<string, string>): Promise<string[]> => {
    const abort = new AbortController()
    const response = await fetch(url + path, { headers, signal: abort.signal })
    assert.equal(response.headers.get('access-control-allow-origin'), ORIGIN)
    abort.abort()
    return [...response.headers.keys()].filter((name) =>
      /^(access-control|ratelimit|x-ratelimit|vary)/.test(name),
    )
  }
  const expected = await namesOf('/api/v1/kv', EVENTS)
  assert.ok(expected.some((name) => name.includes('ratelimit')))
  assert.deepEqual(await namesOf('/api/v1/watch', EVENTS), expected)
  assert.deepEqual(await namesOf('/api/v1/watch', { ...EVENTS, 'last-event-id': '0' }), expected)
  // Errors that are sent as events have them too, because a page could not read them otherwise.
  assert.deepEqual(await namesOf('/api/v1/watch?after=99', EVENTS), expected)

  const preflight = await fetch(`${url}/api/v1/watch`, {
    method: 'OPTIONS',
    headers: {
      origin: ORIGIN,
      'access-control-request-method': 'GET',
      'access-control-request-headers': 'last-event-id',
    },
  })
  assert.equal(preflight.status, 204)
  assert.match(preflight.headers.get('access-control-allow-headers')!, /last-event-id/i)
})

test('a stream keeps headers that the application has set, and adds no `Connection`', async (t) => {
  const db = await memoryNode(t, { plugins: { http: { listen: false }, 'event-stream': true } })
  const { handler } = db.plugin('http')
  let keptAlive: unknown[] = []
  let sent: ServerResponse | undefined
  const server = createServer((request, response) => {
    response.setHeader('x-request-id', 'r1')
    sent = response
    const { socket } = request
    socket.setKeepAlive = (...given: unknown[]) => {
      keptAlive = given
      return socket
    }
    handler(request, response)
  })
  t.after(() => {
    server.close()
    server.closeAllConnections()
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const request = get({
    port: portOf(server),
    path: '/api/v1/watch',
    headers: EVENTS,
  })
  const [response] = (await once(request, 'response')) as [IncomingMessage]
  const { 'x-request-id': id, 'content-type': type } = response.headers
  assert.deepEqual([id, type], ['r1', 'text/event-stream'])
  // node:http itself sends the header to the client.
  assert.equal(sent!.getHeader('connection'), undefined)
  // A client that has vanished does not respond to probes, so its stream ends.
  assert.deepEqual(keptAlive, [true, 30_000])
  response.destroy()
})

test('an HTTP/2 server reports no unsupported header, and can stream', async (t) => {
  const db = await memoryNode(t, { plugins: { http: { listen: false }, 'event-stream': true } })
  const server = createServer2(db.plugin('http').handler as never)
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const warnings: Error[] = []
  const hear = (warning: Error): void => void warnings.push(warning)
  process.on('warning', hear)
  const client = connect(`http://127.0.0.1:${portOf(server)}`)
  t.after(() => {
    process.off('warning', hear)
    client.destroy()
    server.close()
  })
  const stream = client.request({ ':path': '/api/v1/watch', ...EVENTS }).setEncoding('utf8')
  const [headers] = (await once(stream, 'response')) as [Record<string, string>]
  assert.deepEqual([headers['content-type'], headers['connection']], ['text/event-stream', undefined])
  let text = ''
  stream.on('data', (piece: string) => (text += piece))
  await once(stream, 'data')
  await db.put('k', 1)
  while (!text.includes('"key":"k"')) await once(stream, 'data')
  const ended = once(stream, 'end')
  await db.close()
  await ended
  assert.match(text, /event: bye\n/)
  // A closed node sends `Connection: close` to clients of HTTP/1.1.
  const late = client.request({ ':path': '/api/v1/watch', ...EVENTS }).setEncoding('utf8')
  const [refusal] = (await once(late, 'data')) as [string]
  assert.match(refusal, /^retry: \d+\nevent: bye\n/)
  assert.deepEqual(warnings, [])
})
