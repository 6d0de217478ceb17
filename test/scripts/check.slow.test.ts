/** `npm run check` as a whole, in a repository in which small programs stand in for the steps. */
import assert from 'node:assert/strict'
import { type SpawnSyncReturns, spawnSync } from 'node:child_process'
import { cpSync } from 'node:fs'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { needs } from '../support/features.ts'
import { type Repository, repository } from './repository.ts'

const WITH_GIT = needs('a POSIX shell')
const COPIED = ['scripts/check.ts', 'scripts/check', 'scripts/test-files.ts', 'scripts/test-selection.ts']

/** A branch on which nothing has changed yet. A step fails if the variable FAILING has its name. */
async function project(t: TestContext): Promise<Repository> {
  const repo = await repository(t)
  for (const path of COPIED)
    cpSync(join(import.meta.dirname, '../..', path), join(repo.dir, path), { recursive: true })
  for (const name of ['packages', 'build', 'test'])
    repo.write(`scripts/${name}.ts`, `process.exit(Number(process.env.FAILING.includes('${name}')))`)
  const scripts = Object.fromEntries(
    ['format', 'typecheck', 'lint', 'knip'].map((name) => [
      name,
      `case $FAILING in *${name}*) echo "${name} says why"; exit 1;; esac; true`,
    ]),
  )
  repo.write('package.json', JSON.stringify({ type: 'module', scripts }))
  repo.commit('test/plugins/a/a.test.ts', 'test/architecture.test.ts')
  repo.git('switch', '--create', 'topic')
  return repo
}

const check = ({ dir }: Repository, failing: string, ...args: string[]): SpawnSyncReturns<string> =>
  spawnSync(process.execPath, ['scripts/check.ts', ...args], {
    cwd: dir,
    env: { ...process.env, FAILING: failing },
    encoding: 'utf8',
  })

test('a check of nothing does not pass, and neither does one with a wrong argument', WITH_GIT, async (t) => {
  const repo = await project(t)
  const empty = check(repo, '')
  assert.match(empty.stdout, /^Compared: .*0 changed files.*\nNothing differs.*npm run check -- HEAD~1/)
  const wrong = check(repo, '', '--fast')
  assert.match(wrong.stderr, /--fast[^]*usage: /)
  assert.deepEqual([empty.status, wrong.status], [2, 2])
})

test('on main without an upstream, the summary says how to include earlier commits', WITH_GIT, async (t) => {
  const repo = await project(t)
  repo.git('switch', 'main')
  repo.commit('plugins/a/first.ts')
  repo.write('plugins/a/second.ts')
  assert.match(
    check(repo, '', '--tests').stdout,
    /== summary\nCompared: .*1 changed file.*\nEarlier commits were not compared.*npm run check -- HEAD~3\n/,
  )
})

test('a failed step stops only the steps that need it', WITH_GIT, async (t) => {
  const repo = await project(t)
  repo.commit('plugins/a/index.ts')
  const good = check(repo, '')
  assert.match(good.stdout, /\nThe check passed\.\n$/)

  const two = check(repo, 'format lint')
  assert.match(two.stdout, /format says why[^]*lint says why[^]*passed +types[^]*passed +quick tests/)
  assert.match(two.stdout, /FAILED in: format; lint\.\n$/)

  const unbuilt = check(repo, 'build')
  assert.match(unbuilt.stdout, /passed +types[^]*NOT RUN +quick tests \(1 file\): the build failed/)
  assert.deepEqual([good.status, two.status, unbuilt.status], [0, 1, 1])
})

test('the flags choose the steps', WITH_GIT, async (t) => {
  const repo = await project(t)
  repo.commit('test/plugins/a/b.slow.test.ts')
  repo.write('plugins/a/index.ts')
  function stepsWith(...flags: string[]): string {
    const { stdout, status } = check(repo, '', ...flags, 'HEAD')
    assert.equal(status, 0, stdout)
    return stdout.match(/(?<=^ +passed +)(?:types|quick|architecture|slow)/gm)!.join(' ')
  }
  assert.equal(stepsWith(), 'types quick architecture')
  assert.equal(stepsWith('--slow'), 'types quick architecture slow')
  assert.equal(stepsWith('--tests'), 'quick architecture')
  assert.equal(stepsWith('--tests', '--slow'), 'quick architecture slow')
  assert.equal(stepsWith('--quick'), 'quick')
})
