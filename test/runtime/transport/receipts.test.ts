// Which connection a result takes, and when entries count as received.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import type { Message } from '../../../core/raft/message.ts'
import { ManualClock } from '../../support/clock.ts'
import { until } from '../../support/until.ts'
import { connected, entries, heartbeat, introduce, startNode } from './nodes.ts'

const result = (round: number): Message => ({
  type: 'appendEntriesResult',
  term: 3,
  round,
  matchIndex: 0,
  receivedIndex: 0,
  refusal: null,
  promiseMs: 150,
  roomBytes: 0,
})

test('a result returns on the connection of its entries, and their receipt comes with it', async (t) => {
  const clock = new ManualClock()
  const [a, b] = [await startNode(t, 'a', { clock }), await startNode(t, 'b', { clock })]
  introduce(a, b)
  await Promise.all([connected(a, b), connected(b, a)])
  const dialledByB = () => b.transport.stats().peers[0]!
  await until('b has had its pong', () => dialledByB().rttMs !== null)
  a.transport.send(b.id, entries(0, 1, 10))
  await until('the entries have come', () => b.messages.length === 1)

  a.transport.send(b.id, entries(0, 1, 10))
  a.transport.send(b.id, heartbeat(1))
  await until('the heartbeat has come', () => b.messages.length > 1)
  assert.deepEqual(b.messages[1]!.message, heartbeat(1), 'the entries are still in flight')

  const { sentBytes } = dialledByB()
  b.transport.send(a.id, result(1))
  await until('the result has come', () => a.messages.length === 1)
  assert.equal(dialledByB().sentBytes, sentBytes)
  a.transport.send(b.id, entries(0, 1, 10))
  await until('the entries have come again', () => b.messages.length === 3)
})
