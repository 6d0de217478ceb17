// A config whose import never ends, usually because it imports the module that awaits `open()`.

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { once } from 'node:events'
import { test } from 'node:test'
import { promisify } from 'node:util'
import { cleanEnvironment, launch } from '../../support/cli/command.ts'
import { project } from '../config/project.ts'

const entry = JSON.stringify(new URL('../../../dist/runtime/index.js', import.meta.url))
const files = {
  'store.js': `import { open } from ${entry}\nexport const db = await open()`,
  'prices.js': `import './store.js'\nexport default { name: 'prices', version: '1.0.0', apiVersion: 1, setup() {} }`,
}
const CONFIGS = {
  'imports the store': `import './store.js'\nexport default {}`,
  'names a plugin that imports the store': `export default { use: ['./prices.js'], plugins: { prices: true } }`,
}
const EXPLAINED = /a module that (?:calls|awaits) open\(\)/

for (const [what, config] of Object.entries(CONFIGS)) {
  test(`commands and the application fail with the cause if the config ${what}`, async (t) => {
    const cwd = project(t, { ...files, 'concord.config.js': config })
    for (const command of ['start', 'config validate', 'get a']) {
      const { code, stderr } = await launch(t, command.split(' '), { cwd }).ended
      assert.notEqual(code, 0, command)
      assert.match(stderr, EXPLAINED)
    }
    const application = promisify(execFile)(process.execPath, ['store.js'], {
      cwd,
      env: cleanEnvironment({}),
    })
    await assert.rejects(application, { code: 1, stderr: EXPLAINED })
  })
}

test('a signal ends concord start while it waits for the config', async (t) => {
  const cwd = project(t, { 'concord.config.js': `console.error('waiting')\nawait new Promise(() => {})` })
  const { child, ended } = launch(t, ['start'], { cwd })
  await once(child.stderr!, 'data')
  child.kill('SIGTERM')
  await ended
})
