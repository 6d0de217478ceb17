// The first seeds of the Raft core, and known bugs that must be detected. Long runs: `npm run sim`; all mutants:
// `npm run mutants`.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { rounds } from '../../support/repeats.ts'
import { runBatch } from './batch.ts'
import { simulator } from './core.ts'
import { hunt } from './mutants/hunt.ts'
import { coreMutants } from './mutants/numbered.ts'
import { otherMutants } from './mutants/others.ts'

test('the first seeds with faults violate no invariant, and the cluster recovers after each', async () => {
  const tally = await runBatch(simulator, {
    seed: 1,
    stride: 1,
    seeds: rounds(15, 60),
    seconds: Infinity,
    nodes: 0,
    events: 5000,
  })
  assert.equal(tally.failed, undefined)
  const { leaderChanges, writesAcked, reads, leaseReads, snapshotsInstalled, crashesWhilePersisting } =
    tally.counters
  const reached = {
    leaderChanges,
    writesAcked,
    reads,
    leaseReads,
    snapshotsInstalled,
    crashesWhilePersisting,
    rests: tally.counters.rests,
  }
  for (const [what, count] of Object.entries(reached)) assert.ok(count > 0, `${what} never happened`)
})

for (const direction of ['late-answers', 'forgetful-voter', 'false-alarm', 'blind-leader'] as const) {
  test(`six seeds of the coincidence ${direction} violate no invariant`, async () => {
    const seeds = { seed: 1, stride: 1, seeds: 6, seconds: Infinity, nodes: 0, events: 5000 }
    const { failed } = await runBatch(simulator, { ...seeds, directed: direction })
    assert.equal(failed, undefined)
  })
}

// H01, H14, and a leader that rests: mutants that are detected quickly, so they run each time. Each search starts at
// a seed that detects its mutant, and goes on from there if a change of the core or the simulator has altered that run.
for (const [id, seed] of Object.entries({ M02: 1, M05: 28, N24: 85 })) {
  const mutant = [...coreMutants, ...otherMutants].find((one) => one.id === id)!
  test(`the simulator detects a core that ${mutant.name} (${id})`, () => {
    const verdict = hunt(mutant, seed, 500)
    assert.ok(verdict.caught, `${id} lives after ${verdict.seeds} seeds`)
  })
}
