// Requests that offer HTTP/2 to an application's own server, whose only `upgrade` listener is that of the plugin.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer, type IncomingMessage, type RequestListener, type ServerResponse } from 'node:http'
import { createServer as createTlsServer } from 'node:https'
import { type AddressInfo, connect } from 'node:net'
import { Readable } from 'node:stream'
import { buffer, text } from 'node:stream/consumers'
import { describe, test, type TestContext } from 'node:test'
import { connect as connectTls } from 'node:tls'
import type { RouteCall } from '../../../engine/plugin.ts'
import type { Config } from '../../../runtime/index.ts'
import { createAuthority } from '../../support/certificates.ts'
import { api, routeOf } from '../../support/http-api.ts'
import { until } from '../../support/until.ts'

const authority = createAuthority('ca')
const certificate = authority.issueForHost('localhost')

const headOf = (line: string, ...headers: string[]): string =>
  [`${line} HTTP/1.1`, 'Host: localhost', ...headers, '', ''].join('\r\n')
const offering = (line: string, ...headers: string[]): string =>
  headOf(line, 'Connection: Upgrade, HTTP2-Settings', 'Upgrade: h2c', 'HTTP2-Settings: AAMAAABk', ...headers)
const put = (...headers: string[]): string =>
  offering('PUT /api/v1/kv/a', 'Content-Type: application/json', ...headers)

const BODY = '{"value":"grüße"}'
const LENGTH = `Content-Length: ${Buffer.byteLength(BODY)}`
const CHUNKED = 'Transfer-Encoding: chunked'
const CHUNKS = '9\r\n{"value":\r\na\r\n"grüße"}\r\n0\r\nX-Sum: 7\r\n\r\n'
const FRAMINGS = [
  ['Content-Length', LENGTH, BODY],
  ['chunks', CHUNKED, CHUNKS],
] as const
const LAST_GET = headOf('GET /api/v1/kv/a', 'Connection: close')

const statusesIn = (responses: string): number[] =>
  [...responses.matchAll(/HTTP\/1\.1 (\d+)/g)].map(([, status]) => Number(status))

for (const scheme of ['http', 'https']) {
  /** Starts a server, and connects to it. The application's route `/own` is served by `route`. */
  const mounted = async (t: TestContext, route?: RequestListener, config?: Config) => {
    const { db } = await api(t, { listen: false }, config)
    const http = db.plugin('http')
    const server = scheme === 'http' ? createServer() : createTlsServer(certificate)
    server.on('request', (request: IncomingMessage, response: ServerResponse) =>
      request.url === '/own' ? route!(request, response) : http.handler(request, response),
    )
    server.on('upgrade', http.upgrade)
    await once(server.listen(0, '127.0.0.1'), 'listening')
    const place = { host: '127.0.0.1', port: (server.address() as AddressInfo).port }
    const tcp = connect(place)
    const socket =
      scheme === 'http' ? tcp : connectTls({ socket: tcp, servername: 'localhost', ca: authority.cert })
    t.after(() => {
      socket.destroy()
      server.close()
    })
    let received = ''
    socket.setEncoding('utf8').on('data', (chunk: string) => (received += chunk))
    socket.on('error', () => undefined)
    return {
      db,
      server,
      socket,
      tcp,
      receive: (pattern: RegExp) => until(`${pattern} arrives`, () => pattern.test(received)),
      allResponses: () => until('the connection is closed', () => socket.closed).then(() => received),
    }
  }

  describe(`an offer of HTTP/2 over ${scheme}`, () => {
    for (const [framing, header, body] of FRAMINGS) {
      test(`keeps its body with ${framing}, and the requests behind it`, async (t) => {
        const { db, socket, allResponses } = await mounted(t)
        socket.write(headOf('GET /livez') + put(header) + body + offering('GET /api/v1/kv/a') + LAST_GET)
        assert.deepEqual(statusesIn(await allResponses()), [200, 200, 200, 200])
        assert.equal(await db.get('a'), 'grüße')
      })

      test(`keeps a late body with ${framing}, and announces the end of the connection`, async (t) => {
        const { db, server, socket, allResponses } = await mounted(t)
        socket.write(put(header) + body.slice(0, 5))
        await once(server, 'request')
        socket.write(body.slice(5) + headOf('DELETE /api/v1/kv/a'))
        const responses = await allResponses()
        assert.deepEqual(statusesIn(responses), [200])
        assert.match(responses, /\r\nconnection: close\r\n/i)
        assert.equal(await db.get('a'), 'grüße')
      })
    }

    test('announces the end of the connection after a late upload too', async (t) => {
      const handle = async ({ stream }: RouteCall) => void (await text(stream!))
      const route = { path: '/upload', method: 'PUT', hasStream: true, handle }
      const { server, socket, allResponses } = await mounted(t, undefined, routeOf(route))
      socket.write(offering('PUT /api/v1/upload', LENGTH))
      await once(server, 'request')
      socket.write(BODY)
      assert.match(await allResponses(), /^HTTP\/1\.1 200 [^]*\r\nconnection: close\r\n/i)
    })

    test('keeps its trailers', async (t) => {
      const { socket, receive } = await mounted(t, (request, response) => {
        request.resume().once('end', () => response.end(`sum ${request.trailers['x-sum']}`))
      })
      socket.write(offering('POST /own', CHUNKED) + CHUNKS)
      await receive(/sum 7$/)
    })

    test('is told to continue', async (t) => {
      const { db, socket, receive, allResponses } = await mounted(t)
      socket.write(put(LENGTH, 'Expect: 100-continue'))
      await receive(/100 Continue/)
      socket.write(BODY)
      assert.deepEqual(statusesIn(await allResponses()), [100, 200])
      assert.equal(await db.get('a'), 'grüße')
    })

    test("can be refused by the application's checkContinue", async (t) => {
      const { server, socket, allResponses } = await mounted(t)
      server.on('checkContinue', (_request, response: ServerResponse) => response.writeHead(413).end())
      socket.write(put(LENGTH, 'Expect: 100-continue'))
      assert.deepEqual(statusesIn(await allResponses()), [413])
    })

    test('with a late body waits for the response before it', async (t) => {
      const earlier = Promise.withResolvers<ServerResponse>()
      const { db, socket, receive, allResponses } = await mounted(t, (_request, response) =>
        earlier.resolve(response),
      )
      socket.write(headOf('GET /own') + put(LENGTH))
      const response = await earlier.promise
      response.writeHead(202).end()
      await receive(/202/)
      socket.write(BODY)
      assert.deepEqual(statusesIn(await allResponses()), [202, 200])
      assert.equal(await db.get('a'), 'grüße')
    })

    test('may have a body and a response that exceed the buffers', async (t) => {
      const { socket, allResponses } = await mounted(t, (request, response) => {
        void buffer(request).then((body) => Readable.from([body, body, 'end']).pipe(response))
      })
      const body = '~'.repeat(1_000_000)
      socket.write(offering('POST /own', `Content-Length: ${body.length}`) + body)
      const responses = await allResponses()
      assert.equal(responses.length - responses.replaceAll(body, '').length, 2 * body.length)
      assert.match(responses.slice(-20), /end\r\n0\r\n\r\n$/)
    })

    test('is aborted if its client resets the connection during the body', async (t) => {
      const { server, socket, tcp } = await mounted(t, () => undefined)
      socket.write(offering('POST /own', LENGTH))
      const [request, response] = (await once(server, 'request')) as [IncomingMessage, ServerResponse]
      tcp.resetAndDestroy()
      await assert.rejects(text(request), { code: 'ECONNRESET' })
      await until('the response is closed', () => response.closed)
    })

    test('has its response closed if its client leaves after a late body', async (t) => {
      const { server, socket } = await mounted(t, () => undefined)
      socket.write(offering('POST /own', LENGTH))
      const [request, response] = (await once(server, 'request')) as [IncomingMessage, ServerResponse]
      socket.write(BODY)
      assert.equal(await text(request), BODY)
      socket.end()
      await until('the response is closed', () => response.closed)
    })

    test('does not end the process if another listener ignores it and the client resets', async (t) => {
      const { server, socket, tcp } = await mounted(t)
      socket.write(put(LENGTH))
      const stream = await new Promise<Readable>((resolve) =>
        server.on('upgrade', (_request, wrapper: Readable) => resolve(wrapper)),
      )
      tcp.resetAndDestroy()
      await until('the connection is closed', () => stream.closed)
    })
  })
}
