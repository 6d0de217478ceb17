/** A changed file selects the tests that cover it, and the system programs that those need. */
import assert from 'node:assert/strict'
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { programsOf } from '../../scripts/check/programs.ts'
import { type Selection, testProcesses } from '../../scripts/test-files.ts'
import { TESTED_ELSEWHERE, TESTED_SLOWLY, testSelector } from '../../scripts/test-selection.ts'

const root = fileURLToPath(new URL('../..', import.meta.url))
const { own: select, ofUsers } = testSelector(root)

const filesOf = (...kinds: Selection[]): string[] =>
  testProcesses(root, ...kinds)
    .flatMap(({ files }) => files)
    .sort()
const quick = filesOf('quick', 'static')
const all = filesOf('quick', 'static', 'slow', 'tools', 'package')
const within = (files: string[], ...folders: string[]): string[] =>
  files.filter((file) => folders.some((folder) => file.startsWith(folder)))
const quickFor = (file: string): string[] => select(file).filter((one) => quick.includes(one))
/** A path that stood here in one piece would select this test. */
const pathOf = (folder: string, name: string, extension: string): string => `${folder}/${name}.${extension}`

test('a source selects the quick and the slow tests of its folder, even if it was deleted', () => {
  assert.deepEqual(select('plugins/query/indexes/indexing.ts'), within(all, 'test/plugins/query/'))
  assert.deepEqual(select('plugins/query/deleted.ts'), within(all, 'test/plugins/query/'))
  assert.ok(select('plugins/query/a.ts').includes('test/plugins/query/forgotten.slow.test.ts'))
  assert.deepEqual(select('core/raft/log.ts'), within(all, 'test/core/raft/', 'test/sim/raft/'))
  assert.deepEqual(
    quickFor('runtime/lifecycle/open.ts'),
    within(
      quick,
      'test/engine/calls/',
      'test/system/contract/',
      'test/system/cluster/',
      'test/runtime/lifecycle/',
    ),
  )
  assert.ok(select('runtime/postgres/a.ts').includes('test/system/tools/postgres/failover.test.ts'))
})

test('a shared source adds the tests of its users, but none that needs a system program', () => {
  const { toRun, left } = ofUsers('engine/helpers/cache-tags.ts')
  assert.ok(toRun.includes('test/runtime/adapters/next.slow.test.ts'))
  assert.deepEqual(within(toRun, 'test/plugins/cache/'), within(all, 'test/plugins/cache/'))
  assert.deepEqual(within(toRun, 'test/system/tools/', 'test/system/packaging/'), [])
  assert.ok(left.includes('test/system/tools/frameworks.test.ts'))
  assert.deepEqual(ofUsers('core/errors.ts').toRun, [])
})

test('a rule for a whole folder holds only for the files that its tests can load', () => {
  for (const name of ['verdict', 'side', 'groups'])
    assert.deepEqual(select(pathOf('bench/compare', name, 'ts')), within(all, 'test/bench/'))
  const neverLoaded = [
    pathOf('bench/sizing', 'child', 'ts'),
    pathOf('bench/suites', 'sizing', 'ts'),
    pathOf('runtime', 'new', 'ts'),
    pathOf('core', 'new', 'ts'),
    pathOf('engine', 'new', 'ts'),
    pathOf('test/core/raft', 'new', 'ts'),
  ]
  assert.deepEqual(neverLoaded.flatMap(select), [])
  assert.ok(select('core/errors.ts').length > 0)
})

test('a test selects itself, a helper the tests that import it, and data the tests of its folder', () => {
  for (const file of ['test/system/docs/pages.slow.test.ts', 'test/system/tools/pm2.test.ts'])
    assert.deepEqual(select(file), [file])
  assert.deepEqual(select('test/system/tools/pm2.ts'), ['test/system/tools/pm2.test.ts'])
  assert.ok(select('test/system/rights/fixture.ts').includes('test/system/rights/mirrors.test.ts'))
  assert.deepEqual(select('test/core/raft/scripts/new.txt'), within(all, 'test/core/raft/'))
})

test('a page selects the quick tests of the manual, and the tests that name it', () => {
  const ofManual = within(quick, 'test/system/docs/')
  for (const page of ['README.md', 'docs/api.md']) {
    assert.deepEqual(within(select(page), ...ofManual), ofManual)
    assert.ok(select(page).includes('test/system/docs/pages.slow.test.ts'))
  }
  assert.deepEqual(select(pathOf('docs', 'new', 'md')), ofManual)
  assert.ok(select('docs/http.md').includes('test/plugins/http/statuses.test.ts'))
  assert.ok(select('docs/guides/frameworks.md').includes('test/system/tools/frameworks.test.ts'))
  assert.ok(select('docs/guides/from-redis.md').includes('test/system/tools/postgres/bullmq.test.ts'))
})

test('a script selects the tests that import it or name it', () => {
  assert.ok(select(pathOf('scripts/dashboard', 'rows', 'ts')).includes('test/system/docs/queries.test.ts'))
  assert.ok(select('scripts/packages.ts').includes('test/system/packages.slow.test.ts'))
})

test('a file that no test covers selects none', () => {
  const files = ['test/core/deleted.test.ts', 'LICENSE', 'plugins/new/index.ts', 'test/system/new.ts']
  assert.deepEqual([...files, pathOf('scripts', 'new', 'ts')].flatMap(select), [])
})

test('the tables name only sources and tests that exist', () => {
  for (const folder of Object.values(TESTED_ELSEWHERE).flat())
    assert.ok(within(quick, folder).length > 0, folder)
  const slower = filesOf('slow', 'tools', 'package')
  for (const [source, names] of Object.entries(TESTED_SLOWLY)) {
    assert.ok(existsSync(join(root, source)), source)
    for (const name of names) assert.ok(within(slower, name).length > 0, name)
  }
})

test('a test needs only the programs that it or its helpers start', () => {
  const needed = (name: string): string[] => programsOf(root, `test/system/tools/${name}.test.ts`)
  assert.deepEqual(needed('better-auth'), [])
  assert.deepEqual(needed('swagger-ui'), ['chromium-headless-shell'])
  assert.deepEqual(needed('postgres/log'), ['initdb'])
  assert.deepEqual(needed('postgres/failover'), ['initdb', 'pgbouncer'])
  assert.deepEqual(needed('console/cluster'), ['chromium-headless-shell', 'initdb', 'nginx'])
})
