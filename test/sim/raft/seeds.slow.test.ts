// A few dozen seeds of the Raft core, and known bugs that must be detected. Long runs: `npm run sim`; all mutants:
// `npm run mutants`.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { runBatch } from './batch.ts'
import { simulator } from './core.ts'
import { hunt } from './mutants/hunt.ts'
import { coreMutants } from './mutants/numbered.ts'
import { otherMutants } from './mutants/others.ts'

test('sixty seeds with faults violate no invariant, and the cluster recovers after each', async () => {
  const tally = await runBatch(simulator, {
    seed: 1,
    stride: 1,
    seeds: 60,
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

// H01, H14, and a leader that rests: mutants that are detected quickly, so they run each time.
for (const id of ['M02', 'M05', 'N24']) {
  const mutant = [...coreMutants, ...otherMutants].find((one) => one.id === id)!
  test(`the simulator detects a core that ${mutant.name} (${id})`, () => {
    const verdict = hunt(mutant, 1, 500)
    assert.ok(verdict.caught, `${id} lives after ${verdict.seeds} seeds`)
  })
}
