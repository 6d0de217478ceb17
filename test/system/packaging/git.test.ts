// From a clone to an application: by the commands of the README, which pack the package, and by an install from git.

import assert from 'node:assert/strict'
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  renameSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { VERSION } from '../../../engine/helpers/version.ts'
import { copyCheckout } from '../../../scripts/copy-checkout.ts'
import { pack } from './installations.ts'
import { blockWith, testMainUses } from './main-uses.ts'
import { INSTALL, ok, root } from './shell.ts'
import { testTutorials } from './tutorials.ts'
import { IS_NEWEST } from './versions.ts'

const INSTALLATION = blockWith('npm init')
/** Package managers besides the npm that runs the tests. Each costs a download and a build. */
const OTHER_MANAGERS = IS_NEWEST ? ['npm@11', 'npm@latest', 'pnpm@latest'] : []

let temp = ''
let clone = ''

before(() => {
  temp = mkdtempSync(join(tmpdir(), 'concord-git-'))
  clone = join(temp, 'clone')
  copyCheckout(clone)
})

after(() => {
  rmSync(temp, { recursive: true, force: true })
})

/**
 * Runs README's commands in a fresh clone, and installs the project again from its lockfile as on another machine: at
 * another path, without the clone and without a cache. Returns the project.
 *
 * @param manager the package manager to download for that; by default the npm of this machine is used.
 */
async function installTwice(manager?: string): Promise<string> {
  const dir = mkdtempSync(join(temp, 'readme-'))
  const [tools, first, project] = [join(dir, 'tools'), join(dir, 'first'), join(dir, 'project')]
  if (manager !== undefined) {
    mkdirSync(tools)
    writeFileSync(join(tools, 'package.json'), JSON.stringify({ allowScripts: { pnpm: true } }))
    ok('npm', [...INSTALL, manager], tools)
  }
  const type = (lines: string, cwd: string) =>
    ok('sh', ['-euc', `PATH="${tools}/node_modules/.bin:$PATH"\n${lines}`], cwd)
  const isPnpm = manager?.startsWith('pnpm') === true
  const commands = isPnpm ? INSTALLATION.replace(/^npm install .*# or: /m, '') : INSTALLATION
  if (commands.includes('npm pack')) {
    ok('git', ['clone', '--quiet', clone, join(first, 'clone')], dir)
    type(commands, join(first, 'clone'))
  } else {
    // The registry does not have this build, so its tarball takes the place of the name.
    const byName = /^(npm install|pnpm add) concord-kv\S*/m
    assert.match(commands, byName)
    mkdirSync(first)
    type(commands.replace(byName, `cp '${await pack()}' concord.tgz\n$1 ./concord.tgz`), first)
  }
  renameSync(join(first, 'hello-concord'), project)
  for (const gone of [first, join(project, 'node_modules')]) rmSync(gone, { recursive: true })
  type(isPnpm ? 'pnpm install --frozen-lockfile --store-dir ../cache' : 'npm ci --cache ../cache', project)
  return project
}

function assertCommandRuns(project: string): void {
  assert.ok(ok('npx', ['--no', 'concord-kv', 'version'], project).includes(VERSION))
}

function assertWorks(project: string): void {
  assertCommandRuns(project)
  writeFileSync(join(project, 'quickstart.mts'), blockWith('nightly-report'))
  assert.equal(ok(process.execPath, ['quickstart.mts'], project), blockWith('new checkout: true'))
}

test('start.md and the commands for Windows show the installation of the README', () => {
  const read = (page: string) => readFileSync(join(root, 'docs', page), 'utf8')
  assert.ok(read('start.md').includes(INSTALLATION))
  const commands = INSTALLATION.replace(/ +#.*/, '').replaceAll('/', '\\').replaceAll(' && ', '\n')
  assert.ok(read('runtimes.md').includes(commands), commands)
})

describe('installed as the README says, and again from the lockfile', () => {
  let application = ''

  before(async () => {
    application = await installTwice()
    ok('npm', ['install', 'fastify@5'], application)
  })

  test("the command and the README's example run", () => assertWorks(application))
  testTutorials(() => application)

  for (const manager of OTHER_MANAGERS)
    test(`with ${manager}`, async () => assertWorks(await installTwice(manager)))
})

describe('installed from git', () => {
  let application = ''

  before(() => {
    application = mkdtempSync(join(temp, 'application-'))
    writeFileSync(join(application, 'package.json'), '{ "type": "module" }')
    ok('npm', ['install', '--allow-git=root', `git+file://${clone}`, 'fastify@5'], application)
  })

  test('nothing is built or installed in the clone itself', () => {
    for (const name of ['dist', 'node_modules']) assert.ok(!existsSync(join(clone, name)), name)
  })

  test('the command runs by npx', () => assertCommandRuns(application))
  testMainUses(() => application)
})

test('an install in the clone itself builds only where something asks for dist/ and can build it', () => {
  // The install from git runs the real build.
  writeFileSync(join(clone, 'scripts/build.ts'), `import { mkdirSync } from 'node:fs'\nmkdirSync('dist')`)
  const prepare = (command: string): boolean => {
    ok('sh', ['-euc', `npm_command=${command} node scripts/after-install.js`], clone)
    return existsSync(join(clone, 'dist'))
  }
  assert.equal(prepare('install'), false, 'without the development dependencies')
  symlinkSync(join(root, 'node_modules'), join(clone, 'node_modules'), 'junction')
  assert.equal(prepare('ci'), false)
  assert.equal(prepare('install'), true)
})
