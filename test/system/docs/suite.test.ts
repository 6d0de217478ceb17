/** The test files that `npm test` runs (all that exist, and each once), and those that `npm run test:changed` selects. */

import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import {
  cpSync,
  existsSync,
  globSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  rmSync,
  utimesSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { test } from 'node:test'
import { fileURLToPath } from 'node:url'
import {
  NAMED_FILES,
  type Selection,
  TOGETHER,
  processesFor,
  testProcesses,
} from '../../../scripts/test-files.ts'
import { TESTED_ELSEWHERE, reasonToBuild, testsFor } from '../../../scripts/test-selection.ts'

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
    NAMED_FILES.filter((file) => !existsSync(join(root, file))),
    [],
    'exceptions for files that do not exist',
  )
})

test('without a build the runner names the commands that build', (t) => {
  const cwd = mkdtempSync(join(tmpdir(), 'concord-files-'))
  t.after(() => rmSync(cwd, { recursive: true, force: true }))
  for (const file of ['package.json', 'scripts/test.ts', 'scripts/test-files.ts'])
    cpSync(join(root, file), join(cwd, file))
  const { status, stderr } = spawnSync(process.execPath, ['scripts/test.ts', 'a.test.ts'], {
    cwd,
    encoding: 'utf8',
  })
  assert.match(stderr, /dist\/ is missing: .*"npm test"/)
  assert.equal(status, 2)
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
  const files = [...TOGETHER, 'system/chaos'].flatMap((folder) => [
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

test('a folder on the command line runs in one process, without its slow files', () => {
  const slow = 'test/system/docs/pages.slow.test.ts'
  const [folder, ...others] = processesFor(root, 'quick', [
    'test/system/docs',
    'test/system/docs/links.test.ts',
    slow,
  ])
  assert.ok(folder!.files.includes('test/system/docs/links.test.ts') && !folder!.files.includes(slow))
  assert.deepEqual(others, [{ name: slow, files: [slow] }])
})

test('a change selects the tests of its folder', () => {
  const selected = (...changed: string[]) => testsFor(root, changed)
  assert.deepEqual(selected('plugins/query/indexes/indexing.ts', 'plugins/query/deleted.ts'), [
    'test/plugins/query/',
  ])
  assert.deepEqual(selected('core/raft/log.ts', 'test/core/raft/scripts.test.ts'), ['test/core/raft/'])
  assert.deepEqual(selected('test/core/raft/scripts/new.txt'), ['test/core/raft/'])
  assert.deepEqual(selected('README.md', 'docs/api.md'), ['test/system/docs/'])
  assert.deepEqual(selected('test/system/docs/pages.slow.test.ts'), ['test/system/docs/pages.slow.test.ts'])
  assert.deepEqual(selected('test/system/tools/pm2.test.ts', 'test/core/deleted.test.ts', 'LICENSE'), [])
  assert.ok(selected('test/system/rights/fixture.ts').includes('test/system/rights/mirrors.test.ts'))
})

test('every source folder selects tests that exist', () => {
  const quick = runIn(root, 'quick')
  for (const folder of Object.values(TESTED_ELSEWHERE).flat())
    assert.ok(
      quick.some((file) => file.startsWith(folder)),
      folder,
    )
  assert.deepEqual(testsFor(root, ['runtime/open/open.ts']), ['test/core/store/', 'test/system/contract/'])
})

test('a build is needed only if a selected test would see an outdated dist/', (t) => {
  const cwd = mkdtempSync(join(tmpdir(), 'concord-files-'))
  t.after(() => rmSync(cwd, { recursive: true, force: true }))
  let seconds = 1000
  const save = (file: string, text = '') => {
    mkdirSync(dirname(join(cwd, file)), { recursive: true })
    writeFileSync(join(cwd, file), text)
    utimesSync(join(cwd, file), ++seconds, seconds)
  }
  const built = ['dist', 'runtime', 'index.js'].join('/')
  const reasons = () => ['test/a.test.ts', 'test/b.test.ts'].map((file) => reasonToBuild(cwd, [file]))
  save('runtime/config/schema.ts', "import './ports.ts'")
  save('test/a.test.ts')
  save('test/b.test.ts', "import './built.ts'")
  save('test/built.ts', `import '../${built}'`)
  assert.deepEqual(reasons(), ['dist/ is missing', 'dist/ is missing'])
  save(built)
  assert.deepEqual(reasons(), [undefined, undefined])
  save('plugins/auth/index.ts')
  assert.deepEqual(reasons(), [undefined, 'test/built.ts uses dist/'])
  save('runtime/config/ports.ts')
  assert.equal(reasons()[0], "the config's schema has changed")
})
