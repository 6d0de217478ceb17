import assert from 'node:assert/strict'
import { test } from 'node:test'

import { TraceSelection } from '../../../plugins/otel/selection.ts'

const clock = {
  nowMs: 0,
  timers: [] as { atMs: number; fn: () => void }[],
  monotonicMs: () => clock.nowMs,
  after: (ms: number, fn: () => void) => void clock.timers.push({ atMs: clock.nowMs + ms, fn }),
}

function wait(ms: number) {
  clock.nowMs += ms
  const due = clock.timers.filter(({ atMs }) => atMs <= clock.nowMs)
  clock.timers = clock.timers.filter(({ atMs }) => atMs > clock.nowMs)
  for (const { fn } of due) fn()
}

const takenOf = (selection: TraceSelection, calls: number): number => {
  let taken = 0
  for (let i = 0; i < calls; i++) if (selection.shouldRecord()) taken++
  return taken
}

test('a burst is recorded up to the limit, and then a limited number per second', () => {
  const selection = new TraceSelection({ sampleRatio: 1, tracesPerSecond: 100 }, clock)
  assert.equal(takenOf(selection, 5000), 100)
  wait(500)
  assert.equal(takenOf(selection, 5000), 50)
  assert.equal(clock.timers.length, 1, 'it does not look at the clock for each call')
  let taken = 0
  for (let ms = 0; ms < 10_000; ms += 3) {
    wait(3)
    taken += takenOf(selection, 20)
  }
  assert.ok(Math.abs(taken - 1000) <= 2, `${taken} in ten seconds`)
  wait(3_600_000)
  assert.equal(takenOf(selection, 5000), 100, 'a quiet hour earns one second')
})

test('below the limit only the sample ratio counts', () => {
  for (const sampleRatio of [0.1, 0.5, 0.9]) {
    const selection = new TraceSelection({ sampleRatio, tracesPerSecond: 100_000 }, clock)
    const taken = takenOf(selection, 100_000)
    assert.ok(Math.abs(taken - 100_000 * sampleRatio) < 1000, `${taken} of 100,000 at ${sampleRatio}`)
  }
  assert.equal(takenOf(new TraceSelection({ sampleRatio: 0, tracesPerSecond: 100 }, clock), 1000), 0)
})
