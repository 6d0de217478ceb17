// Durations: from one counter per observation to exact buckets and quantiles.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { RecentQuantiles } from '../../../plugins/prometheus/recent.ts'
import { BOUNDS, ENDS, middleOf, slotOf, SLOTS, Timings } from '../../../plugins/prometheus/histograms.ts'

test('bucket bounds are inclusive, to the microsecond', () => {
  for (const [at, seconds] of BOUNDS.entries()) {
    const ms = seconds * 1000
    for (const [observed, bucket] of [
      [ms - 0.001, at],
      [ms, at],
      [ms + 0.0005, at + 1],
    ] as const) {
      const slot = slotOf(observed)
      assert.equal(ENDS.filter((end) => slot >= end).length, bucket, `${observed} ms`)
    }
  }
})

test('slots are contiguous and accurate to 2%', () => {
  let last = 0
  for (let us = 0; us < 3_000_000; us += us < 5000 ? 1 : 7) {
    const slot = slotOf(us / 1000)
    assert.ok(slot === last || slot === last + 1, `${us} µs`)
    assert.ok(Math.abs(middleOf(slot) - us) <= Math.max(1, us * 0.02), `${us} µs`)
    last = slot
  }
  for (const odd of [NaN, -1, 0]) assert.equal(slotOf(odd), 0)
  for (const long of [1e9, Infinity]) assert.equal(slotOf(long), SLOTS - 1)
})

test('quantiles cover the current window and the one before it', () => {
  const timings = new Timings()
  const recent = new RecentQuantiles([timings])
  const medianMs = (): number => recent.quantiles(timings)[0]![1]
  assert.ok(Number.isNaN(medianMs()))
  for (let i = 0; i < 10; i++) timings.observe(100)
  recent.rotate()
  for (let i = 0; i < 5; i++) timings.observe(1)
  assert.ok(Math.abs(medianMs() - 100) < 2)
  recent.rotate()
  assert.ok(Math.abs(medianMs() - 1) < 0.02)
  recent.rotate()
  assert.ok(Number.isNaN(medianMs()))
  assert.deepEqual([timings.total, timings.sumMs], [15, 1005])
})
