// How connections end: by a reset, by silence, or because the peer has stopped; how soon this is detected,
// and what it means.

import assert from 'node:assert/strict'
import dns from 'node:dns'
import { once } from 'node:events'
import { createServer, type Socket } from 'node:net'
import { test, type TestContext } from 'node:test'

import type { Clock } from '../../../engine/ports.ts'
import { ManualClock } from '../../support/clock.ts'
import { until } from '../../support/until.ts'
import {
  bytes,
  connected,
  heartbeat,
  introduce,
  isConnected,
  proxyTo,
  startNode,
  type TestNode,
  inTime,
  world,
} from './nodes.ts'

async function pair(t: TestContext, options = {}) {
  const [a, b] = [await startNode(t, 'a', options), await startNode(t, 'b')]
  const proxy = await proxyTo(t, b.address)
  a.transport.setPeers([{ id: b.id, address: proxy.address }])
  await connected(a, b)
  return { a, b, proxy }
}

const statsOf = (node: TestNode) => node.transport.stats().peers[0]!
const healthy = (node: TestNode) => until('a ping has come back', () => statsOf(node).rttMs !== null)

test('a reset followed by a refused dial reports the peer as lost', async (t) => {
  const [a, b, c] = [await startNode(t, 'a'), await startNode(t, 'b'), await startNode(t, 'c')]
  introduce(a, b, c)
  await Promise.all([a, c].map((node) => connected(node, b)))
  await b.transport.close()
  await until('both have noticed', () => a.lost.length > 0 && c.lost.length > 0)
  await until('a has tried again', () => a.notices.some(({ kind }) => kind === 'failed'))
  assert.deepEqual([a.lost, c.lost], [['b/x'], ['b/x']])
})

test('a peer that closes its connections and accepts new ones is not lost', async (t) => {
  const { a, b, proxy } = await pair(t)
  for (let times = 1; times <= 3; times++) {
    proxy.cut()
    await until('a is connected anew', () => statsOf(a).reconnects === times && isConnected(a, b))
  }
  assert.deepEqual(a.lost, [])
  a.transport.send(b.id, heartbeat(9))
  await until('messages pass again', () => b.messages.length > 0)
})

test('a peer that stops responding is not lost, but its connection is soon closed', async (t) => {
  const clock = new ManualClock()
  const { a, b, proxy } = await pair(t, { clock, pingMs: 20, deadMs: 100 })
  await clock.advance(20)
  await healthy(a)
  proxy.silent = true
  await clock.advance(79)
  assert.ok(isConnected(a, b), 'not before deadMs')
  await clock.advanceUntil('a has given the connection up', () => !isConnected(a, b), 20)
  assert.match(a.notices.at(-1)!.message, /no data has arrived/)
  await proxy.stop()
  await clock.advanceUntil(
    'a is refused',
    () => a.notices.some(({ message }) => /^cannot connect to the peer: .*ECONNREFUSED/.test(message)),
    100,
  )
  assert.deepEqual(a.lost, [], 'it was silent first, so it is not known to be dead')
})

test('a half-open connection is also detected by the node that was dialled', async (t) => {
  const options = { clock: new ManualClock(), pingMs: 20, deadMs: 100 }
  const [a, b] = [await startNode(t, 'a', options), await startNode(t, 'b', options)]
  const proxy = await proxyTo(t, b.address)
  a.transport.setPeers([{ id: b.id, address: proxy.address }])
  await connected(a, b)
  await until('b has let both in', () => b.transport.stats().connections === 2)
  proxy.silent = true
  await options.clock.advanceUntil('b has nothing left', () => b.transport.stats().connections === 0, 20)
})

test('a peer that was never reached is not lost, however often it refuses connections', async (t) => {
  const a = await startNode(t, 'a', { maxBackoffMs: 60 })
  const port = createServer().listen(0, '127.0.0.1')
  await once(port, 'listening')
  const { port: free } = port.address() as { port: number }
  await new Promise((resolve) => port.close(resolve))
  a.transport.setPeers([{ id: 'b/x', address: `127.0.0.1:${free}` }])
  await until('a has said so', () => a.notices.length > 0)
  const dials = await dialsOf(t, free, 5)
  assert.ok(dials >= 5)
  assert.deepEqual(a.lost, [])
  assert.equal(a.notices.filter(({ message }) => message.includes('ECONNREFUSED')).length, 1, 'reported once')
})

/** Waits for a number of connections to the port, and closes each at once. */
async function dialsOf(t: TestContext, port: number, count: number): Promise<number> {
  let dials = 0
  const server = createServer((socket: Socket) => {
    dials++
    socket.on('error', () => {}).destroy()
  })
  t.after(() => server.close())
  server.listen(port, '127.0.0.1')
  await until(`${count} dials`, () => dials >= count)
  return dials
}

/** The delays before the next attempts of `count` connections. All other timers are longer. */
const pausesOf = (clock: ManualClock, count: number): Promise<number[]> =>
  until(`${count} connections wait for their next attempt`, () => {
    const pauses = clock.delaysMs.filter((delayMs) => delayMs <= 400)
    return pauses.length === count && pauses
  })

test('the delays between connection attempts double up to a maximum, with jitter', async (t) => {
  const clock = new ManualClock()
  let chance = 0
  const entropy = { ...world.entropy, random: () => (chance += 0.123) % 1 }
  const security = { kind: 'secret', secret: 'another secret than b has', clusterName: 'test' } as const
  const a = await startNode(t, 'a', { clock, entropy, security, minBackoffMs: 10, maxBackoffMs: 200 })
  a.transport.setPeers([await startNode(t, 'b')])
  for (const full of [10, 20, 40, 80, 160, 200, 200, 200]) {
    const [pause] = await pausesOf(clock, 1)
    assert.ok(pause! > full / 2 && pause! < full, `${pause} ms of ${full}`)
    await clock.advance(full)
  }
})

test('H08: a node that was itself paused does not consider its peers dead', async (t) => {
  const PING_MS = 12_345
  let stoodStillMs = 0
  let looks: (() => void)[] = []
  const clock: Clock = {
    ...world.clock,
    // Always a multiple of the period, so that the checks are recognized by their delay.
    monotonicMs: () => stoodStillMs,
    after: (delayMs, run, options) => {
      if (delayMs !== PING_MS) return world.clock.after(delayMs, run, options)
      looks.push(run)
      return undefined
    },
  }
  const lookAround = () => {
    const now = looks
    looks = []
    for (const look of now) look()
  }
  const options = { clock, pingMs: PING_MS, deadMs: 20_000 }
  const [a, b] = [await startNode(t, 'a', options), await startNode(t, 'b', options)]
  introduce(a, b)
  await Promise.all([connected(a, b), connected(b, a)])
  await until('each has let the other in', () =>
    [a, b].every((one) => one.transport.stats().connections === 4),
  )
  assert.equal(looks.length, 8, 'four connections, checked by both ends')
  // Data arrives over each of them.
  const talk = () =>
    Promise.all(
      [bytes('small'), Buffer.alloc(50_000)].flatMap((request) => [
        a.transport.call(b.id, request, { deadlineMs: clock.monotonicMs() + 60_000 }),
        b.transport.call(a.id, request, { deadlineMs: clock.monotonicMs() + 60_000 }),
      ]),
    )
  stoodStillMs = 25 * PING_MS
  lookAround()
  await talk()
  lookAround()
  await talk()
  for (const node of [a, b]) assert.deepEqual([statsOf(node).reconnects, statsOf(node).connected], [0, true])
})

test('backs off from a peer that closes every connection', async (t) => {
  const clock = new ManualClock()
  const { a, b, proxy } = await pair(t, { clock, pingMs: 60_000 })
  for (const full of [50, 100, 200, 400]) {
    proxy.cut()
    for (const pause of await pausesOf(clock, 2))
      assert.ok(pause >= full / 2 && pause < full, `${pause} ms of ${full}`)
    await clock.advance(full)
    await connected(a, b)
  }
})

test('a node that is removed from the peers is no longer dialled, and gets no messages', async (t) => {
  const { a, b } = await pair(t)
  a.transport.setPeers([])
  await until('b has no connection', () => b.transport.stats().connections === 0)
  assert.deepEqual(a.transport.stats().peers, [])
  a.transport.send(b.id, heartbeat(1))
  await assert.rejects(a.transport.call(b.id, bytes('x'), inTime()), { code: 'CANNOT_CONNECT' })
  assert.deepEqual(a.lost, [])
})

test('the statistics of a peer contain its traffic, round-trip time and reconnects', async (t) => {
  const { a, b, proxy } = await pair(t)
  await healthy(a)
  await a.transport.call(b.id, Buffer.alloc(100_000), inTime())
  const before = statsOf(a)
  assert.equal(before.id, b.id)
  assert.equal(before.address, proxy.address)
  assert.ok(before.sentBytes > 100_000 && before.receivedBytes > 100_000)
  assert.ok(before.rttMs! >= 0 && before.rttMs! < 60_000)
  proxy.cut()
  await until('a is connected anew', () => statsOf(a).reconnects === 1 && isConnected(a, b))
  assert.ok(statsOf(a).sentBytes > before.sentBytes, 'a new connection continues the count')
})

test('a connection to an address is closed when idle, and dialled again for the next call', async (t) => {
  const clock = new ManualClock()
  const [a, b] = [await startNode(t, 'a', { clock, idleMs: 50 }), await startNode(t, 'b')]
  await a.transport.call({ address: b.address }, bytes('x'), inTime())
  await clock.advanceUntil('it is closed', () => b.transport.stats().connections === 0, 50)
  await a.transport.call({ address: b.address }, bytes('x'), inTime())
  // It is not idle while a response is pending.
  b.answer = async () => {
    for (let times = 0; times < 6; times++) await clock.advance(50)
    return bytes('late')
  }
  await a.transport.call({ address: b.address }, bytes('x'), inTime())
})

test('a connection to an address is not idle while it is being established', async (t) => {
  const clock = new ManualClock()
  const [a, b] = [await startNode(t, 'a', { clock, idleMs: 10 }), await startNode(t, 'b')]
  const proxy = await proxyTo(t, b.address)
  // Each message of the handshake takes longer than an idle connection is kept.
  proxy.watch = () => void clock.advance(20)
  await a.transport.call({ address: proxy.address }, bytes('x'), inTime())
})

test('host names are resolved again while in use', async (t) => {
  const clock = new ManualClock()
  const [a, b] = [await startNode(t, 'a', { clock, idleMs: 50 }), await startNode(t, 'b')]
  const { lookup } = dns
  let looked = 0
  const toHere = (name: string, options: dns.LookupOptions, callback: () => void): void => {
    looked++
    lookup(name === 'b.test' ? '127.0.0.1' : name, options, callback)
  }
  t.mock.method(dns, 'lookup', toHere as never)
  const address = b.address.replace('127.0.0.1', 'b.test')
  const call = (): Promise<unknown> => a.transport.call({ address }, bytes('x'), inTime())
  await clock.advanceUntil('the name is resolved three times', () => call().then(() => looked >= 3), 20)
  await until('the earlier connections are closed', () => b.transport.stats().connections <= 2)
})
