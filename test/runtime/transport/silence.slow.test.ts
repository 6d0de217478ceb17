// A bulk connection that goes silent while the control connection works, and what must not be taken for that.

import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'

import { ManualClock } from '../../support/clock.ts'
import { until } from '../../support/until.ts'
import { bytes, connected, entries, inTime, isConnected, proxyTo, startNode } from './nodes.ts'

const PING_MS = 500
const DEAD_MS = 2000

/** `a` dials `b` through a proxy. Each has a clock of its own: a node whose clock stands still sends no pings. */
async function pair(t: TestContext) {
  const clocks = { a: new ManualClock(), b: new ManualClock() }
  const start = (name: 'a' | 'b') =>
    startNode(t, name, { clock: clocks[name], pingMs: PING_MS, deadMs: DEAD_MS })
  const [a, b] = [await start('a'), await start('b')]
  const proxy = await proxyTo(t, b.address)
  a.transport.setPeers([{ id: b.id, address: proxy.address }])
  await connected(a, b)
  await until('b has let both in', () => b.transport.stats().connections === 2)
  /** Advances the clocks, and then makes a call on the control connection. */
  const advance = async (aMs = PING_MS, bMs = PING_MS): Promise<void> => {
    await clocks.a.advance(aMs)
    await clocks.b.advance(bMs)
    await a.transport.call(b.id, bytes('x'), { deadlineMs: inTime().deadlineMs + clocks.a.nowMs })
  }
  return { a, b, proxy, clocks, advance }
}

for (const [direction, sides] of [
  ['in both directions', ['near', 'far']],
  ['towards the receiver', ['near']],
  ['towards the sender', ['far']],
] as const) {
  test(`a bulk connection that is silent ${direction} is replaced, and its entries can be sent again`, async (t) => {
    const { a, b, proxy, clocks, advance } = await pair(t)
    proxy.watch = (chunk, ends) => {
      if (chunk.length > 1000) for (const side of sides) proxy.muted.add(ends[side])
    }
    a.transport.send(b.id, entries(0, 1, 5000))
    await until('the entries have reached the proxy', () => proxy.muted.size > 0)
    proxy.watch = () => {}
    // Pings that still arrive hide the silence from the sender until the receiver has given up.
    while (isConnected(a, b)) {
      assert.ok(clocks.a.nowMs < 7000, 'the connection is still in use')
      await advance()
    }
    await advance(100, 100)
    await connected(a, b)
    b.messages.length = 0
    a.transport.send(b.id, entries(0, 1, 5000))
    await until('the entries have arrived', () => b.messages.length === 1)
    assert.equal(a.transport.stats().peers[0]!.reconnects, 0, 'the control connection has stayed')
  })
}

/** Runs `during` while one frame crosses a slow link, and checks that the frame arrives on the same connection. */
async function slowTransfer(
  t: TestContext,
  during: (advance: (aMs?: number, bMs?: number) => Promise<void>) => Promise<void>,
): Promise<void> {
  const { a, b, proxy, advance } = await pair(t)
  proxy.bytesPerSecond = 1_000_000
  a.transport.send(b.id, entries(0, 1, 16_000_000))
  await during(async (aMs, bMs) => {
    await advance(aMs, bMs)
    const { passedBytes } = proxy
    // More than a record of TLS, of which the receiver sees nothing before it is complete.
    await until('more has crossed', () => proxy.passedBytes > passedBytes + 24_000 || !isConnected(a, b))
    assert.ok(isConnected(a, b))
  })
  assert.equal(b.messages.length, 0, 'the frame is still under way')
  proxy.bytesPerSecond = undefined
  await until('the frame has arrived', () => b.messages.length === 1)
}

test('a frame that takes 15 s on a slow link is not silence', (t) =>
  slowTransfer(t, async (advance) => {
    for (let ms = 0; ms < 15_000; ms += PING_MS) await advance()
  }))

test('a slow transfer survives a receiver that stalls for deadMs, at any time between its pings', (t) =>
  slowTransfer(t, async (advance) => {
    for (let checks = 0; checks < 3; checks++) {
      for (let check = 0; check < checks; check++) await advance()
      for (let ms = 0; ms < DEAD_MS; ms += PING_MS) await advance(PING_MS, 0)
      await advance(0, DEAD_MS)
    }
  }))

test('H08: a sender that stalls in a slow transfer reads the pings of its peer before it gives up', (t) =>
  slowTransfer(t, async (advance) => {
    await advance(10_000, 10_000)
    for (let check = 0; check < 3; check++) await advance()
  }))
