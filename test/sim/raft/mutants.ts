/**
 * Tests the simulator: inserts known bugs into the source, one by one, and runs the simulator until an
 * invariant is violated. A mutant that survives shows what the simulator does not detect, and results in exit
 * code 1.
 */
import { parseArgs } from 'node:util'
import { changeMutants } from './mutants/changes.ts'
import { coordinationMutants } from './mutants/coordination.ts'
import { deployMutants } from './mutants/deploys.ts'
import { hunt } from './mutants/hunt.ts'
import type { Mutant } from './mutants/mutant.ts'
import { coreMutants, nodeMutants } from './mutants/numbered.ts'
import { olderCopyMutants } from './mutants/older-copy.ts'
import { otherMutants } from './mutants/others.ts'
import { scheduleMutants } from './mutants/schedules.ts'

const USAGE = `npm run mutants --
  --only M01,M05    only these mutants
  --seeds N         the most seeds for each mutant; default 20000
  --seed S          the first seed; default 1`

const { values } = parseArgs({
  options: {
    seeds: { type: 'string', default: '20000' },
    seed: { type: 'string', default: '1' },
    only: { type: 'string' },
    help: { type: 'boolean', default: false },
  },
})
if (values.help) {
  console.log(USAGE)
  process.exit(0)
}
const only = values.only?.split(',')
const isWanted = ({ id }: { readonly id: string }) => !only || only.includes(id)
const wanted = [
  ...coreMutants,
  ...otherMutants,
  ...nodeMutants,
  ...changeMutants,
  ...coordinationMutants,
  ...scheduleMutants,
  ...olderCopyMutants,
  ...deployMutants,
].filter(isWanted)

const counts: number[] = []
for (const mutant of wanted) {
  const seeds = report(mutant)
  if (seeds !== undefined) counts.push(seeds)
}
const median = counts.toSorted((a, b) => a - b)[Math.floor(counts.length / 2)]
console.log(`${counts.length} of ${wanted.length} caught, ${median ?? 'no'} seeds at the median`)

/** Returns the number of seeds until the detection; undefined when the mutant survives. */
function report(mutant: Mutant): number | undefined {
  const { caught, seeds, invariant } = hunt(mutant, Number(values.seed), Number(values.seeds))
  const star = mutant.starred ? '*' : ' '
  const simulator = mutant.needs === 'node' ? 'the swarm over whole nodes' : 'the swarm'
  const by = mutant.directed === undefined ? simulator : `direction ${mutant.directed}`
  const verdict = caught
    ? `caught by seed ${seeds} of ${by}: ${invariant}`
    : `LIVES after ${seeds} seeds of ${by}`
  console.log(`${mutant.id}${star}  ${mutant.name}\n      ${verdict}`)
  if (caught) return seeds
  process.exitCode = 1
  return undefined
}
