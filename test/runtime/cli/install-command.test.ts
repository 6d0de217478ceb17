// What `concord init` says about installing the package in an application.

import assert from 'node:assert/strict'
import { mkdirSync, mkdtempSync, realpathSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { test } from 'node:test'
import { pathToFileURL } from 'node:url'
import { VERSION } from '../../../engine/helpers/version.ts'
import { installCommand } from '../../../runtime/cli/install-command.ts'
import { installBeside } from '../../../runtime/cli/missing-packages.ts'
import { project } from '../config/project.ts'

const IS_WINDOWS = process.platform === 'win32'
const quoted = (word: string): string => (IS_WINDOWS ? `"${word}"` : `'${word}'`)
/** A path without spaces, which is quoted only for its backslashes. */
const plain = (path: string): string => (IS_WINDOWS ? quoted(path) : path)

test('an installation is suggested from where this copy of the package came', (t) => {
  const dir = realpathSync(mkdtempSync(join(tmpdir(), 'concord-install-')))
  t.after(() => rmSync(dir, { recursive: true }))
  const put = (path: string, content: object = {}): string => {
    mkdirSync(dirname(join(dir, path)), { recursive: true })
    writeFileSync(join(dir, path), JSON.stringify(content))
    return pathToFileURL(join(dir, path)).href
  }
  const app = join(dir, 'app')
  const cli = put('tool/node_modules/concord-kv/cli.js')
  put('tool/node_modules/concord-kv/package.json', { name: 'concord-kv' })
  const from = (resolved: string): string | undefined => {
    const packages = { 'node_modules/concord-kv': { resolved } }
    put('tool/node_modules/.package-lock.json', { packages })
    return installCommand(app, cli)
  }
  assert.equal(installCommand(app, cli), `npm install ./concord-kv-${VERSION}.tgz`, 'the source is unknown')
  assert.match(from('https://example.org/concord.tgz')!, /^npm install .?https:..example.org.concord.tgz/)
  const released = 'https://registry.npmjs.org/concord-kv/-/concord-kv-1.2.3.tgz'
  assert.equal(from(released), 'npm install concord-kv')
  assert.equal(from('file:../a%20b.tgz'), `npm install ${quoted(join(dir, 'a b.tgz'))}`)
  assert.equal(
    from('git+ssh://git@example.org/concord.git#abc'),
    `npm install --allow-git=root ${quoted('git+ssh://git@example.org/concord.git#abc')}`,
  )
  const clone = put('clone/dist/cli.js')
  put('clone/package.json', { name: 'concord-kv' })
  put('clone/.git/HEAD')
  assert.equal(
    installCommand(app, clone),
    `npm install --allow-git=root ${plain(`git+file://${join(dir, 'clone')}`)}`,
  )
  put('app/node_modules/concord-kv/package.json')
  assert.equal(installCommand(join(app, 'src'), clone), undefined, 'it is installed')
})

test('missing packages are installed where the running copy finds them', (t) => {
  const copy = 'node_modules/concord-kv/package.json'
  const files = ['app/package.json', `app/${copy}`, 'opt/package.json', `opt/${copy}`, `lib/${copy}`]
  const dir = project(t, Object.fromEntries([...files, 'package-lock.json'].map((file) => [file, '{}'])))
  const beside = (place: string): string => installBeside(join(dir, place, copy), join(dir, 'app'), ['a@1'])
  const opt = plain(join(dir, 'opt'))
  assert.equal(beside('app'), 'npm install a@1')
  assert.equal(beside('opt'), `npm install --prefix ${opt} a@1`)
  assert.equal(beside('lib'), 'npm install --global a@1')
  writeFileSync(join(dir, 'opt/yarn.lock'), '')
  assert.equal(beside('opt'), IS_WINDOWS ? `pushd ${opt}, then: yarn add a@1` : `(cd ${opt} && yarn add a@1)`)
})
