// If the config loads an env file, every command uses the store that `open()` uses.
import assert from 'node:assert/strict'
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { open } from '../../../runtime/index.ts'
import { launch, startNode } from '../../support/cli/command.ts'
import { project } from '../config/project.ts'

const TOKEN = `sk_concord_${'a'.repeat(64)}`

const withEnvFile = (t: TestContext, lines: readonly string[], config = '{}'): string =>
  project(t, {
    '.env': lines.join('\n'),
    'concord.config.js': `process.loadEnvFile('.env')\nexport default ${config}`,
  })

async function createStore(dir: string, id = 'n1'): Promise<void> {
  await (await open({ node: { id }, storage: { dir }, log: { level: 'silent' } })).close()
}

test('commands take the directory and the token from the file, but not the mode', async (t) => {
  const cwd = withEnvFile(
    t,
    [
      'CONCORD_DATA_DIR=./volume',
      `CONCORD_BOOTSTRAP_TOKEN=${TOKEN}`,
      `CONCORD_TOKEN=${TOKEN}`,
      'NODE_ENV=test',
    ],
    `{ plugins: { auth: true }, env: { test: { storage: 'memory' } } }`,
  )
  await startNode(t, cwd)
  assert.deepEqual([existsSync(join(cwd, 'volume')), existsSync(join(cwd, 'data'))], [true, false])
  const run = (args: string[]) => launch(t, args, { cwd }).ended
  // The command of a plugin loads the config twice.
  for (const line of ['put key value', 'token list']) {
    const { code, stderr } = await run(line.split(' '))
    assert.equal(code, 0, stderr)
    assert.doesNotMatch(stderr, /is not read/)
  }
})

test('a command stops if the file leads it from a store to a directory without one', async (t) => {
  const cwd = withEnvFile(t, ['CONCORD_DATA_DIR=./volume'])
  const [data, volume] = [join(cwd, 'data'), join(cwd, 'volume')]
  await createStore(data)
  const run = (args: string[]) => launch(t, args, { cwd }).ended
  for (const line of ['start', 'get key', 'fsck']) {
    const { code, stderr } = await run(line.split(' '))
    assert.equal(code, 2, stderr)
    assert.ok(stderr.includes(`selects ${volume}.`) && stderr.includes(`there is one in ${data}`), stderr)
  }
  assert.equal(existsSync(volume), false)
  assert.equal((await run(['fsck', '--data', data])).code, 0)
  await createStore(volume)
  assert.equal((await run(['fsck'])).code, 0)
})

test('a node that has its name from the file starts again with --data', async (t) => {
  const cwd = withEnvFile(t, ['CONCORD_NODE_ID=web1', 'CONCORD_LOG_LEVEL=warn'])
  await createStore(join(cwd, 'volume'), 'web1')
  await startNode(t, cwd, ['--data', 'volume'])
})
