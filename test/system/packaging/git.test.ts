// From a clone to an application, by the commands of the README: npm builds the package while it installs it from git.

import assert from 'node:assert/strict'
import { cpSync, existsSync, mkdtempSync, rmSync, symlinkSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { blockWith, testMainUses } from './main-uses.ts'
import { ok, root } from './shell.ts'
import { testTutorials } from './tutorials.ts'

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
  const author = ['-c', 'user.name=test', '-c', 'user.email=test@localhost']
  ok('git', ['init', '--quiet'], clone)
  ok('git', ['add', '--all'], clone)
  ok('git', [...author, 'commit', '--quiet', '--message', 'A clone'], clone)
})

after(() => {
  rmSync(temp, { recursive: true, force: true })
})

describe('installed from git, in a package that npm init has made', () => {
  let application = ''

  before(() => {
    ok('sh', ['-euc', blockWith('git+file://')], clone)
    application = join(temp, 'hello-concord')
    ok('npm', ['install', '--no-audit', '--no-fund', 'fastify@5'], application)
  })

  test('nothing is built or installed in the clone itself', () => {
    for (const name of ['dist', 'node_modules']) assert.ok(!existsSync(join(clone, name)), name)
  })

  test('the command runs by npx', () => {
    assert.match(ok('npx', ['--no', 'concord-kv', '--version'], application), /^\d+\.\d+\.\d+/)
  })

  testMainUses(() => application)
  testTutorials(() => application)
})

test('an install in the clone itself builds only where something asks for dist/ and can build it', () => {
  const prepare = (command: string): boolean => {
    ok('sh', ['-euc', `npm_command=${command} node scripts/after-install.js`], clone)
    return existsSync(join(clone, 'dist'))
  }
  assert.equal(prepare('install'), false, 'without the development dependencies')
  symlinkSync(join(root, 'node_modules'), join(clone, 'node_modules'), 'junction')
  assert.equal(prepare('ci'), false)
  assert.equal(prepare('install'), true)
})
