// The order in which writes that wait for taps are proposed, and which writes do not wait for
// them.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type PendingWrite, PostponedWrites } from '../../../engine/calls/order/postponed-writes.ts'
import { rejection } from '../../support/outcome.ts'

/** A store that serves many callers, and whose calls have no deadline. */
const origin = { log: { within: (work: unknown) => work } } as never
const writeOf = (token: string, keys: string[]): PendingWrite => ({
  call: { options: { token } } as never,
  holds: () => keys,
  follows: () => keys,
})

function world(limitBytes = 1024 * 1024) {
  const arrivals = new PostponedWrites(limitBytes)
  const gone: string[] = []
  const arrive = (token: string, keys: string[], ready: string | Promise<string>, bytes = 10) =>
    arrivals.inOrder(
      origin,
      writeOf(token, keys),
      bytes,
      () => ready,
      async (word) => void gone.push(word),
    )
  return { arrivals, gone, arrive }
}

test('a write waits only for earlier writes of the same token to the same keys', async () => {
  const { arrivals, gone, arrive } = world()
  const first = Promise.withResolvers<string>()
  const calls = [
    arrive('a', ['k', 'l'], first.promise),
    arrive('a', ['m'], 'another key'),
    arrive('b', ['k'], 'another token'),
    arrive('a', ['l'], 'second'),
    arrive('a', ['l', 'm'], 'third'),
  ]
  assert.deepEqual(gone, ['another key', 'another token'])
  assert.deepEqual(
    [arrivals.mustWait(origin, writeOf('a', ['x', 'm'])), arrivals.mustWait(origin, writeOf('b', ['k']))],
    [true, false],
  )
  first.resolve('first')
  await Promise.all(calls)
  assert.deepEqual(gone.slice(2), ['first', 'second', 'third'])
  assert.ok(!arrivals.mustWait(origin, writeOf('a', ['l'])))
})

test('a refused write makes room for those behind it, and the bytes of waiting writes are bounded', async () => {
  const { gone, arrive } = world(100)
  const first = Promise.withResolvers<string>()
  const refused = rejection(arrive('a', ['k'], first.promise, 60))
  const second = arrive('a', ['k'], 'second', 40)
  assert.throws(() => arrive('a', ['k'], 'third', 1), { code: 'OVERLOADED', outcome: 'not-applied' })
  first.reject(new Error('refused by the plugin'))
  assert.equal((await refused).message, 'refused by the plugin')
  await second
  await arrive('a', ['k'], 'larger than all that may wait', 1000)
  assert.deepEqual(gone, ['second', 'larger than all that may wait'])
})
