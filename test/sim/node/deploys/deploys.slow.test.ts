// The simulator of deploys: a few seeds. Long runs: `npm run sim:node -- --directed deploys`.

import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { rounds } from '../../../support/repeats.ts'

const MAIN = fileURLToPath(new URL('../main.ts', import.meta.url))
/** One of those that the simulator runs twice, to compare the traces. */
const FIRST_SEED = 7

/** Returns the report of a run without a violation. */
function simulate(directed: string, seed: number, seeds: number): string {
  const options = ['--directed', directed, '--seed', `${seed}`, '--seeds', `${seeds}`, '--no-shrink']
  // In a process of its own: a simulation never yields to the event loop, so the test runner could not report meanwhile.
  const { status, stdout, stderr } = spawnSync(process.execPath, [MAIN, ...options], { encoding: 'utf8' })
  assert.equal(status, 0, stdout + stderr)
  return stdout
}

test('a few seeds of deploys and faults violate no invariant, and a seed determines its run', () => {
  const stdout = simulate('deploys', FIRST_SEED, rounds(3, 40))
  assert.match(stdout, /[1-9] seeds run twice/)
  for (const counter of ['orderlyCalls', 'stopped', 'settled'])
    assert.match(stdout, new RegExp(`${counter} [1-9]`))
})

test('a few seeds with outages of the bucket, expired marks, drills and forks violate no invariant', () => {
  const stdout = simulate('forks', 1, rounds(3, 40))
  for (const counter of ['outage', 'expiry', 'drill', 'fork'])
    assert.match(stdout, new RegExp(`${counter} [1-9]`))
})
