// The packages that plugins declare: which are unmet, and the command that installs them.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { isInRange } from '../../../engine/plugin-host/needed-package.ts'
import { definePlugin, type NeededPackage } from '../../../engine/plugin.ts'
import { builtins } from '../../../plugins/index.ts'
import { type Config, resolveConfig } from '../../../runtime/config/index.ts'
import { addCommand, packageManagerOf } from '../../../runtime/config/packages/package-manager.ts'
import { specifiersOf, unmetPackages } from '../../../runtime/config/packages/unmet.ts'
import { openResolved } from '../../../runtime/lifecycle/open.ts'
import { failure, type Files, project } from './project.ts'

const installed = (name: string, version: string): Files => ({
  [`node_modules/${name}/package.json`]: JSON.stringify({ name, version, exports: { import: './index.js' } }),
})

/** Opens and closes a node with a plugin for each list of packages. */
async function opened(
  t: TestContext,
  files: Files,
  lists: NeededPackage[][],
  setup: () => unknown,
): Promise<void> {
  const use = lists.map((list, at) =>
    definePlugin({ name: `p${at}`, version: '1.0.0', apiVersion: 1, packages: () => list, setup }),
  )
  const plugins = Object.fromEntries(use.map(({ name }) => [name, true]))
  const baseDir = project(t, { 'package-lock.json': '', ...files })
  const node = await openResolved(await resolveConfig({ storage: 'memory', use, plugins }, { baseDir }))
  await node.close()
}

test('a failed import names the required packages of all plugins', async (t) => {
  const absent = 'absent-a'
  const lists = [
    [{ name: absent }, { name: 'there' }],
    [
      { name: '@absent/b', version: '^0.3.1' },
      { name: 'c', optional: true },
    ],
  ]
  const files = { 'yarn.lock': '', ...installed('there', '1.0.0') }
  const error = await failure(
    'PLUGIN_FAILED',
    opened(t, files, lists, () => import(absent)),
  )
  assert.equal(
    error.message,
    'plugin "p0" needs absent-a; plugin "p1" needs @absent/b: yarn add absent-a @absent/b@0.3',
  )
  assert.deepEqual(error.details, { packages: ['absent-a', '@absent/b@0.3'] })
})

test('a package that is not on the disk neither stops a plugin that runs, nor hides another error', async (t) => {
  const lists = [[{ name: 'absent-a' }]]
  await opened(t, {}, lists, () => undefined)
  const error = await failure(
    'PLUGIN_FAILED',
    opened(t, {}, lists, () => Promise.reject(new Error('no port'))),
  )
  assert.match(error.message, /setup failed: no port$/)
})

test('a version that is too old is refused before any setup', async (t) => {
  const lists = [[{ name: 'old', version: '>=10', for: 'plugins.p0.x' }]]
  const error = await failure(
    'PLUGIN_FAILED',
    opened(t, installed('old', '9.9.0'), lists, () => assert.fail()),
  )
  assert.equal(error.message, 'plugins.p0.x needs old >=10, and 9.9.0 is installed: npm install old@latest')
})

test('an invalid declaration names its field', async (t) => {
  const error = await failure(
    'PLUGIN_INVALID',
    opened(t, {}, [[{ name: 'a', version: '~1' }]], () => undefined),
  )
  assert.match(error.message, /packages\(\)\[0\]\.version/)
})

test('ranges mean what they mean to npm', () => {
  const versions = ['0.3.0', '0.3.2', '0.4.0', '5.4.9', '5.5.0-rc.1', '5.12.0', '6.0.0', '10.0.0']
  const within = (range: string): string[] => versions.filter((version) => isInRange(version, range))
  assert.deepEqual(within('^5.5.0'), ['5.5.0-rc.1', '5.12.0'])
  assert.deepEqual(within('^0.3.1'), ['0.3.2'])
  assert.deepEqual(within('^6'), ['6.0.0'])
  assert.deepEqual(within('>=5.6'), ['5.12.0', '6.0.0', '10.0.0'])
})

test('the storage and the built-in plugins declare every optional peer', async (t) => {
  const from = join(project(t, {}), 'package.json')
  const http = { corsOrigins: ['*'], rateLimit: 1 }
  const all: Config['plugins'][] = [
    { http, query: true, backup: { s3: { bucket: 'b' } }, otel: { exporter: 'zipkin' } },
    { otel: { exporter: 'otlp', metrics: true } },
    { otel: { exporter: 'otlp-grpc', metrics: true, headers: { a: 'b' } } },
  ]
  const configs = await Promise.all(all.map((plugins) => resolveConfig({ plugins }, { builtins })))
  configs.push(await resolveConfig({ storage: { postgres: { url: 'postgres://db.invalid/a' } } }))
  const names = specifiersOf(configs.flatMap((config) => unmetPackages(config, from))).map((each) =>
    each.replace(/@\d+$/, ''),
  )
  const manifest = readFileSync(new URL('../../../package.json', import.meta.url), 'utf8')
  assert.deepEqual(
    // No config asks for the package of an adapter.
    [...names, 'socket.io-adapter'].sort(),
    Object.keys((JSON.parse(manifest) as { peerDependencies: object }).peerDependencies),
  )
  assert.deepEqual(
    configs.flatMap((config) => unmetPackages(config)),
    [],
    'the versions that the tests use',
  )
})

test("the package manager is the project's, else the one that started the process", (t) => {
  const command = (files: Files, agent?: string): string =>
    addCommand(packageManagerOf(join(project(t, files), 'packages/app'), { npm_config_user_agent: agent }), [
      'a',
    ])
  assert.equal(command({}), 'npm install a')
  assert.equal(command({}, 'bun/1.3.0 npm/? node/v24'), 'bun add a')
  assert.equal(command({ 'pnpm-lock.yaml': '' }, 'npm/11.0.0'), 'pnpm add a')
  assert.equal(
    command({ 'package.json': '{ "packageManager": "yarn@4.1.0" }', 'package-lock.json': '' }),
    'yarn add a',
  )
  assert.equal(command({ 'deno.lock': '' }), 'deno add npm:a')
})
