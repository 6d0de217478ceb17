// A client keeps its place in the queue of a node that is slow to accept connections.

import assert from 'node:assert/strict'
import dns from 'node:dns'
import { once } from 'node:events'
import { stat } from 'node:fs'
import { type AddressInfo, type Socket, connect as connectSocket, createServer } from 'node:net'
import { type TestContext, test } from 'node:test'
import { type Remote, connect } from '../../../runtime/index.ts'
import { KIND } from '../../../runtime/protocol/frames.ts'
import type { RequestHead } from '../../../runtime/protocol/messages.ts'
import { type ManualClock, stopSystemClock, useRealClock } from '../../support/clock.ts'
import { fakeNode } from '../../support/endpoint.ts'
import { api } from '../../support/http-api.ts'
import { atEnd } from '../../support/node.ts'
import { fails } from '../../support/outcome.ts'
import { until } from '../../support/until.ts'

const HOUR = { timeoutMs: 3_600_000 }

interface Queue {
  readonly url: string
  /** The connections that have sent their request, in order. */
  readonly sockets: readonly Socket[]
  /** Passes the connection at this position on to the node. */
  accept(position: number): void
}

/** An address in front of a node, at which each connection waits until the test accepts it. */
async function queueBefore(t: TestContext, nodeUrl: string): Promise<Queue> {
  const sockets: Socket[] = []
  const requests: Buffer[] = []
  const server = createServer((socket) => {
    socket.on('error', () => undefined)
    socket.once('data', (request: Buffer) => {
      sockets.push(socket)
      requests.push(request)
    })
  }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  atEnd(t, async () => {
    server.close()
    for (const socket of sockets) socket.destroy()
  })
  const accept = (position: number): void => {
    const toNode = connectSocket(Number(new URL(nodeUrl).port), '127.0.0.1').on('error', () => undefined)
    toNode.write(requests[position]!)
    sockets[position]!.on('close', () => toNode.destroy())
      .pipe(toNode)
      .pipe(sockets[position]!)
  }
  return { url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`, sockets, accept }
}

async function queuedClient(t: TestContext, endpoints: number) {
  const clock = stopSystemClock(t)
  const { url } = await api(t, {}, { shutdownMs: 0 })
  const queues = await Promise.all(Array.from({ length: endpoints }, () => queueBefore(t, url)))
  const urls = queues.map((queue) => queue.url)
  const db = await connect(urls, { lazy: true, spreadReads: false, shutdownMs: 0 })
  atEnd(t, () => db.close())
  return { clock, db, queues, queue: queues[0]! }
}

/** Lets the client's attempts time out, until it has made `count` of them. */
async function untilAttempts(clock: ManualClock, queues: readonly Queue[], count: number): Promise<void> {
  const attempts = (): number => queues.reduce((sum, { sockets }) => sum + sockets.length, 0)
  await until('the client dials', () => attempts() > 0)
  while (attempts() < count) {
    const before = attempts()
    await clock.advance(5000 / queues.length)
    await clock.advance(200)
    await until('the client dials again', () => attempts() > before)
  }
}

const openSockets = (queues: readonly Queue[]): Socket[] =>
  queues.flatMap(({ sockets }) => sockets).filter((socket) => !socket.destroyed)

for (const endpoints of [1, 3]) {
  test(`a client gets in by its first attempt, and closes the later ones (URLs: ${endpoints})`, async (t) => {
    const { clock, db, queues, queue } = await queuedClient(t, endpoints)
    const read = db.get('key', HOUR)
    await untilAttempts(clock, queues, 8)
    assert.equal(queue.sockets[0]!.destroyed, false)
    queue.accept(0)
    await read
    await until('only one connection is left', () => openSockets(queues).length === 1)
  })
}

test('attempts that are never answered are limited, and do not keep a later one from waiting', async (t) => {
  const { clock, db, queues, queue } = await queuedClient(t, 1)
  const read = db.get('key', HOUR)
  await untilAttempts(clock, queues, 32)
  await until('old attempts are closed', () => openSockets(queues).length <= 13)
  queue.accept(28)
  await read
})

test('close() ends the attempts that are overdue', async (t) => {
  const { clock, db, queues } = await queuedClient(t, 1)
  const read = fails(db.get('key', HOUR), 'STOPPED')
  await untilAttempts(clock, queues, 2)
  await db.close()
  await read
  await until('all attempts are closed', () => openSockets(queues).length === 0)
})

test('calls fail while a hello is overdue, and the client uses the hello when it comes', async (t) => {
  const clock = stopSystemClock(t)
  const lateHello = Promise.withResolvers<void>()
  let dials = 0
  let requests = 0
  const dir = await fakeNode(
    t,
    ({ id }, end, say) => (++requests === 1 ? end() : say({ kind: KIND.answer, id, head: { revision: 7 } })),
    async () => {
      if (++dials === 2) await lateHello.promise
      else if (dials > 2) await new Promise(() => undefined)
    },
  )
  const db: Remote = await connect([dir], { shutdownMs: 0 })
  atEnd(t, () => db.close())
  await fails(db.put('key', 1), 'CONNECTION_LOST')
  const refused = fails(db.put('key', 2, HOUR), 'CANNOT_CONNECT', /sends no hello/)
  await until('the client dials again', () => dials === 2)
  await clock.advance(5000)
  await refused
  const written = db.put('key', 3, HOUR)
  await until('the client makes a third attempt', () => dials === 3)
  lateHello.resolve()
  assert.equal((await written).revision, 7)
})

test('a stream that was slow to begin has the default timeout to resume', async (t) => {
  const clock = stopSystemClock(t)
  const ticks = { plugin: 'clock', effect: 'read', isStream: true, isGuarded: false, isResumable: true }
  const timeoutsMs: unknown[] = []
  let answerProbe: (() => void) | undefined
  const dir = await fakeNode(
    t,
    ({ id, head }, end, say) => {
      const { method, isProbe, timeoutMs } = head as RequestHead
      const open = (): void =>
        say({ kind: KIND.answer, id, head: { page: { records: [], iterator: 1, revision: 1 } } })
      if (method === 'next' && timeoutsMs.length === 1) end()
      if (method !== 'operation') return
      if (isProbe === true) return void (answerProbe = open)
      timeoutsMs.push(timeoutMs)
      open()
    },
    undefined,
    { operations: { ticks } },
  )
  const db = await connect(dir, { shutdownMs: 0 })
  atEnd(t, () => db.close())
  const stream = (db as Remote & { ticks(): AsyncIterator<unknown> }).ticks()
  await until('the probe arrives', () => answerProbe !== undefined)
  const reading = stream.next()
  await clock.advance(4000)
  answerProbe!()
  await until('the stream opens', () => timeoutsMs.length === 1)
  await clock.advanceUntil('the stream resumes', () => timeoutsMs.length === 2, 10)
  assert.ok(Number(timeoutsMs[1]) > 1000, `${String(timeoutsMs[1])} ms`)
  await db.close()
  assert.equal((await reading).done, true)
})

test('a busy client reaches a node that listens only at the first address of its host', async (t) => {
  useRealClock(t)
  const { url } = await api(t, {}, { shutdownMs: 0 })
  const addresses = [
    { address: '127.0.0.1', family: 4 },
    { address: '::1', family: 6 },
  ]
  t.mock.method(dns, 'lookup', (_host: string, _options: object, done: (...result: unknown[]) => void) =>
    // Answer from the thread pool, as a real lookup does. The application then blocks the rest of that pass.
    stat('.', () => {
      done(null, addresses)
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 300)
    }),
  )
  const db = await connect(`http://localhost:${new URL(url).port}`, { lazy: true })
  atEnd(t, () => db.close())
  assert.equal(await db.get('absent'), undefined)
})
