// A problem that repeats is logged at most once a minute, and no occurrence is left out of the count.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { LogThrottle } from '../../../engine/helpers/log-throttle.ts'
import { Losses } from '../../../plugins/audit-log/writer/losses.ts'
import { HeldClock } from '../../support/clock.ts'

test('the first occurrence is logged at once, and the next line follows after a minute, with the number since then', async () => {
  const clock = new HeldClock()
  const throttle = new LogThrottle(clock)
  assert.equal(throttle.add(0), 0)
  assert.equal(throttle.add(), 1)
  assert.equal(throttle.add(5), 0)
  await clock.advance(59_999)
  assert.equal(throttle.add(), 0)
  await clock.advance(1)
  assert.equal(throttle.add(), 7)
  assert.equal(throttle.add(), 0)
})

test('a problem that is over and begins again is logged at once', () => {
  const throttle = new LogThrottle(new HeldClock())
  throttle.add()
  throttle.add(3)
  assert.equal(throttle.reset(), 3)
  assert.equal(throttle.reset(), 0)
  assert.equal(throttle.add(), 1)
})

test('several lines may be written in the same minute', async () => {
  const clock = new HeldClock()
  const throttle = new LogThrottle(clock, 2)
  assert.deepEqual([throttle.add(), throttle.add(), throttle.add()], [1, 1, 0])
  await clock.advance(60_000)
  assert.deepEqual([throttle.add(), throttle.add(), throttle.add()], [2, 1, 0])
})

test('lines about lost audit entries count all of them, and the last ones are logged after a minute or at the end', async () => {
  const clock = new HeldClock()
  const lines: unknown[] = []
  const log = { error: (facts: unknown) => void lines.push(facts) }
  const telemetry = { event: () => ({ isWanted: false }) }
  const losses = new Losses({ clock, log, telemetry } as never)
  for (let n = 0; n < 10; n++) losses.add(1)
  await clock.advance(59_999)
  assert.deepEqual(lines, [{ lost: 1, inAll: 1 }])
  await clock.advance(1)
  losses.add(2)
  await clock.advance(120_000)
  losses.add(3)
  losses.add(4)
  losses.close()
  assert.deepEqual(lines.slice(1), [
    { lost: 9, inAll: 10 },
    { lost: 2, inAll: 12 },
    { lost: 3, inAll: 15 },
    { lost: 4, inAll: 19 },
  ])
  assert.equal(clock.pending, 0)
})
