// A response that is sent before the whole body has arrived can be read by clients that first send all of it,
// as Python does: they get no broken pipe.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect } from 'node:net'
import { test, type TestContext } from 'node:test'
import { api, routeOf } from '../../support/http-api.ts'

/** More than all buffers on the way. */
const MANY = 32 * 1024 * 1024
const PIECE = Buffer.alloc(256 * 1024, 'x')

/** Sends the head and the whole body, and only then reads: the status, and whether the connection ended properly. */
async function sendAll(t: TestContext, url: string, head: readonly string[], isChunked: boolean) {
  const socket = connect(Number(new URL(url).port), '127.0.0.1')
  t.after(() => socket.destroy())
  const errors: unknown[] = []
  socket.on('error', (error) => errors.push(error))
  socket.pause()
  const length = isChunked ? 'Transfer-Encoding: chunked' : `Content-Length: ${MANY}`
  socket.write([...head, 'Host: localhost', length, '', ''].join('\r\n'))
  for (let sent = 0; sent < MANY && errors.length === 0; sent += PIECE.length) {
    const piece = isChunked ? [`${PIECE.length.toString(16)}\r\n`, PIECE, '\r\n'] : [PIECE]
    for (const part of piece) await new Promise((resolve) => void socket.write(part, resolve))
  }
  let text = ''
  socket.on('data', (piece) => (text += piece.toString()))
  socket.resume()
  if (!socket.closed) await once(socket, 'close')
  return { status: /^HTTP\/1\.1 (\d+)/.exec(text)?.[1], text, errors }
}

test('a client that sends its whole body first can read why it was refused', async (t) => {
  const upload = routeOf({
    path: '/uploads',
    method: 'POST',
    hasStream: true,
    handle: async ({ stream }: { readonly stream: AsyncIterable<unknown> }) => {
      for await (const _ of stream) throw new TypeError('after the first piece')
    },
  } as never)
  const { url, db } = await api(t, { bodyBytes: 64 * 1024 }, upload)
  const json = 'Content-Type: application/json'
  for (const isChunked of [false, true]) {
    for (const [head, expected] of [
      [['PUT /api/v1/kv/a HTTP/1.1', json], '413'],
      [['PUT /api/v1/kv/a HTTP/1.1', 'Content-Type: a/b'], '415'],
      [['POST /api/v1/uploads HTTP/1.1', json], '500'],
      [['PUT /api/v1/kv/a HTTP/1.1', json, `X: ${'x'.repeat(20_000)}`], '431'],
    ] as const) {
      const { status, text, errors } = await sendAll(t, url, head, isChunked)
      assert.deepEqual([status, errors], [expected, []], `${head[0]} ${isChunked}`)
      assert.ok(text.endsWith('}'), text)
    }
  }
  const response = await fetch(`${url}/api/v1/kv/a`, {
    method: 'PUT',
    headers: { 'content-type': 'application/json' },
    body: Buffer.alloc(MANY, 'x'),
  })
  assert.deepEqual(
    [response.status, ((await response.json()) as { error: { code: string } }).error.code],
    [413, 'PAYLOAD_TOO_LARGE'],
  )
  await db.close()
})
