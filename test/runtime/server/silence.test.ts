// A node disconnects a client that stops in the middle of a frame, and no client that is only idle.

import assert from 'node:assert/strict'
import { Socket } from 'node:net'
import { test } from 'node:test'
import { Writer } from '../../../core/codec/bytes.ts'
import { CONTROL } from '../../../engine/calls/store/internal.ts'
import type { OpenNode } from '../../../runtime/lifecycle/embedded-node.ts'
import { LENGTH_BYTES, MIN_PART_BYTES, writePartHeader } from '../../../runtime/protocol/frame-parts.ts'
import { RawClient, bytesOf } from '../../support/endpoint.ts'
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

test('a client whose application is busy between two parts of a frame stays connected', async (t) => {
  const node = await fileNode(t, await temporary(t))
  const path = (node as OpenNode)[CONTROL].socketPath!
  const [stopped, busy] = [new RawClient(t, path), new RawClient(t, path)]
  await Promise.all([stopped.sendHello(), busy.sendHello()])
  const setTimeout = Object.getOwnPropertyDescriptor(Socket.prototype, 'setTimeout')!
    .value as Socket['setTimeout']
  t.mock.method(Socket.prototype, 'setTimeout', function (this: Socket, ms: number) {
    return setTimeout.call(this, ms === 10_000 ? 10 : ms)
  })
  const sendPart = (bytes: Uint8Array, isLast: boolean): void => {
    const writer = new Writer()
    writePartHeader(writer, bytes.length, isLast)
    writer.bytes(bytes)
    busy.socket.write(writer.take())
  }
  const head = { method: 'progress', padding: 'x'.repeat(MIN_PART_BYTES) }
  const frame = bytesOf({ id: 1, head }).subarray(LENGTH_BYTES)
  sendPart(frame.subarray(0, MIN_PART_BYTES), false)
  // After this round trip, the node has read the part.
  stopped.send({ id: 1, head: { method: 'progress' } })
  await stopped.message(({ id }) => id === 1)
  stopped.socket.write(Uint8Array.of(9, 0, 0, 0, 2))
  await stopped.closed
  sendPart(frame.subarray(MIN_PART_BYTES), true)
  assert.ok(await Promise.race([busy.message(({ id }) => id === 1), busy.closed]))
})
