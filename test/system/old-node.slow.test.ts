// The first file of the command also runs on versions of Node.js that are too old for Concord, and reports
// this.

import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { existsSync, readFileSync } from 'node:fs'
import { delimiter, join } from 'node:path'
import { describe, test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { transform } from 'esbuild'

const root = fileURLToPath(new URL('../..', import.meta.url))
const command = join(root, 'dist/runtime/cli/concord.js')
const manifest = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8'))
const oldestMajor = manifest.engines.node.replace('>=', '')
/** Without the loader of the tests, which an old Node.js cannot run. */
const env = { ...process.env, NODE_OPTIONS: '' }

/** Runs the command, as if under another version when one is given. */
function concord(node: string, pretend?: string) {
  const lie = `Object.defineProperty(process, 'versions', { value: { ...process.versions, node: '${pretend}' } })`
  const preload = pretend === undefined ? [] : ['--import', `data:text/javascript,${encodeURIComponent(lie)}`]
  return spawnSync(node, [...preload, command, '--version'], { env, encoding: 'utf8', timeout: 30_000 })
}

/** A Node.js below the supported range among the machine's own, if there is one. */
function oldNode(): { path: string; version: string } | undefined {
  for (const folder of (process.env['PATH'] ?? '').split(delimiter)) {
    if (folder === '' || folder.includes('node_modules')) continue
    const path = join(folder, process.platform === 'win32' ? 'node.exe' : 'node')
    if (!existsSync(path)) continue
    const version = spawnSync(path, ['--version'], { env, encoding: 'utf8' }).stdout?.trim().slice(1) ?? ''
    const major = Number.parseInt(version, 10)
    if (major >= 12 && major < 26) return { path, version }
  }
  return undefined
}

const sentence = (version: string) =>
  `Concord needs Node.js ${oldestMajor} or later, and this is ${version}.\n`

describe('the command on an unsupported Node.js', () => {
  const old = oldNode()
  test(
    'prints this in one sentence and exits with 2',
    { skip: old ? false : 'no old Node.js on PATH' },
    () => {
      const { status, stdout, stderr } = concord(old!.path)
      assert.deepEqual({ status, stdout, stderr }, { status: 2, stdout: '', stderr: sentence(old!.version) })
    },
  )

  for (const version of ['12.22.12', '20.20.2', '24.21.0', '25.9.0']) {
    test(`refuses ${version}`, () => {
      const { status, stdout, stderr } = concord(process.execPath, version)
      assert.deepEqual({ status, stdout, stderr }, { status: 2, stdout: '', stderr: sentence(version) })
    })
  }

  for (const version of ['26.0.0', '27.1.0']) {
    test(`accepts ${version}`, () => {
      const { status, stderr } = concord(process.execPath, version)
      assert.deepEqual({ status, stderr }, { status: 0, stderr: '' })
    })
  }

  test('has no syntax that Node.js 12 cannot parse', async () => {
    const source = readFileSync(command, 'utf8')
    const newest = await transform(source, { target: 'esnext' })
    const oldest = await transform(source, { target: 'node12.20', supported: { 'dynamic-import': true } })
    assert.equal(oldest.code, newest.code)
  })
})
