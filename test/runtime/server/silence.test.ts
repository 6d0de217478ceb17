// A node disconnects a client that stops in the middle of a frame, and no client that is only idle.

import assert from 'node:assert/strict'
import { Socket } from 'node:net'
import { test } from 'node:test'
import { CONTROL } from '../../../engine/calls/internal.ts'
import type { OpenNode } from '../../../runtime/lifecycle/embedded-node.ts'
import { RawClient } from '../../support/endpoint.ts'
import { fileNode, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'

test('a client that stops in the middle of a frame is disconnected', async (t) => {
  const node = await fileNode(t, await temporary(t))
  const path = (node as OpenNode)[CONTROL].socketPath!
  const [stopped, idle] = [new RawClient(t, path), new RawClient(t, path)]
  await Promise.all([stopped.sendHello(), idle.sendHello()])
  const setTimeout = Object.getOwnPropertyDescriptor(Socket.prototype, 'setTimeout')!
    .value as Socket['setTimeout']
  t.mock.method(Socket.prototype, 'setTimeout', function (this: Socket, ms: number) {
    return setTimeout.call(this, Math.min(ms, 10))
  })
  stopped.socket.write(Uint8Array.of(9, 0, 0, 0, 2))
  await until('the node has closed the connection', () => stopped.socket.destroyed)
  idle.send({ id: 1, head: { method: 'progress' }, values: [] })
  assert.ok(await idle.message(({ id }) => id === 1))
})
