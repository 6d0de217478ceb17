// The simulator itself: runs are reproducible and can be narrowed, and the mutants match the source.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { EventQueue } from '../../../runtime/testing/event-queue.ts'
import { simulator } from './core.ts'
import { formatIndexes, narrow, parseIndexes } from './narrow.ts'
import { changeMutants } from './mutants/changes.ts'
import { coordinationMutants } from './mutants/coordination.ts'
import { deployMutants } from './mutants/deploys.ts'
import { forwardMutants } from './mutants/forwarding.ts'
import { messageMutants } from './mutants/messages.ts'
import { coreMutants, nodeMutants } from './mutants/numbered.ts'
import { otherMutants } from './mutants/others.ts'
import { scheduleMutants } from './mutants/schedules.ts'
import { drawPlan } from './plan.ts'
import { Stream } from '../../../runtime/testing/prng.ts'
import { run } from './run.ts'
import { dropByHalves } from './shrink.ts'

test('a seed determines the trace', () => {
  const options = { seed: 20_240_229, nodes: 5, events: 5000 }
  const first = run(drawPlan(options))
  const second = run(drawPlan(options))
  assert.equal(first.failure, undefined)
  assert.deepEqual(second, first)
  assert.notEqual(run(drawPlan({ ...options, seed: options.seed + 1 })).traceHash, first.traceHash)
})

test('tracing a run does not change it', () => {
  const options = { seed: 81, nodes: 3, events: 2000 }
  const lines: string[] = []
  const watched = run(drawPlan(options), (line) => lines.push(line))
  assert.deepEqual(watched, run(drawPlan(options)))
  assert.ok(lines.length > 500)
})

test('removing a fault does not change the other faults and the clients', () => {
  const plan = drawPlan({ seed: 5, nodes: 3, events: 5000 })
  const all = [...plan.faults.keys()]
  const without = narrow(simulator, plan, { faults: all.slice(1) })
  assert.deepEqual(without.faults, plan.faults.slice(1))
  assert.equal(without.operations, plan.operations)
  assert.deepEqual(narrow(simulator, plan, {}), plan)
})

test('a list of indexes is written as ranges and read back', () => {
  for (const indexes of [[], [0], [0, 1, 2], [3, 5, 6, 7, 9]]) {
    assert.deepEqual(parseIndexes(formatIndexes(indexes)), indexes)
  }
  assert.equal(formatIndexes([3, 5, 6, 7, 9]), '3,5-7,9')
})

test('minimizing by halves finds the two items that a failure needs', async () => {
  const items = Array.from({ length: 100 }, (_, i) => i)
  const kept = await dropByHalves(items, (rest) => rest.includes(17) && rest.includes(63))
  assert.deepEqual(kept, [17, 63])
})

test('events run by time, then by order of creation', () => {
  const eventQueue = new EventQueue<{ at: number; sequence: number; name: string }>()
  const stream = new Stream(1, 'agenda')
  const made = Array.from({ length: 500 }, (_, i) => ({ at: stream.below(20), sequence: 0, name: `${i}` }))
  for (const item of made) eventQueue.add(item)
  const met = Array.from({ length: 500 }, () => eventQueue.next()!)
  assert.equal(eventQueue.next(), undefined)
  assert.deepEqual(
    met,
    made.toSorted((a, b) => a.at - b.at || a.sequence - b.sequence),
  )
})

test('each of the 24 numbered bugs is in the table, and each patch still matches its source', () => {
  const numbers = [...coreMutants, ...nodeMutants].map(({ id }) => id.slice(0, 3))
  const expected = Array.from({ length: 24 }, (_, i) => `M${String(i + 1).padStart(2, '0')}`)
  assert.deepEqual([...new Set(numbers)].toSorted(), expected)
  for (const { id, edits } of [
    ...coreMutants,
    ...otherMutants,
    ...nodeMutants,
    ...forwardMutants,
    ...messageMutants,
    ...changeMutants,
    ...coordinationMutants,
    ...scheduleMutants,
    ...deployMutants,
  ]) {
    for (const { file, find } of edits) {
      const source = readFileSync(new URL(`../../../${file}`, import.meta.url), 'utf8')
      assert.equal(source.split(find).length, 2, `${id} in ${file}: ${find}`)
    }
  }
})
