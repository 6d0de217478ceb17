// The simulator of slowness. More seeds: `npm run sim:node -- --directed slow`.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { hunt } from '../../raft/mutants/hunt.ts'
import { slownessMutants } from '../../raft/mutants/slowness.ts'
import { drawPlan, SLOW } from './plan.ts'
import { run } from './run.ts'

test('a member with a slow disk lags while the others serve, and the seed determines the run', async () => {
  const options = { seed: 21, nodes: 3, events: 0, directed: SLOW }
  const outcome = await run(drawPlan(options))
  assert.equal(outcome.failure, undefined)
  for (const what of ['busyLoops', 'callsOwed', 'callsFailed', 'seenLagging', 'seenStale'] as const)
    assert.ok(outcome.counters[what] > 0, `${what} never happened`)
  assert.deepEqual(await run(drawPlan(options)), outcome)
})

test('the queue of a narrow link does not grow each time the leader compacts its log', async () => {
  const outcome = await run(drawPlan({ seed: 42048, nodes: 0, events: 0, directed: SLOW }))
  assert.equal(outcome.failure, undefined)
})

test('a mirror stays stale when its watch starts over on a member that is still behind', async () => {
  const outcome = await run(drawPlan({ seed: 43002, nodes: 0, events: 0, directed: SLOW }))
  assert.equal(outcome.failure, undefined)
})

test('a busy member keeps up although each of its writes needs a new segment', async () => {
  const outcome = await run(drawPlan({ seed: 45045, nodes: 0, events: 0, directed: SLOW }))
  assert.equal(outcome.failure, undefined)
})

test('a steady load of large writes does not pile up behind the window of the log', async () => {
  const outcome = await run(drawPlan({ seed: 70004, nodes: 0, events: 0, directed: SLOW }))
  assert.equal(outcome.failure, undefined)
})

test('a steady load recovers in time when the latency of a member has suddenly risen', async () => {
  const outcome = await run(drawPlan({ seed: 52030, nodes: 0, events: 0, directed: SLOW }))
  assert.equal(outcome.failure, undefined)
})

test('the simulator detects a busy member that applies too little in each pass (S01)', () => {
  assert.equal(hunt(slownessMutants[0]!, 4, 20).invariant, 'progress')
})
