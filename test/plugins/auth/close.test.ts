/** Background work of auth ends with its node, also when the node closes in the middle of it. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Context } from '../../../engine/plugin.ts'
import { Retries } from '../../../plugins/auth/retries.ts'
import { TokenUse } from '../../../plugins/auth/token-use.ts'
import { ManualClock } from '../../support/clock.ts'

test('a node that closes while it records the use of tokens has no timer afterwards', async () => {
  const clock = new ManualClock()
  const closing = new AbortController()
  const onClose: (() => void)[] = []
  const reads: PromiseWithResolvers<undefined>[] = []
  const getEntry = (): Promise<undefined> => {
    reads.push(Promise.withResolvers<undefined>())
    return reads.at(-1)!.promise
  }
  const ctx = {
    clock,
    node: { id: 'n1' },
    space: { getEntry },
    signal: closing.signal,
    onClose: (run: () => void) => onClose.push(run),
  } as unknown as Context
  const use = new TokenUse(ctx, new Retries(ctx))
  use.note('t1')
  use.begin()
  clock.tick(60_000)
  assert.equal(reads.length, 1, 'one write at a time')
  closing.abort()
  for (const run of onClose) run()
  reads[0]!.reject(new Error('the node has stopped'))
  await new Promise((resolve) => setImmediate(resolve))
  assert.equal(clock.pending, 0)
})
