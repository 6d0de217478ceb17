// Node.js misreads the first variable of an env file with a byte order mark. No store may open without that variable.
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { existsSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { bin, cleanEnvironment } from '../../support/cli/command.ts'
import { project } from './project.ts'

const entry = JSON.stringify(import.meta.resolve('concord-kv'))
const FILES = {
  'concord.config.mjs': 'export default {}',
  'loading.mjs': `process.loadEnvFile('.env')\nexport default {}`,
  'open.mjs': `import { open } from ${entry}\nawait (await open()).close()`,
  'later.mjs': `import { open } from ${entry}\nprocess.loadEnvFile('.env')\nawait (await open({})).close()`,
  'connect.mjs': `import { connect } from ${entry}\nawait (await connect('.', { lazy: true })).close()`,
}
const OPEN = ['--env-file=.env', 'open.mjs']

/** Runs Node.js in a project whose `.env` has a mark, followed by `text`. */
function run(t: TestContext, text: string, args: string[], env = {}, encoding: BufferEncoding = 'utf8') {
  const cwd = project(t, FILES)
  writeFileSync(join(cwd, '.env'), `\uFEFF${text}\r\nOTHER=1\r\n`, encoding)
  const options = { cwd, env: cleanEnvironment(env), encoding: 'utf8' } as const
  const { status, stderr } = spawnSync(process.execPath, args, options)
  return { status, stderr, hasDefaultStore: existsSync(join(cwd, 'data')) }
}

for (const [name, text, args, env] of [
  ['open()', 'CONCORD_DATA_DIR=volume', OPEN],
  ['open(), after "export"', 'export CONCORD_DATA_DIR=volume', OPEN],
  ['open(), for a variable of the application', 'APP_DATA_DIR=volume', OPEN],
  ['open(), if the application loads the file', 'APP_DATA_DIR=volume', ['later.mjs']],
  [
    'open(), if the config loads the file',
    'APP_DATA_DIR=volume',
    ['open.mjs'],
    { CONCORD_CONFIG: 'loading.mjs' },
  ],
  ['connect()', 'APP_DATA_DIR=volume', ['--env-file=.env', 'connect.mjs']],
  ['a command', 'CONCORD_DATA_DIR=volume', ['--env-file=.env', bin, 'get', 'key']],
] as [string, string, string[], object?][]) {
  test(`the misread variable is refused by ${name}`, (t) => {
    const { status, stderr, hasDefaultStore } = run(t, text, args, env)
    assert.match(stderr, /misread \w+_DATA_DIR of an env file.*byte order mark/)
    assert.notEqual(status, 0)
    assert.equal(hasDefaultStore, false)
  })
}

test('an env file in UTF-16 is refused', (t) => {
  assert.match(run(t, 'CONCORD_DATA_DIR=volume', OPEN, {}, 'utf16le').stderr, /misread every variable/)
})

test('the mark is harmless before a comment, or before a variable that the environment sets', (t) => {
  assert.equal(run(t, '# CONCORD_DATA_DIR=volume', OPEN).status, 0)
  assert.equal(run(t, 'CONCORD_NODE_ID=first', OPEN, { CONCORD_NODE_ID: 'real' }).status, 0)
})
