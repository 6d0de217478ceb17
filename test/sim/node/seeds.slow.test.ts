// The simulator of whole nodes: a few seeds with faults, and known bugs. Long runs: `npm run sim:node`.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { rounds } from '../../support/repeats.ts'
import { runBatch } from '../raft/batch.ts'
import { cacheMutants } from '../raft/mutants/cache.ts'
import { hunt } from '../raft/mutants/hunt.ts'
import { nodeMutants } from '../raft/mutants/numbered.ts'
import { simulator } from './simulator.ts'

test('a few seeds with faults violate no invariant, and the cluster serves again after each', async () => {
  const tally = await runBatch(simulator, {
    seed: 1,
    stride: 1,
    seeds: rounds(1, 8),
    seconds: Infinity,
    nodes: 0,
    events: 4000,
  })
  assert.equal(tally.failed, undefined)
  const { writes, reads, restarts, leaderChanges } = tally.counters
  for (const [what, count] of Object.entries({ writes, reads, restarts, leaderChanges }))
    assert.ok(count > 0, `${what} never happened`)
})

// A mutant that the first seed detects, so it runs each time.
test('the simulator detects a machine that expires by the wall clock of the entry (M24)', () => {
  const mutant = nodeMutants.find(({ id }) => id === 'M24')!
  const verdict = hunt(mutant, 1, 20)
  assert.ok(verdict.caught, `M24 lives after ${verdict.seeds} seeds`)
})

test('no read of a cache is stale under kills and partitions', async () => {
  const batch = { seed: 1, stride: 1, seeds: rounds(3, 30), seconds: Infinity, nodes: 3, events: 4000 }
  const tally = await runBatch(simulator, { ...batch, directed: 'cache' })
  assert.equal(tally.failed, undefined)
  for (const what of [
    'cacheHits',
    'cacheLoads',
    'cacheInvalidations',
    'cacheFailedInvalidations',
    'crash',
    'partition',
  ] as const)
    assert.ok(tally.counters[what] > 0, `${what} never happened`)
})

test('the simulator detects a cache that stores an invalidated load (K01)', () => {
  assert.match(hunt(cacheMutants[0]!, 1, 20).invariant, /no cached value is stale/)
})
