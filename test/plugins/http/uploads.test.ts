// Bodies that may take longer than the timeout of a request, as long as data arrives.
import assert from 'node:assert/strict'
import { type IncomingMessage, createServer, request } from 'node:http'
import type { AddressInfo, Socket } from 'node:net'
import { type TestContext, suite, test } from 'node:test'

import { isTimeoutOfUpload, uploadOf } from '../../../plugins/http/server/uploads.ts'
import { ManualClock } from '../../support/clock.ts'

const reply = { raw: {}, removeHeader() {} }

/** A server whose time limit for a request has passed once it reads the body; what it finds, and a client that sends one. */
async function uploading(t: TestContext, clock: ManualClock) {
  const late = Promise.withResolvers<void>()
  const found = Promise.withResolvers<string>()
  const read = async (raw: IncomingMessage): Promise<string> => {
    let text = ''
    for await (const chunk of uploadOf({ raw } as never, reply as never, clock)) text += String(chunk)
    return text
  }
  const limits = { requestTimeout: 0, headersTimeout: 0, connectionsCheckingInterval: 10 }
  const server = createServer(limits, (incoming, response) => {
    read(incoming).then(found.resolve, found.reject)
    server.requestTimeout = 1
    response.flushHeaders()
    found.promise.then(
      () => response.end(),
      () => response.destroy(),
    )
  })
  server.on('clientError', (error, socket) => {
    if (isTimeoutOfUpload(error, socket as Socket)) late.resolve()
    else socket.destroy()
  })
  await new Promise<void>((resolve) => void server.listen(0, '127.0.0.1', resolve))
  const { port } = server.address() as AddressInfo
  const client = request({ port, host: '127.0.0.1', method: 'PUT' })
  client.on('error', () => undefined)
  client.on('response', (response) => response.resume())
  t.after(() => {
    client.destroy()
    server.closeAllConnections()
    server.close()
  })
  client.write('first ')
  return { client, late: late.promise, found: found.promise }
}

suite('an upload', () => {
  test('continues after the timeout of a request', async (t) => {
    const { client, late, found } = await uploading(t, new ManualClock())
    await late
    client.end('second')
    assert.equal(await found, 'first second')
  })

  test('ends when its client sends nothing for 30 s', async (t) => {
    const clock = new ManualClock()
    const { late, found } = await uploading(t, clock)
    await late
    clock.tick(29_000)
    clock.tick(2000)
    await assert.rejects(found, { code: 'REQUEST_TIMEOUT', message: /nothing has arrived for 30 s/ })
  })
})
