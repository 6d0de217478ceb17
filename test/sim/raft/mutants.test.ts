// The gate does not run the mutants, so this test notices a change of the source that one of them no longer fits.
import assert from 'node:assert/strict'
import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { allMutants } from './mutants/all.ts'
import { root } from './mutants/hunt.ts'

test('each edit of a mutant matches the source once', () => {
  const stale = allMutants.flatMap(({ id, edits }) =>
    edits
      .filter(({ file, find }) => readFileSync(join(root, file), 'utf8').split(find).length !== 2)
      .map(({ file, find }) => `${id} in ${file}: ${find}`),
  )
  assert.deepEqual(stale, [])
})

test('each test file that a mutant names exists', () => {
  const files = allMutants.flatMap((mutant) => mutant.test?.file ?? [])
  const missing = files.filter((file) => !existsSync(join(root, file)))
  assert.deepEqual(missing, [])
})
