// An import that names a file by another extension gets an error with the name that works.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { loadConfig } from '../../../runtime/config/index.ts'
import { failure, project } from './project.ts'

for (const [written, real] of [
  ['settings.js', 'settings.ts'],
  ['settings.mjs', 'settings.mts'],
  ['settings.cjs', 'settings.cts'],
  ['settings', 'settings.ts'],
  ['app.settings', 'app.settings.mts'],
  ['settings', 'settings/index.ts'],
] as const) {
  for (const [config, source] of [
    ['concord.config.ts', (name: string) => `import './lib/${name}'\nexport default {}`],
    ['concord.config.cts', (name: string) => `require('./lib/${name}')\nmodule.exports = {}`],
  ] as const) {
    test(`${config} is told to write ${real} instead of ${written}, which then loads`, async (t) => {
      const load = (name: string) =>
        loadConfig({ cwd: project(t, { [config]: source(name), [`lib/${real}`]: '' }), env: {} })
      const { message } = await failure('CONFIG_NOT_LOADED', load(written))
      assert.ok(message.endsWith(`write ${real} instead of ${written}`), message)
      await load(real)
    })
  }
}

test('a CommonJS config in TypeScript can require an ES module', async (t) => {
  for (const name of ['concord.config.ts', 'concord.config.cts']) {
    const cwd = project(t, {
      'package.json': '{ "name": "app" }',
      [name]: `const { level } = require('./level.mts')\nmodule.exports = { log: { level } }`,
      'level.mts': `export const level: string = 'warn'`,
    })
    const { log } = await loadConfig({ cwd, env: {} })
    assert.equal(log.level, 'warn', name)
  }
})

test('no file is suggested if there is none', async (t) => {
  const cwd = project(t, { 'concord.config.ts': `import './settings.js'\nexport default {}` })
  const { message } = await failure('CONFIG_NOT_LOADED', loadConfig({ cwd, env: {} }))
  assert.doesNotMatch(message, /instead of/)
})

test('a path in "use", and an import of that plugin, get the same advice', async (t) => {
  const files = { 'acme.ts': `import './helper.js'`, 'helper.ts': '' }
  const load = (path: string) =>
    loadConfig({ cwd: project(t, { ...files, 'concord.config.json': `{ "use": ["${path}"] }` }), env: {} })
  await assert.rejects(load('./acme.js'), /write acme\.ts instead of acme\.js/)
  await assert.rejects(load('./acme.ts'), /write helper\.ts instead of helper\.js/)
})
