// When a connection is pinged.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import { ManualClock } from '../../support/clock.ts'
import { until } from '../../support/until.ts'
import { bytes, connected, inTime, startNode } from './nodes.ts'

test('a connection is pinged when it is silent, and not while calls cross it', async (t) => {
  const options = { clock: new ManualClock(), pingMs: 100 }
  const [a, b] = [await startNode(t, 'a', options), await startNode(t, 'b', options)]
  a.transport.setPeers([{ id: b.id, address: b.address }])
  await connected(a, b)
  const stats = () => a.transport.stats().peers[0]!
  /** One call on each lane. Returns the bytes that `a` has sent in all. */
  const call = async (): Promise<number> => {
    for (const size of [1, 20_000]) await a.transport.call(b.id, bytes('x'.repeat(size)), inTime())
    await until('all is written', () => stats().queuedBytes === 0)
    return stats().sentBytes
  }
  const first = await call()
  let sent = await call()
  const callBytes = sent - first
  for (let check = 0; check < 5; check++) {
    await options.clock.advance(100)
    assert.equal(await call(), (sent += callBytes))
  }
  await options.clock.advance(200)
  await until('a has pinged', () => stats().sentBytes > sent)
})
