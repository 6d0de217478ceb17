// Under `node --env-file`, a file with a byte order mark works like one without.
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { test, type TestContext } from 'node:test'
import { bin, cleanEnvironment } from '../../support/cli/command.ts'
import { type Files, project } from './project.ts'

const entry = JSON.stringify(import.meta.resolve('concord-kv'))

/** The output of Node.js in a project whose `.env` has a mark, followed by `text`. */
function output(t: TestContext, text: string, files: Files, args: string[], env = {}): string {
  const cwd = project(t, { ...files, '.env': `\uFEFF${text}\r\nOTHER=1\r\n` })
  const options = { cwd, env: cleanEnvironment(env), encoding: 'utf8' } as const
  const { status, stdout, stderr } = spawnSync(process.execPath, ['--env-file=.env', ...args], options)
  assert.equal(status, 0, stderr)
  return stdout.trim()
}

/** Prints the name of the node, and fails if `open` changes the environment of the application. */
const application = `
  import assert from 'node:assert/strict'
  import { open } from ${entry}
  const before = { ...process.env }
  const db = await open()
  console.log((await db.status()).node.id.split('/')[0])
  assert.deepEqual({ ...process.env }, before)
  await db.close()`

const config = (more: string): string => `export default {
  storage: 'memory',
  node: { id: process.env.APP_NAME ?? 'unnamed' },
  env: { staging: { node: { id: 'staged' } } },
  ${more}
}`

for (const [what, text, expected, env, more = ''] of [
  ['an option', 'CONCORD_NODE_ID=first', 'first'],
  ['an option after "export"', 'export CONCORD_NODE_ID=first', 'first'],
  ['the mode', 'NODE_ENV=staging', 'staged'],
  ['the path of the config', 'CONCORD_CONFIG=other.json', 'other'],
  ['what the config file reads', 'APP_NAME=first', 'first'],
  ['what the config file reads on a thread', 'APP_NAME=first', 'first', {}, 'thread: true'],
  ['nothing that the environment has set', 'CONCORD_NODE_ID=first', 'real', { CONCORD_NODE_ID: 'real' }],
  ['nothing that is set to be empty', 'CONCORD_NODE_ID=first', 'unnamed', { CONCORD_NODE_ID: '' }],
  ['nothing if it is a comment', '# CONCORD_NODE_ID=first', 'unnamed'],
] as [string, string, string, object?, string?][]) {
  test(`the first line sets ${what}`, (t) => {
    const files = {
      'app.mjs': application,
      'concord.config.mjs': config(more),
      'other.json': '{ "storage": "memory", "node": { "id": "other" } }',
    }
    assert.equal(output(t, text, files, ['app.mjs'], env), expected)
  })
}

test('the first line sets a variable of the command line', (t) => {
  const files = { 'concord.config.mjs': config('') }
  assert.match(output(t, 'CONCORD_ENV=staging', files, [bin, 'config', 'print']), /staged/)
})

test('the first line sets a variable of a plugin', (t) => {
  const app = `
    import { open } from ${entry}
    import { pino } from ${JSON.stringify(import.meta.resolve('pino'))}
    const logger = pino({}, { write: console.log })
    await (await open({ storage: 'memory', log: { logger }, plugins: { otel: true } })).close()`
  const printed = output(t, 'OTEL_SDK_DISABLED=perhaps', { 'app.mjs': app }, ['app.mjs'])
  assert.match(printed, /OTEL_SDK_DISABLED is ignored/)
})

test('the first line sets a variable that the application passes to open()', (t) => {
  const app = `
    import { open } from ${entry}
    const db = await open({ storage: 'memory', node: { id: process.env.APP_NAME ?? 'unnamed' } })
    console.log((await db.status()).node.id.split('/')[0])
    await db.close()`
  assert.equal(output(t, 'APP_NAME=first', { 'app.mjs': app }, ['app.mjs']), 'first')
})

for (const loader of ['the application', 'the config file']) {
  test(`the first line counts if ${loader} loads the file`, (t) => {
    const load = (by: string): string => (by === loader ? `process.loadEnvFile('later.env')` : '')
    const files = {
      'later.env': '\uFEFFCONCORD_NODE_ID=later',
      'concord.config.mjs': `${load('the config file')}\n${config('')}`,
      'app.mjs': `
        import { open } from ${entry}
        ${load('the application')}
        const db = await open()
        console.log((await db.status()).node.id.split('/')[0])
        await db.close()`,
    }
    assert.equal(output(t, 'A=1', files, ['app.mjs']), 'later')
  })
}
