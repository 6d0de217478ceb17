/** `scripts/test.ts` reports a pass only if tests have run to their end. */
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { pathToFileURL } from 'node:url'
import { temporary } from '../support/node.ts'

/** Runs a file with one test that passes, followed by `code`. Resolves to the output and the exit code. */
async function run(t: TestContext, code: string, ...args: string[]): Promise<string> {
  const file = join(await temporary(t), 'a.test.mjs')
  writeFileSync(file, `import { describe, test } from 'node:test'\nawait test('good', () => {})\n${code}`)
  // With this variable, node:test would not start a run of its own.
  const { NODE_TEST_CONTEXT: _, ...env } = process.env
  const { stdout, stderr, status } = spawnSync(
    process.execPath,
    ['scripts/test.ts', '--quiet', file, ...args],
    {
      cwd: join(import.meta.dirname, '../..'),
      env,
      encoding: 'utf8',
    },
  )
  return `${stdout}${stderr}exit ${status}`
}

test('a good run passes, and names the tests that it skips', async (t) => {
  const code = "test('other', { skip: 'no disk' }, () => {})"
  assert.match(await run(t, code), /^skipped\W+other \(no disk\)\n1 passed, 0 failed, 1 skipped .*\nexit 0$/)
  assert.match(await run(t, '', '--test-force-exit'), /^1 passed, 0 failed, .*\nexit 0$/)
})

for (const [what, code] of Object.entries({
  'a suite that cannot load a package': "describe('suite', () => import('no-such-package'))",
  'a process that is killed': "test('dies', () => process.kill(process.pid, 'SIGKILL'))",
})) {
  test(`${what} counts as a failure`, async (t) => {
    assert.match(await run(t, code), / passed, 1 failed, [^]*exit 1$/)
  })
}

test('a process that exits with 0 in a test counts as a failure', async (t) => {
  const output = await run(t, "test('leaves', () => process.exit(0))")
  assert.match(output, / passed, 1 failed, [^]*has ended before they did[^]*exit 1$/)
})

/** Like `run`, but each of `codes` becomes a file of its own, and these files share the process. */
async function runShared(t: TestContext, ...codes: string[]): Promise<string> {
  const dir = await temporary(t)
  const urls = codes.map((code, at) => {
    const file = join(dir, `${at}.test.mjs`)
    writeFileSync(file, `import { describe, test } from 'node:test'\n${code}`)
    return pathToFileURL(file).href
  })
  const together = JSON.stringify(new URL('../../scripts/test-together.ts', import.meta.url))
  return run(t, `await (await import(${together})).runTogether(${JSON.stringify(urls)})`)
}

test('a file without tests fails in a shared process, even if it has an empty suite', async (t) => {
  assert.match(
    await runShared(
      t,
      "test('before', () => {})",
      '',
      "describe('empty', () => {})",
      "test('after', () => {})",
    ),
    /^3 passed, 2 failed, [^]*1\.test\.mjs defines no test\n.*2\.test\.mjs defines no test\n[^]*exit 1$/,
  )
})

test('a file is not refused because all of its tests are skipped or filtered out', async (t) => {
  const skipped = "test('other', { skip: 'no disk' }, () => {})"
  const output = await runShared(t, skipped, skipped.replace('test', 'describe'))
  assert.match(output, /\n1 passed, 0 failed, 2 skipped .*\nexit 0$/)
  const suite = "describe('suite', () => void test('other', () => {}))"
  for (const option of ['--test-name-pattern=good', '--test-skip-pattern=other'])
    assert.match(await run(t, suite, option), /^1 passed, 0 failed, .*\nexit 0$/)
})

test('a pattern that matches no test is no pass', async (t) => {
  assert.match(
    await run(t, '', '--test-name-pattern=other'),
    /^0 passed, 1 failed, [^]*no test has run[^]*exit 1$/,
  )
  assert.match(await run(t, '', '--test-name-pattern=good'), /^1 passed, 0 failed, [^]*exit 0$/)
})

test('a name that matches no file is refused, even beside one that does', async (t) => {
  assert.match(
    await run(t, '', 'test/missing.test.ts'),
    /found test\/missing\.test\.ts, expected [^]*exit 2$/,
  )
})
