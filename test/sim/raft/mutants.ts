/**
 * Tests the simulator: inserts known bugs into the source, one by one, and runs the simulator until an
 * invariant is violated. A mutant that survives shows what the simulator does not detect, and results in exit
 * code 1. For a mutant that names a test, that test runs instead.
 */
import { parseArgs } from 'node:util'
import { allMutants } from './mutants/all.ts'
import { hunt, huntByTest } from './mutants/hunt.ts'
import type { Mutant, NamedTest } from './mutants/mutant.ts'
import { huntRandom } from './mutants/random.ts'

const USAGE = `npm run mutants --
  --only M01,M05    only these mutants
  --seeds N         the most seeds for each mutant; default 20000
  --seed S          the first seed; default 1
  --random FOLDER   instead of the known bugs: makes random conditions in FOLDER false, and runs its tests
  --count N         with --random: the number of conditions; default 40
  --tests A,B       with --random: the test files; default: the quick and slow ones of FOLDER`

const { values } = parseArgs({
  options: {
    seeds: { type: 'string', default: '20000' },
    seed: { type: 'string', default: '1' },
    only: { type: 'string' },
    random: { type: 'string' },
    count: { type: 'string', default: '40' },
    tests: { type: 'string' },
    help: { type: 'boolean', default: false },
  },
})
if (values.help) {
  console.log(USAGE)
  process.exit(0)
}
const only = values.only?.split(',')
if (values.random !== undefined) {
  for (const name of ['seed', 'count'] as const)
    if (!/^[1-9]\d*$/.test(values[name]))
      throw new Error(`--${name}: found ${values[name]}, expected a whole number from 1`)
  const options = {
    seed: Number(values.seed),
    count: Number(values.count),
    only,
    tests: values.tests?.split(','),
  }
  process.exit(huntRandom(values.random, options) === 0 ? 0 : 1)
}
const isWanted = ({ id }: { readonly id: string }) => !only || only.includes(id)
const wanted = allMutants.filter(isWanted)

const counts: number[] = []
let caughtByTests = 0
for (const mutant of wanted) {
  if (mutant.test !== undefined) {
    if (reportTest(mutant, mutant.test)) caughtByTests++
    continue
  }
  const seeds = report(mutant)
  if (seeds !== undefined) counts.push(seeds)
}
const median = counts.toSorted((a, b) => a - b)[Math.floor(counts.length / 2)]
console.log(
  `${counts.length + caughtByTests} of ${wanted.length} caught, ${median ?? 'no'} seeds at the median`,
)

/** Returns whether the test detects the mutant. */
function reportTest(mutant: Mutant, test: NamedTest): boolean {
  const failure = huntByTest(mutant, test)
  const verdict = failure === undefined ? `LIVES after ${test.file}` : `caught by ${test.file}: ${failure}`
  console.log(`${mutant.id}   ${mutant.name}\n      ${verdict}`)
  if (failure === undefined) process.exitCode = 1
  return failure !== undefined
}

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
