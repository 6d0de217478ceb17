/** A node keeps nothing of a request that has ended, and its responses cause no warning of Node.js. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:http'
import { type AddressInfo, connect, type Socket } from 'node:net'
import { test, type TestContext } from 'node:test'
import { definePlugin } from '../../../engine/plugin.ts'
import type { Config } from '../../../runtime/index.ts'
import { collect, untilFreed } from '../../support/garbage.ts'
import { memoryNode } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { noteWarnings } from '../../support/warnings.ts'

const plugins = {
  http: { listen: false },
  'event-stream': true,
  coordination: true,
  prometheus: { port: 0 },
} as const

/** A node behind a server of the application, whose middleware listens to each response, as loggers do. */
async function mounted(t: TestContext, config: Config = { plugins }) {
  const db = await memoryNode(t, config)
  const responses: Record<string, WeakRef<object>> = {}
  const server = createServer((request, response) => {
    responses[`${request.url} ${request.headers.accept}`] = new WeakRef(response)
    response.on('close', () => undefined)
    db.plugin('http').handler(request, response)
  })
  t.after(() => server.close().closeAllConnections())
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const { port } = server.address() as AddressInfo
  const send = (target: string, accept = 'application/json'): Socket => {
    const socket = connect(port, '127.0.0.1')
    socket.write(`GET ${target} HTTP/1.1\r\nhost: 127.0.0.1:${port}\r\naccept: ${accept}\r\n\r\n`)
    return socket
  }
  return { db, server, responses, send }
}

test('a watch over HTTP causes no warning, and is freed when its client leaves', async (t) => {
  const warnings = noteWarnings(t)
  const { db, responses, send } = await mounted(t)
  const streams = ['text/event-stream', 'application/x-ndjson'].map((type) => send('/api/v1/watch', type))
  for (const [head] of await Promise.all(streams.map((socket) => once(socket, 'data'))))
    assert.match(String(head), /^HTTP\/1.1 200/)
  const poll = send('/api/v1/watch?wait=5m')
  await until('the long poll waits', () => db.plugin('event-stream').stats().watches === 3)
  for (const socket of [...streams, poll]) socket.destroy()
  await until('the watches have ended', () => db.plugin('event-stream').stats().watches === 0)
  await untilFreed(responses)
  assert.deepEqual(await warnings(), [])
})

test('a watch over HTTP that the node has answered or refused is freed', async (t) => {
  const { db, responses, send } = await mounted(t)
  await db.put('a', 1)
  for (const [query, status] of [
    ['after=0&wait=5m', /^HTTP\/1.1 200/],
    ['after=99', /^HTTP\/1.1 4/],
  ] as const) {
    const socket = send(`/api/v1/watch?${query}`)
    assert.match(String(await once(socket, 'data')), status)
    socket.destroy()
  }
  await untilFreed(responses)
})

test('the signal of a route whose work outlasts its response aborts when the node closes', async (t) => {
  let signal: AbortSignal | undefined
  const accepting = definePlugin({
    name: 'accepting',
    version: '1.0.0',
    apiVersion: 1,
    setup(ctx) {
      ctx.routes.add({
        method: 'GET',
        path: '/accepting',
        summary: 'start work',
        tag: 'work',
        permission: 'public',
        responses: { 200: { description: 'started' } },
        handle(call) {
          signal = call.signal
          return {}
        },
      })
    },
  })
  const config = { use: [accepting], plugins: { http: plugins.http, accepting: true } as never }
  const { db, send } = await mounted(t, config)
  const socket = send('/api/v1/accepting')
  assert.match(String(await once(socket, 'data')), /^HTTP\/1.1 200/)
  socket.destroy()
  await collect()
  assert.equal(signal?.aborted, false)
  await db.close()
  assert.equal(signal.aborted, true)
})

test('a closing server of the application does not wait for the connection of a watch', async (t) => {
  const { server, send } = await mounted(t)
  server.keepAliveTimeout = 600_000
  await once(send('/api/v1/watch', 'application/x-ndjson'), 'data')
  let isClosed = false
  server.close(() => (isClosed = true))
  await until('the server has closed', () => isClosed)
})
