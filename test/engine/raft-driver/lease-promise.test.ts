// A voter remembers over a restart how long a lease it has promised, and forgets it when that has certainly
// ended.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { forgetPromise, rememberPromise } from '../../../engine/raft-driver/cluster/lease-promise.ts'
import { MemoryIdentity } from '../../../runtime/storage/memory.ts'
import { ManualClock } from '../../support/clock.ts'

test('H28: a node that starts with a shorter lease than before first waits for the longer one', async () => {
  const identity = new MemoryIdentity('n1', 'a')
  assert.equal(await rememberPromise(identity, 3000), 3000)
  assert.equal(identity.promisedMs, 3000, 'durable before the first promise')
  assert.equal(await rememberPromise(identity, 150), 3000)
  const clock = new ManualClock()
  const fail = (error: Error): void => assert.fail(error)
  const waits = { promisedMs: 3000, leaseMs: 150, driftMs: 10 }
  forgetPromise({ clock, identity }, waits, () => false, fail)
  clock.tick(3009)
  assert.equal(identity.promisedMs, 3000, 'a crash until then changes nothing')
  clock.tick(1)
  assert.equal(await rememberPromise(identity, 150), 150)
})

test('a node that has stopped does not change the directory, which the next run may be using', async () => {
  const identity = new MemoryIdentity('n1', 'a')
  await rememberPromise(identity, 3000)
  const clock = new ManualClock()
  const waits = { promisedMs: 3000, leaseMs: 150, driftMs: 10 }
  forgetPromise(
    { clock, identity },
    waits,
    () => true,
    (error) => assert.fail(error),
  )
  clock.tick(3010)
  assert.equal(identity.promisedMs, 3000)
})
