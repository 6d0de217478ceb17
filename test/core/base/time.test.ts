import assert from 'node:assert/strict'
import { getEventListeners } from 'node:events'
import { test } from 'node:test'
import { Backoff, TimeSlice, sleep, withDeadline } from '../../../core/base/time.ts'
import { ManualClock } from '../../support/clock.ts'

const timedOut = (): never => {
  throw new Error('timed out')
}

test('a time slice ends, and restarts after yielding', async () => {
  const clock = new ManualClock()
  const slice = new TimeSlice(clock, 2)
  const isOverAt = (nowMs: number): boolean => {
    clock.nowMs = nowMs
    return slice.isOver
  }
  assert.deepEqual([1.9, 2].map(isOverAt), [false, true])
  const yielded = slice.next()
  clock.nowMs = 10
  await yielded
  assert.deepEqual([11.9, 12].map(isOverAt), [false, true])
})

test('backoff doubles up to its maximum, and resets', () => {
  const backoff = new Backoff(100, 500)
  assert.deepEqual(
    Array.from({ length: 5 }, () => backoff.next()),
    [100, 200, 400, 500, 500],
  )
  backoff.reset()
  assert.equal(backoff.next(), 100)
})

test('sleep resolves after its delay', async () => {
  const clock = new ManualClock()
  const { signal } = new AbortController()
  const woken = sleep(clock, 50, { signal }).then(() => clock.nowMs)
  await clock.advance(49)
  await clock.advance(1)
  assert.equal(await woken, 50)
  assert.deepEqual(getEventListeners(signal, 'abort'), [])
})

test('an aborted sleep rejects and cancels its timer', async () => {
  const clock = new ManualClock()
  const controller = new AbortController()
  const expected = { name: 'AbortError', outcome: 'not-applied', cause: 'stop' }
  const sleeping = sleep(clock, 50, controller)
  controller.abort('stop')
  await assert.rejects(sleeping, expected)
  await assert.rejects(sleep(clock, 50, controller), expected)
  assert.deepEqual(clock.delaysMs, [])
})

test('withDeadline passes on the outcome of timely work', async () => {
  const clock = new ManualClock()
  assert.equal(await withDeadline(clock, 50, Promise.resolve(1), timedOut), 1)
  await assert.rejects(withDeadline(clock, 50, Promise.reject(new Error('failed')), timedOut), /failed/)
  assert.deepEqual(clock.delaysMs, [])
})

test('withDeadline returns or throws what onTimeout does', async () => {
  const clock = new ManualClock()
  const work = Promise.withResolvers<number>()
  const fallback = withDeadline(clock, 50, work.promise, () => 'late')
  const rejected = assert.rejects(withDeadline(clock, 50, work.promise, timedOut), /timed out/)
  await clock.advance(50)
  work.reject(new Error('ignored'))
  assert.equal(await fallback, 'late')
  await rejected
})
