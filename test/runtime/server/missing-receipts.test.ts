// A client that sends no receipts cannot make its node hold back frames without limit.

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { request } from 'node:http'
import type { Socket } from 'node:net'
import { test } from 'node:test'
import { CONNECT_PATH, CONNECT_PROTOCOL } from '../../../engine/plugin-host/routes/routes.ts'
import { ClientFrameReader, KIND, PROTOCOL, readMessage } from '../../../runtime/protocol/frames.ts'
import { bytesOf } from '../../support/endpoint.ts'
import { atEnd, memoryNode } from '../../support/node.ts'
import { until } from '../../support/until.ts'

test('the failures of cancelled requests do not pile up in the node', async (t) => {
  const node = await memoryNode(t, { shutdownMs: 1, plugins: { http: { port: 0 } } })
  await node.put('large', randomBytes(500_000))
  const headers = { connection: 'Upgrade', upgrade: CONNECT_PROTOCOL }
  const upgrade = request(new URL(CONNECT_PATH, node.plugin('http').url), { headers, agent: false }).end()
  const socket: Socket = (await once(upgrade, 'upgrade'))[1]
  atEnd(t, async () => void socket.destroy())
  const reader = new ClientFrameReader(2 ** 30)
  let failures = 0
  socket.on('error', () => undefined)
  socket.on('data', (chunk: Buffer) => {
    reader.push(chunk)
    for (let frame = reader.next(); frame !== undefined; frame = reader.next())
      if (readMessage(frame).kind === KIND.failure) failures++
  })
  const hello = { kind: KIND.hello, head: { protocols: [PROTOCOL], version: 'test' } }
  const keys = Array.from({ length: 10 }, () => 'large')
  socket.write(bytesOf(hello, { id: 1, head: { method: 'getMany', keys } }))
  await until('the answer has begun', () => reader.awaitsPart)
  assert.equal(failures, 0)

  const cancelled = Array.from({ length: 10_000 }, (_, at) => [
    { id: at + 2, head: { method: 'get', key: 'absent' } },
    { kind: KIND.cancel, id: at + 2 },
  ])
  socket.write(bytesOf(...cancelled.flat()))
  await until('the node has written the failures to its socket', () => failures > 5000)
})
