/** The test files that `npm test` runs: all that exist, and each once. */

import assert from 'node:assert/strict'
import { globSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { NAMED_FILES, type Selection, TOGETHER, testProcesses } from '../../../scripts/test-files.ts'

const root = fileURLToPath(new URL('../../..', import.meta.url))

const runIn = (cwd: string, selection: Selection): string[] =>
  testProcesses(cwd, selection)
    .flatMap(({ files }) => files)
    .sort()

test('every test file that needs only Node.js and npm is run once', () => {
  const there = globSync('test/**/*.test.ts', { cwd: root }).filter(
    (file) => !/^test\/system\/(?:tools|packaging)\//.test(file),
  )
  assert.ok(there.length > 100)
  assert.deepEqual([...runIn(root, 'quick'), ...runIn(root, 'slow')].sort(), there.sort())
  assert.deepEqual(
    NAMED_FILES.filter((file) => !there.includes(file)),
    [],
    'exceptions for files that do not exist',
  )
})

test('no test has syntax that the oldest supported Node.js lacks', () => {
  // The sources in plugin-types are compiled, and never run.
  const files = globSync('test/**/*.ts', { cwd: root }).filter((file) => !file.includes('/plugin-types/'))
  const found = files.filter((file) =>
    /^\s*(?:await )?using \w+ =/m.test(readFileSync(join(root, file), 'utf8')),
  )
  assert.deepEqual(found, [])
})

test('nested files are run in every folder, and slow files only in their own run', (t) => {
  const cwd = mkdtempSync(join(tmpdir(), 'concord-files-'))
  t.after(() => rmSync(cwd, { recursive: true, force: true }))
  const files = [...TOGETHER, 'system/cluster'].flatMap((folder) => [
    `test/${folder}/a.test.ts`,
    `test/${folder}/deep/deeper/b.test.ts`,
  ])
  const slow = files.map((file) => file.replace('.test.ts', '.slow.test.ts'))
  for (const file of [...files, ...slow]) {
    mkdirSync(dirname(join(cwd, file)), { recursive: true })
    writeFileSync(join(cwd, file), '')
  }
  assert.deepEqual(runIn(cwd, 'quick'), files.sort())
  assert.deepEqual(runIn(cwd, 'slow'), slow.sort())
})
