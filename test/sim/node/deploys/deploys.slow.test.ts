// The simulator of deploys: a few seeds. Long runs: `npm run sim:node -- --directed deploys`.

import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { rounds } from '../../../support/repeats.ts'

const MAIN = fileURLToPath(new URL('../main.ts', import.meta.url))
/** One of those that the simulator runs twice, to compare the traces. */
const FIRST_SEED = 7

test('a few seeds of deploys and faults violate no invariant, and a seed determines its run', () => {
  const seeds = rounds(3, 40)
  const options = ['--directed', 'deploys', '--seed', `${FIRST_SEED}`, '--seeds', `${seeds}`, '--no-shrink']
  // In a process of its own: a simulation never yields to the event loop, so the test runner could not report meanwhile.
  const { status, stdout, stderr } = spawnSync(process.execPath, [MAIN, ...options], { encoding: 'utf8' })
  assert.equal(status, 0, stdout + stderr)
  assert.match(stdout, /[1-9] seeds run twice/)
  for (const counter of ['orderlyCalls', 'stopped', 'settled'])
    assert.match(stdout, new RegExp(`${counter} [1-9]`))
})
