// Connecting to a peer while one of the two event loops is busy.

import assert from 'node:assert/strict'
import dns from 'node:dns'
import { once } from 'node:events'
import { stat } from 'node:fs'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { test, type TestContext } from 'node:test'

import { ManualClock, useRealClock } from '../../support/clock.ts'
import { until } from '../../support/until.ts'
import { bytes, connected, startNode, type TestNode, text } from './nodes.ts'

const portOf = ({ address }: TestNode): number => Number(address.split(':')[1])

/** Stands for the queue of a busy process: connections wait in it until `serve` passes them on to `node`. */
async function queueBefore(t: TestContext, node: TestNode) {
  const sockets: Socket[] = []
  const server = createServer((socket) => void sockets.push(socket.on('error', () => {})))
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.after(() => {
    for (const socket of sockets) socket.destroy()
    server.close()
  })
  const passOn = (socket: Socket): void => {
    const onward = connect(portOf(node), '127.0.0.1').on('error', () => {})
    t.after(() => onward.destroy())
    socket.pipe(onward).pipe(socket)
  }
  const serve = (): void => {
    sockets.forEach(passOn)
    server.on('connection', passOn)
  }
  return { address: `127.0.0.1:${(server.address() as AddressInfo).port}`, sockets, serve }
}

/** A node that has asked 20 addresses who is there, as a new node of a large cluster does, and waits at all of them. */
async function waitingAtTwenty(t: TestContext) {
  const clock = new ManualClock()
  const dialler = await startNode(t, 'a', { clock, handshakeMs: 5000 })
  const peer = await startNode(t, 'b')
  const queues = await Promise.all(Array.from({ length: 20 }, () => queueBefore(t, peer)))
  const ask = (address: string): Promise<string> =>
    dialler.transport.call({ address }, bytes('who'), { deadlineMs: clock.nowMs + 60_000 }).then(text, String)
  const answers = queues.map(({ address }) => ask(address))
  await until('all have arrived', () => queues.every(({ sockets }) => sockets[0]?.readableLength))
  return { clock, ask, queue: queues[0]!, answer: answers[0]! }
}

test('a node that dials many others waits for its turn at a busy peer, and then uses that connection', async (t) => {
  const { clock, ask, queue, answer } = await waitingAtTwenty(t)
  clock.tick(12_000)
  queue.serve()
  assert.equal(await answer, 'who')
  assert.equal(await ask(queue.address), 'who')
  assert.equal(queue.sockets.length, 1)
})

test('a node that dials many others gives up on a peer that never answers', async (t) => {
  const { clock, answer } = await waitingAtTwenty(t)
  clock.tick(13_000)
  assert.match(await answer, /has not answered in 13000 ms/)
})

for (const [name, options] of [
  ['TLS', {}],
  ['plain', { security: { kind: 'plain', insecure: false } }],
] as const) {
  test(`a busy node reaches a peer that listens only at the first address of its host (${name})`, async (t) => {
    useRealClock(t)
    const [dialler, peer] = [await startNode(t, 'a', options), await startNode(t, 'b', options)]
    const addresses = [
      { address: '127.0.0.1', family: 4 },
      { address: '::1', family: 6 },
    ]
    t.mock.method(dns, 'lookup', (_host: string, _options: object, done: (...result: unknown[]) => void) =>
      // Answer from the thread pool, as a real lookup does. The application then blocks the rest of that pass.
      stat('.', () => {
        done(null, addresses)
        setImmediate(() => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 300))
      }),
    )
    dialler.transport.setPeers([{ id: peer.id, address: `b.test:${portOf(peer)}` }])
    await connected(dialler, peer)
  })
}
