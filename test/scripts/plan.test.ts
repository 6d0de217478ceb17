/** `npm run check` plans the steps that a change calls for, and passes only if all of them have passed. */
import assert from 'node:assert/strict'
import { mkdirSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { type Plan, type Scope, planFor } from '../../scripts/check/plan.ts'
import type { Result } from '../../scripts/check/run.ts'
import { summarize } from '../../scripts/check/summary.ts'
import { temporary } from '../support/node.ts'

const FILES = {
  'plugins/cache/index.ts': '',
  'plugins/untested/index.ts': '',
  'test/plugins/cache/a.test.ts': '',
  'test/plugins/cache/b.slow.test.ts': '',
  'test/runtime/config/generated.test.ts': '',
  'test/system/tools/s3.test.ts': "spawn('weed')",
}

async function project(t: TestContext, further: Record<string, string> = {}): Promise<string> {
  const dir = await temporary(t)
  for (const [file, text] of Object.entries({ ...FILES, ...further })) {
    mkdirSync(dirname(join(dir, file)), { recursive: true })
    writeFileSync(join(dir, file), text)
  }
  return dir
}

const testsOf = ({ tests }: Plan): string[] => tests.map(({ args }) => args.slice(2).join(' '))
const STATIC = '--static test/runtime/config/generated.test.ts'

const DEFAULT: Scope = { depth: 'default', isTestsOnly: false }
const SLOW: Scope = { depth: 'slow', isTestsOnly: false }

test('by default, a source calls for its quick tests and the static checks, and the plan counts the rest', async (t) => {
  const dir = await project(t, {
    'plugins/backup/index.ts': '',
    'test/plugins/backup/a.test.ts': '',
    'test/plugins/backup/b.slow.test.ts': '',
    'test/system/tools/seaweedfs.test.ts': "spawn('weed')",
  })
  const plan = planFor(dir, ['plugins/backup/index.ts'], DEFAULT)
  assert.deepEqual(testsOf(plan), ['test/plugins/backup/a.test.ts', STATIC])
  assert.deepEqual([plan.codeChecks.length, plan.gaps], [4, []])
  assert.deepEqual(plan.leftOut, [
    'slow tests of the change (1 file): the gate runs them, and so does "npm run check -- --slow"',
    'tests with system programs of the change (1 file): the gate runs them, and so does "npm run check -- --slow"',
  ])
})

test('by default, a file whose tests are all slow or need programs is named, and is no gap', async (t) => {
  const dir = await project(t, { 'plugins/heavy/index.ts': '', 'test/plugins/heavy/a.slow.test.ts': '' })
  const changed = ['plugins/cache/index.ts', 'plugins/heavy/index.ts', 'test/system/tools/s3.test.ts']
  const plan = planFor(dir, changed, DEFAULT)
  assert.deepEqual([testsOf(plan), plan.gaps], [['test/plugins/cache/a.test.ts', STATIC], []])
  assert.equal(
    plan.leftOut.at(-1),
    'every test of plugins/heavy/index.ts, test/system/tools/s3.test.ts, because none is quick: try "npm run check -- --slow"',
  )
  assert.deepEqual(planFor(dir, ['plugins/heavy/index.ts'], DEFAULT).gaps, [])
  assert.equal(planFor(dir, ['plugins/untested/index.ts'], DEFAULT).gaps.length, 1)
})

test('by default, a slow test runs if its own file has changed', async (t) => {
  const dir = await project(t, { 'test/plugins/cache/c.slow.test.ts': '' })
  const changed = ['plugins/cache/index.ts', 'test/plugins/cache/b.slow.test.ts']
  const plan = planFor(dir, changed, DEFAULT)
  assert.deepEqual(testsOf(plan).slice(1), [STATIC, '--slow test/plugins/cache/b.slow.test.ts'])
  assert.match(plan.leftOut.join('\n'), /^slow tests of the change \(1 file\).*$/)
  const quick = planFor(dir, changed, { depth: 'quick', isTestsOnly: true })
  assert.deepEqual(testsOf(quick), ['test/plugins/cache/a.test.ts'])
})

test('with --slow, a source calls for its quick and slow tests, the generated files and all checks of the code', async (t) => {
  const dir = await project(t)
  const tests = ['test/plugins/cache/a.test.ts', STATIC, '--slow test/plugins/cache/b.slow.test.ts']
  const plan = planFor(dir, ['plugins/cache/index.ts'], SLOW)
  assert.deepEqual(testsOf(plan), tests)
  assert.deepEqual(
    plan.codeChecks.map(({ args }) => args[1]),
    ['format', 'typecheck', 'lint', 'knip'],
  )
  assert.deepEqual([plan.gaps, plan.leftOut], [[], []])
  assert.deepEqual(testsOf(planFor(dir, ['plugins/cache/index.ts'], { ...SLOW, isTestsOnly: true })), tests)

  const quick = planFor(dir, ['plugins/cache/index.ts'], { depth: 'quick', isTestsOnly: true })
  assert.deepEqual(testsOf(quick), tests.slice(0, 1))
  assert.match(quick.leftOut.join('\n'), /^slow tests .*\n.*static checks.*\n.*types/)
})

test('a page needs neither the checks of the code nor their packages, and the plan says so', async (t) => {
  const plan = planFor(await project(t), ['docs/a.md'], SLOW)
  assert.deepEqual([testsOf(plan), plan.codeChecks, plan.install.args.slice(1)], [[STATIC], [], ['test']])
  assert.deepEqual(plan.leftOut, ['format, types, lint and knip: no code has changed'])
})

test('a source without tests is a gap, even beside a source that has some', async (t) => {
  const changed = ['plugins/cache/index.ts', 'plugins/untested/index.ts', 'plugins/untested/deleted.ts']
  const { gaps } = planFor(await project(t), changed, SLOW)
  assert.equal(gaps.length, 1)
  assert.match(
    gaps[0]!,
    /^plugins\/untested\/index\.ts selects no test, so it is not tested here\. Write one/,
  )
})

const SHARED = { 'engine/helpers/shared.ts': '', 'test/engine/helpers/a.test.ts': '' }

test('a source calls for the tests of the sources, helpers and tests that import more than its types', async (t) => {
  const dir = await project(t, {
    ...SHARED,
    'plugins/cache/index.ts': "import {\n  a,\n} from '../../engine/helpers/shared.ts'",
    'plugins/lazy/index.ts': "const load = () => import('../../engine/helpers/shared.ts')",
    'plugins/typed/index.ts': "import type { A } from '../../engine/helpers/shared.ts'",
    'test/plugins/lazy/a.test.ts': '',
    'test/plugins/typed/a.test.ts': '',
    'test/system/direct.test.ts': "import { a } from '../../engine/helpers/shared.ts'",
    'test/system/helper.ts': "export { a } from '../../engine/helpers/shared.ts'",
    'test/system/indirect.test.ts': "import { a } from './helper.ts'",
    'test/system/tools/s3.test.ts': "import { a } from '../helper.ts'\nspawn('weed')",
  })
  const plan = planFor(dir, ['engine/helpers/shared.ts'], SLOW)
  assert.deepEqual(testsOf(plan)[0]!.split(' ').sort(), [
    'test/engine/helpers/a.test.ts',
    'test/plugins/cache/a.test.ts',
    'test/plugins/lazy/a.test.ts',
    'test/system/direct.test.ts',
    'test/system/indirect.test.ts',
  ])
  assert.deepEqual(testsOf(plan).slice(1), [STATIC, '--slow test/plugins/cache/b.slow.test.ts'])
  assert.deepEqual(
    [plan.gaps, plan.leftOut],
    [
      [],
      ['users of engine/helpers/shared.ts: their tests in test/system/tools/ (1 file) are left to the gate'],
    ],
  )
})

test('if the users of a source have too many tests, the plan names their folders instead', async (t) => {
  const many = Array.from({ length: 121 }, (_, index) => [`test/plugins/large/${index}.test.ts`, ''])
  const dir = await project(t, {
    ...SHARED,
    ...Object.fromEntries(many),
    'plugins/large/index.ts': "import '../../engine/helpers/shared.ts'",
  })
  const plan = planFor(dir, ['engine/helpers/shared.ts'], SLOW)
  assert.deepEqual(testsOf(plan), ['test/engine/helpers/a.test.ts', STATIC])
  assert.deepEqual(plan.leftOut, [
    'users of engine/helpers/shared.ts: their tests in test/plugins/large/ (121 files) are left to the gate',
  ])
  assert.deepEqual(planFor(dir, ['engine/helpers/shared.ts', 'plugins/large/index.ts'], SLOW).leftOut, [])
})

test('a benchmark that no test can load is a gap', async (t) => {
  const dir = await project(t, {
    'bench/start.ts': "import { a } from './loaded.ts'\nconst run = () => import('./on-request.ts')",
    'bench/loaded.ts': '',
    'bench/on-request.ts': '',
    'test/bench/a.test.ts': "spawn('bench/start.ts')",
  })
  const { gaps, leftOut } = planFor(dir, ['bench/loaded.ts', 'bench/on-request.ts', 'bench/start.ts'], SLOW)
  assert.equal(gaps.length, 1)
  assert.match(gaps[0]!, /^bench\/on-request\.ts selects no test, so it is not tested here/)
  assert.match(leftOut.join(), /^the benchmarks: .*npm run bench/)
})

test('the plan lists the deleted files whose loss no test is sure to notice', async (t) => {
  const unchecked = ['plugins/untested/gone.ts', 'test/plugins/cache/gone.test.ts', 'test/system/gone.ts']
  const { leftOut } = planFor(await project(t), ['docs/gone.md', 'plugins/cache/gone.ts', ...unchecked], SLOW)
  assert.deepEqual(leftOut, [
    `deleted or renamed, and no test is sure to notice the loss: ${unchecked.join(', ')}`,
  ])
})

test('a test whose program is missing is a gap that names both', async (t) => {
  const dir = await project(t)
  const path = process.env['PATH']
  process.env['PATH'] = dir
  t.after(() => void (process.env['PATH'] = path))
  const plan = (): Plan => planFor(dir, ['test/system/tools/s3.test.ts'], SLOW)
  assert.match(plan().gaps.join(), /^test\/system\/tools\/s3\.test\.ts cannot run\. Install weed /)
  assert.deepEqual(testsOf(plan()), [STATIC])
  writeFileSync(join(dir, 'weed'), '')
  assert.deepEqual([plan().gaps, testsOf(plan())], [[], [STATIC, '--tools test/system/tools/s3.test.ts']])
})

test('the summary passes only without a failure, a gap or a step that has not run', () => {
  const result = (name: string, outcome: Result['outcome']): Result => ({
    step: { name, args: [] },
    outcome,
    detail: '1 s',
  })
  const summary = (gaps: string[], ...results: Result[]): string => {
    const { text, exitCode } = summarize({ gaps, leftOut: ['knip'] }, [result('types', 'passed'), ...results])
    return `${text} ${exitCode}`
  }
  assert.match(summary([]), /passed +types.*\n +left out +knip\nLeft to the gate.*\nThe check passed\. 0$/)
  assert.match(
    summary([], result('lint', 'failed'), result('format', 'failed')),
    /FAILED in: lint; format\. 1$/,
  )
  assert.match(summary([], result('lint', 'not run')), /NOT RUN +lint[^]*INCOMPLETE.* 1$/)
  assert.match(summary(['no weed']), /NOT RUN +no weed[^]*INCOMPLETE.* 1$/)
})
