// How long jobs may keep a busy event loop before they yield.
import assert from 'node:assert/strict'
import { test } from 'node:test'

import { pauseJob } from '../../../core/base/pause-job.ts'
import { HeldClock } from '../../support/clock.ts'

for (const { jobs, passMs, expectedMs } of [
  { jobs: 1, passMs: 0, expectedMs: 1 },
  { jobs: 1, passMs: 40, expectedMs: 10 },
  { jobs: 1, passMs: 1000, expectedMs: 50 },
  // The first job uses up the earned time, and each other job takes its one step.
  { jobs: 5, passMs: 1000, expectedMs: 54 },
]) {
  test(`after a pass of ${passMs} ms, ${jobs} of the jobs with steps of 1 ms run for ${expectedMs} ms`, async () => {
    const clock = new HeldClock()
    const runJob = async (): Promise<void> => {
      for (let step = 0; step < 1000; step++) {
        await pauseJob(clock)
        clock.nowMs++
      }
    }
    for (let job = 0; job < jobs; job++) void runJob()
    for (let pass = 0; pass < 3; pass++) {
      clock.nowMs += passMs
      const startedMs = clock.nowMs
      await clock.pass()
      assert.equal(clock.nowMs - startedMs, expectedMs)
    }
  })
}
