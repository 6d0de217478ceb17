/**
 * What a config that is code exports, in ES modules and CommonJS: it is read, or refused with the reason.
 * Only an explicitly empty object means defaults.
 */
import assert from 'node:assert/strict'
import { symlinkSync, utimesSync } from 'node:fs'
import { join } from 'node:path'
import { describe, test, type TestContext } from 'node:test'
import { loadConfig } from '../../../runtime/config/index.ts'
import { failure, project, put } from './project.ts'
import { needs } from '../../support/features.ts'

const env = {}

/** As `npm init` makes it, and as both kinds of package say it. */
const MANIFESTS = {
  none: '{ "name": "app" }',
  commonjs: '{ "type": "commonjs" }',
  module: '{ "type": "module" }',
}
type Kind = keyof typeof MANIFESTS

const app = (t: TestContext, kind: Kind, name: string, text: string): string =>
  project(t, { 'package.json': MANIFESTS[kind], [name]: text })

/** Every place where Node.js takes a config for CommonJS. */
const COMMONJS: readonly (readonly [Kind, string])[] = [
  ['none', 'concord.config.ts'],
  ['none', 'concord.config.js'],
  ['commonjs', 'concord.config.ts'],
  ['commonjs', 'concord.config.js'],
  ['commonjs', 'concord.config.cts'],
  ['module', 'concord.config.cts'],
  ['module', 'concord.config.cjs'],
]

describe('a CommonJS config that exports nothing never means defaults', () => {
  const texts: Readonly<Record<string, string>> = {
    'an object that is not exported': `const config = { plugins: { auth: true } }`,
    'an empty file': '',
    'comments only': '// module.exports = { plugins: { auth: true } }\n',
    'exports, assigned to': `exports = { plugins: { auth: true } }`,
    'an export that did not come about': `if (process.env.NOWHERE_SET) module.exports = { plugins: { auth: true } }`,
    'a compiled module without exports': `Object.defineProperty(exports, '__esModule', { value: true })`,
  }
  for (const [what, text] of Object.entries(texts)) {
    test(what, async (t) => {
      for (const [kind, name] of COMMONJS) {
        const cwd = app(t, kind, name, text)
        const error = await failure('CONFIG_NOT_LOADED', loadConfig({ cwd, env }))
        const expected = `${join(cwd, name)}: exports nothing. Write: module.exports = { … }`
        assert.equal(error.message, expected, `in a package of type ${kind}`)
      }
    })
  }

  test('nor when it is loaded again, or twice at once', async (t) => {
    const cwd = app(t, 'none', 'concord.config.ts', 'const config = {}')
    await Promise.all([1, 2].map(() => failure('CONFIG_NOT_LOADED', loadConfig({ cwd, env }))))
    await failure('CONFIG_NOT_LOADED', loadConfig({ cwd, env }))
  })

  test('nor when it is loaded through a link', needs('symbolic links'), async (t) => {
    const linked = project(t, { 'of/package.json': '{}', 'of/other.ts': 'const config = {}' })
    symlinkSync(join(linked, 'of/other.ts'), join(linked, 'concord.config.ts'))
    await failure('CONFIG_NOT_LOADED', loadConfig({ cwd: linked, env }))
  })

  test('a file is read as soon as it exports something, and refused again when it no longer does', async (t) => {
    const name = 'concord.config.cjs'
    const cwd = app(t, 'module', name, 'const config = {}')
    await failure('CONFIG_NOT_LOADED', loadConfig({ cwd, env }))
    put(cwd, { [name]: `module.exports = { log: { level: 'warn' } }` })
    assert.equal((await loadConfig({ cwd, env })).log.level, 'warn')
    put(cwd, { [name]: 'const config = {}' })
    utimesSync(join(cwd, name), new Date(), new Date(1e12))
    await failure('CONFIG_NOT_LOADED', loadConfig({ cwd, env }))
  })
})

test('a CommonJS config is read however it exports its object', async (t) => {
  const texts = [
    `module.exports = { log: { level: 'warn' } }`,
    `exports.log = { level: 'warn' }`,
    `exports.default = { log: { level: 'warn' } }`,
    `exports.__esModule = true\nexports.default = { log: { level: 'warn' } }`,
    `exports.__esModule = true\nexports.default = { __esModule: true, default: { log: { level: 'warn' } } }`,
  ]
  for (const text of texts) {
    for (const [kind, name] of COMMONJS) {
      const config = await loadConfig({ cwd: app(t, kind, name, text), env })
      assert.equal(config.log.level, 'warn', `${name} in a package of type ${kind}: ${text}`)
    }
  }
})

test('an explicitly empty object means a config of defaults', async (t) => {
  for (const [kind, name] of COMMONJS) {
    const config = await loadConfig({ cwd: app(t, kind, name, 'module.exports = {}'), env })
    assert.equal(config.log.level, 'warn')
    assert.equal(config.file?.endsWith(name), true)
  }
  const config = await loadConfig({ cwd: app(t, 'none', 'concord.config.ts', 'export default {}'), env })
  assert.equal(config.log.level, 'warn')
})

test('an ES module is read when its default is another module', async (t) => {
  const cwd = project(t, {
    'base.mjs': `export default { log: { level: 'warn' } }`,
    'concord.config.ts': `import * as base from './base.mjs'\nexport default base`,
  })
  assert.equal((await loadConfig({ cwd, env })).log.level, 'warn')
})

describe('an export that is not a config is refused with the reason', () => {
  const cases: readonly (readonly [kind: Kind, name: string, text: string, expected: string])[] = [
    [
      'module',
      'concord.config.ts',
      `const defineConfig = (config: object) => config\nexport default defineConfig`,
      'exports the function defineConfig. Call it: export default defineConfig({ … })',
    ],
    [
      'module',
      'concord.config.js',
      `\nmodule.exports = { log: {} }`,
      'is an ES module, which has no "module.exports" (line 2:1). Write: export default defineConfig({ … })',
    ],
    [
      'none',
      'concord.config.cts',
      `export default { log: {} }`,
      `Unexpected token 'export' (line 1:1). Call it concord.config.mts, or write module.exports = { … }`,
    ],
    [
      'module',
      'concord.config.ts',
      `let config: undefined\nexport default config`,
      'exports undefined. For a config of defaults write {}',
    ],
    [
      'module',
      'concord.config.mjs',
      `export default new Map([['log', {}]])`,
      'holds an instance of a class, expected an object',
    ],
    ['none', 'concord.config.cjs', `module.exports = []`, 'holds an array, expected an object'],
  ]
  for (const [kind, name, text, expected] of cases) {
    test(`${name}: ${expected}`, async (t) => {
      const cwd = app(t, kind, name, text)
      const error = await failure('CONFIG_NOT_LOADED', loadConfig({ cwd, env }))
      assert.equal(error.message, `${join(cwd, name)}: ${expected}`)
    })
  }
})
