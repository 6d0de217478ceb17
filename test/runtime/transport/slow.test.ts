// A slow connection: urgent messages do not wait behind large ones, and large data is not sent twice.

import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'

import type { AppendEntries, Message } from '../../../core/raft/message.ts'
import { InFlight } from '../../../runtime/transport/in-flight.ts'
import { ManualClock } from '../../support/clock.ts'
import { until } from '../../support/until.ts'
import { bytes, connected, entries, heartbeat, proxyTo, startNode, inTime } from './nodes.ts'

const MEGABIT = 1_000_000 / 8

async function slowPair(t: TestContext) {
  const [a, b] = [await startNode(t, 'a'), await startNode(t, 'b')]
  const proxy = await proxyTo(t, b.address)
  a.transport.setPeers([{ id: b.id, address: proxy.address }])
  await connected(a, b)
  proxy.bytesPerSecond = MEGABIT
  return { a, b, proxy }
}

test('H10: heartbeats, votes and small calls pass 4 MB of entries on a link of 1 Mbit/s', async (t) => {
  const { a, b } = await slowPair(t)
  const isHeartbeat = ({ message }: { message: Message }) =>
    message.type === 'appendEntries' && message.entries.length === 0
  // Entries for half a minute of transmission, and then ten heartbeats, one after another.
  for (let n = 0; n < 4; n++) a.transport.send(b.id, entries(n * 4, 4, 256 * 1024))
  for (let round = 1; round <= 10; round++) {
    a.transport.send(b.id, heartbeat(round))
    await until(`heartbeat ${round}`, () => b.messages.filter(isHeartbeat).length === round)
    await a.transport.call(b.id, bytes('a small call'), inTime())
  }
  a.transport.send(b.id, { type: 'timeoutNow', term: 3 })
  await until('a vote', () => b.messages.some(({ message }) => message.type === 'timeoutNow'))
  const others = b.messages.filter((each) => !isHeartbeat(each) && each.message.type !== 'timeoutNow')
  assert.equal(others.length, 0, 'none of the entries has arrived')
})

test('H10: results and votes do not wait behind unsent calls, and are not dropped when these fill the queue', async (t) => {
  const { a, b, proxy } = await slowPair(t)
  let after = 0
  b.answer = () => {
    if (b.messages.length === 3) after++
    return Promise.resolve(bytes(''))
  }
  // More than the kernel and the proxy can buffer, so that the rest waits in the queue of the transport.
  const calls: Promise<unknown>[] = []
  while (calls.length < 3000) {
    for (let n = 0; n < 200; n++) {
      calls.push(a.transport.call(b.id, Buffer.alloc(15_000), inTime()).catch((error: Error) => error))
    }
    await new Promise((resolve) => setImmediate(resolve))
  }
  assert.ok(a.transport.stats().peers[0]!.queuedBytes > 900_000, 'the queue is full of calls')
  for (let round = 1; round <= 3; round++) {
    a.transport.send(b.id, { type: 'preVoteResult', term: 1, round, granted: true })
  }
  assert.equal(a.transport.stats().peers[0]!.dropped, 0)
  proxy.bytesPerSecond = undefined
  await Promise.all(calls)
  assert.deepEqual(
    b.messages.map(({ message }) => (message as { round: number }).round),
    [1, 2, 3],
  )
  assert.ok(after >= 40, `${after} calls came behind the results`)
})

test('H10: entries are not sent again while they are under way', async (t) => {
  const { a, b, proxy } = await slowPair(t)
  for (let again = 0; again < 20; again++) {
    // Like a leader whose heartbeats overtake the entries: it considers them lost, and sends them again.
    for (let n = 0; n < 4; n++) a.transport.send(b.id, entries(n * 4, 4, 64 * 1024))
    await new Promise((resolve) => setImmediate(resolve))
  }
  proxy.bytesPerSecond = undefined
  await until('the entries have come', () => b.messages.length >= 4)
  await a.transport.call(b.id, bytes('x'), inTime())
  assert.deepEqual(
    b.messages.map(({ message }) => (message as AppendEntries).prevIndex),
    [0, 4, 8, 12],
  )
})

test('H10: of a longer message, only the entries are sent that are not under way', async (t) => {
  const { a, b, proxy } = await slowPair(t)
  assert.equal(a.transport.hasEntriesInTransit!(b.id), false)
  for (const count of [2, 3, 5]) a.transport.send(b.id, entries(0, count, 64 * 1024))
  assert.equal(a.transport.hasEntriesInTransit!(b.id), true)
  proxy.bytesPerSecond = undefined
  await until('the receipt has come', () => !a.transport.hasEntriesInTransit!(b.id))
  const arrived = b.messages.map(({ message }) => message as AppendEntries)
  assert.deepEqual(
    arrived.map((message) => [message.prevIndex, message.prevTerm, message.entries.length]),
    [
      [0, 0, 2],
      [2, 3, 1],
      [3, 3, 2],
    ],
  )
})

test('entries are no longer in transit when their connection has ended', async (t) => {
  const { a, b, proxy } = await slowPair(t)
  proxy.silent = true
  a.transport.send(b.id, entries(0, 1, 64 * 1024))
  assert.equal(a.transport.hasEntriesInTransit!(b.id), true)
  proxy.cut()
  await until('the entries count as lost', () => !a.transport.hasEntriesInTransit!(b.id))
})

test('a small call can be made to follow a large one', async (t) => {
  const { a, b } = await slowPair(t)
  const sizes: number[] = []
  b.answer = (_from, request) => (sizes.push(request.length), Promise.resolve(bytes('')))
  await Promise.all([
    a.transport.call(b.id, Buffer.alloc(30_000), inTime()),
    a.transport.call(b.id, bytes('x'), { ...inTime(), followsLargeCalls: true }),
  ])
  assert.deepEqual(sizes, [30_000, 1])
})

test('H10: the chunks of a snapshot are sent again only after they have arrived', async (t) => {
  const { a, b, proxy } = await slowPair(t)
  const data = Buffer.alloc(64 * 1024)
  const send = (offset: number, index = 9, term = 3): void =>
    a.transport.send(b.id, {
      type: 'installSnapshot',
      term,
      meta: { index, term: 3 },
      offset,
      data,
      done: false,
      clusterTime: 0,
    })
  /** The call follows the chunks on their connection. */
  const arrived = async (): Promise<number> => {
    await a.transport.call(b.id, data, inTime())
    return b.messages.length
  }
  for (let again = 0; again < 5; again++) for (const n of [1, 2]) send(n * data.length)
  send(data.length, 10)
  send(data.length, 9, 4)
  proxy.bytesPerSecond = undefined
  assert.equal(await arrived(), 4, 'two chunks, one of another snapshot, and one of another term')
  send(data.length)
  assert.equal(await arrived(), 5)
})

test('on a fast connection, heartbeats do not overtake entries', async (t) => {
  // No time passes, so the connection is fast on any machine.
  const clock = new ManualClock()
  const [a, b] = [await startNode(t, 'a', { clock }), await startNode(t, 'b')]
  a.transport.setPeers([b])
  await connected(a, b)
  for (let n = 0; n < 20; n++) {
    a.transport.send(b.id, entries(n, 1, 1000))
    a.transport.send(b.id, heartbeat(n + 1))
    await until('both have come', () => b.messages.length === 2 * (n + 1))
  }
  const kinds = b.messages.map(({ message }) => (message as AppendEntries).entries.length)
  assert.deepEqual(
    kinds,
    Array.from({ length: 40 }, (_, at) => (at % 2 === 0 ? 1 : 0)),
  )
})

// ------------------------------------------------------------------------------------ what is under way

const append = (prevIndex: number, count: number, term = 3): AppendEntries => ({
  ...(entries(prevIndex, count, 1) as AppendEntries),
  term,
})

test('entries that were sent and not reported as received are in flight', () => {
  const inFlight = new InFlight()
  assert.equal(inFlight.covers(append(0, 5)), false)
  inFlight.add(append(0, 5), 100, 0)
  inFlight.add(append(5, 5), 100, 1)
  assert.equal(inFlight.covers(append(0, 5)), true)
  assert.equal(inFlight.covers(append(3, 7)), true)
  assert.equal(inFlight.covers(append(3, 8)), false, 'one entry is new')
  assert.equal(inFlight.covers(append(3, 7, 4)), false, 'another term: the message must be sent')
  assert.equal(inFlight.covers(append(3, 0)), false, 'no entries: a heartbeat, or a notice of commitment')
  assert.deepEqual([inFlight.bytes, inFlight.sinceMs], [200, 0])
  assert.equal(inFlight.received(1), true)
  assert.equal(inFlight.covers(append(3, 7)), false, 'the first five have arrived, and may have been refused')
  assert.equal(inFlight.covers(append(5, 5)), true)
  assert.deepEqual([inFlight.bytes, inFlight.sinceMs], [100, 1])
  assert.equal(inFlight.received(2), true)
  assert.equal(inFlight.covers(append(5, 5)), false)
  assert.equal(inFlight.received(3), false, 'more than were sent')
})

test('when a leader goes back, all following entries are sent again', () => {
  const inFlight = new InFlight()
  inFlight.add(append(100, 10), 1, 0)
  inFlight.add(append(110, 10), 1, 0)
  // The follower has refused them because it lacks entry 100, and will also refuse those in flight.
  inFlight.add(append(50, 50), 1, 0)
  assert.equal(inFlight.covers(append(100, 10)), false)
  inFlight.add(append(100, 10), 1, 0)
  assert.equal(inFlight.covers(append(50, 60)), true)
  inFlight.received(2)
  assert.equal(inFlight.covers(append(50, 60)), true, 'those that arrived were the ones before')
  inFlight.received(3)
  assert.equal(inFlight.covers(append(50, 60)), false)
  assert.equal(inFlight.covers(append(100, 10)), true)
})
