// From a clone to an application, by the commands of the README: npm builds the package while it installs it from git.

import assert from 'node:assert/strict'
import { cpSync, existsSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { BEFORE_RELEASE, ok, root } from './shell.ts'

const readme = readFileSync(join(root, 'README.md'), 'utf8')
const blockWith = (text: string): string => {
  const found = [...readme.matchAll(/^```.*\n([^]*?)^```$/gm)].filter(([, block]) => block!.includes(text))
  assert.equal(found.length, 1, `one block of the README has ${text}`)
  return found[0]![1]!
}

let temp = ''
let clone = ''

before(() => {
  temp = mkdtempSync(join(tmpdir(), 'concord-git-'))
  clone = join(temp, 'clone')
  const files = ok('git', ['ls-files', '-z', '--cached', '--others', '--exclude-standard'], root).split('\0')
  for (const file of files) {
    // One that is deleted and not committed yet is still in the list.
    if (file !== '' && existsSync(join(root, file))) cpSync(join(root, file), join(clone, file))
  }
  const manifest = JSON.parse(readFileSync(join(clone, 'package.json'), 'utf8'))
  // The build needs the compiler, the types of all peers, and what makes the console's page. The repository's other tools
  // are large, and would take minutes.
  const forConsole = ['esbuild', 'preact', 'uplot']
  const peers = Object.keys(manifest.peerDependencies)
  const builders = ['typescript', '@types/node', '@types/pg', ...forConsole, ...peers]
  manifest.devDependencies = Object.fromEntries(
    builders.map((name) => [name, manifest.devDependencies[name]]),
  )
  writeFileSync(join(clone, 'package.json'), JSON.stringify(manifest))
  rmSync(join(clone, 'package-lock.json'))
  const author = ['-c', 'user.name=test', '-c', 'user.email=test@localhost']
  ok('git', ['init', '--quiet'], clone)
  ok('git', ['add', '--all'], clone)
  ok('git', [...author, 'commit', '--quiet', '--message', 'A clone'], clone)
})

after(() => {
  rmSync(temp, { recursive: true, force: true })
})

test('the quick start runs in a package that npm init has made', BEFORE_RELEASE, () => {
  ok('sh', ['-euc', blockWith('git+file://')], clone)
  const application = join(temp, 'hello-concord')
  writeFileSync(join(application, 'quickstart.mts'), blockWith('nightly-report'))
  assert.equal(ok(process.execPath, ['quickstart.mts'], application), blockWith('new checkout: true'))
  assert.match(ok('npx', ['--no', 'concord-kv', '--version'], application), /^\d+\.\d+\.\d+/)
  assert.ok(!existsSync(join(clone, 'dist')), 'nothing is built in the clone itself')
})

test(
  'an install in the clone itself builds only where something asks for dist/ and can build it',
  BEFORE_RELEASE,
  () => {
    const prepare = (command: string): boolean => {
      ok('sh', ['-euc', `npm_command=${command} node scripts/prepare.js`], clone)
      return existsSync(join(clone, 'dist'))
    }
    assert.equal(prepare('install'), false, 'without the development dependencies')
    symlinkSync(join(root, 'node_modules'), join(clone, 'node_modules'), 'junction')
    assert.equal(prepare('ci'), false)
    assert.equal(prepare('install'), true)
  },
)
