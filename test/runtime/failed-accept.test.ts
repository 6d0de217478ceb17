import assert from 'node:assert/strict'
import { Server } from 'node:net'
import { test } from 'node:test'
import { fileNode, temporary } from '../support/node.ts'

test('no server of a node ends the process when it fails to accept connections', async (t) => {
  const listen = t.mock.method(Server.prototype, 'listen')
  await fileNode(t, await temporary(t), { plugins: { http: { port: 0 }, prometheus: { port: 0 } } })
  const servers = listen.mock.calls.map((call) => call.this as Server).filter((server) => server.listening)
  assert.ok(
    servers.length >= 3,
    `found ${servers.length} servers, expected those for clients, HTTP and metrics`,
  )
  const error = Object.assign(new Error('accept ENOBUFS'), { code: 'ENOBUFS', syscall: 'accept' })
  // Twice, because a listener may be for one event. Without a listener `emit` throws.
  for (const server of [...servers, ...servers]) assert.ok(server.emit('error', error))
})
