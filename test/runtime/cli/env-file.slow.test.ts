// If the config loads an env file, every command uses the store that `open()` uses.
import assert from 'node:assert/strict'
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { open } from '../../../runtime/index.ts'
import { launch, startNode } from '../../support/cli/command.ts'
import { type Files, project } from '../config/project.ts'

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
  const { code, stderr } = await run(['fsck'])
  assert.equal(code, 0, stderr)
  assert.ok(stderr.includes(`The other store, in ${data}, is not used`), stderr)
})

test('a file that selects memory does not lead away from a directory that the user has named', async (t) => {
  const cwd = withEnvFile(t, ['CONCORD_STORAGE=memory'])
  await createStore(join(cwd, 'volume'))
  const doctor = await launch(t, ['doctor'], { cwd, env: { CONCORD_DATA_DIR: 'volume' } }).ended
  assert.match(doctor.stdout, /selects memory\. There is no store yet/)
  await startNode(t, cwd, ['--data', 'volume'])
  const { code, stderr } = await launch(t, ['put', 'key', 'value', '--data', 'volume'], { cwd }).ended
  assert.equal(code, 0, stderr)
})

test('if the config replaces variables, commands keep the directory and the token of the shell', async (t) => {
  const cwd = project(t, {
    'concord.config.js': `Object.assign(process.env, { CONCORD_DATA_DIR: 'volume', CONCORD_TOKEN: 'other' })
      export default { plugins: { auth: { bootstrapToken: '${TOKEN}' } } }`,
  })
  await createStore(join(cwd, 'mine'))
  const doctor = await launch(t, ['doctor'], { cwd, env: { CONCORD_DATA_DIR: 'mine' } }).ended
  assert.match(doctor.stderr, /open\(\) uses .*volume, but commands use .*mine/)
  await startNode(t, cwd)
  const { code, stderr } = await launch(t, ['put', 'key', 'value'], { cwd, env: { CONCORD_TOKEN: TOKEN } })
    .ended
  assert.equal(code, 0, stderr)
})

test('a node that has its name from the file starts again with --data', async (t) => {
  const cwd = withEnvFile(t, ['CONCORD_NODE_ID=web1', 'CONCORD_LOG_LEVEL=warn'])
  await createStore(join(cwd, 'volume'), 'web1')
  await startNode(t, cwd, ['--data', 'volume'])
})

test('a file with only the name of the node counts as read under --data', async (t) => {
  const cwd = withEnvFile(t, ['CONCORD_NODE_ID=web1'])
  await createStore(join(cwd, 'volume'), 'web1')
  const node = await startNode(t, cwd, ['--data', 'volume'])
  assert.doesNotMatch(node.stderr(), /is not read/)
})

const LOAD = `import { loadEnvFile } from 'node:process'\nloadEnvFile('node.env')`
/** Loads `.env` as the package dotenv does. */
const LOAD_BY_HAND = `import { readFileSync } from 'node:fs'
  import { parseEnv } from 'node:util'
  for (const [name, value] of Object.entries(parseEnv(readFileSync('.env', 'utf8'))))
    if (!Object.hasOwn(process.env, name)) process.env[name] = value`

/** A project with this config, and with the data of the node `web1` in `volume`. */
async function withVolume(t: TestContext, files: Files, script: string, id?: string): Promise<string> {
  const config = `${script}\nexport default ${JSON.stringify({ node: { id } })}`
  const cwd = project(t, { ...files, 'concord.config.js': config })
  await createStore(join(cwd, 'volume'), 'web1')
  return cwd
}

test('an env file does not let a node start on the data of another', async (t) => {
  for (const cwd of [
    await withVolume(t, { 'node.env': 'CURRENCY=EUR' }, LOAD, 'web2'),
    await withVolume(t, { '.env': 'CURRENCY=EUR' }, LOAD_BY_HAND, 'web2'),
    await withVolume(t, { 'node.env': 'CONCORD_NODE_ID=web2\nCURRENCY=EUR' }, LOAD),
    await withVolume(t, { 'node.env': 'CONCORD_NODE_ID=web2' }, LOAD),
    await withVolume(t, { '.env': 'CONCORD_NODE_ID=web2' }, LOAD_BY_HAND),
    await withVolume(t, { '.env': 'CONCORD_NODE_ID=web1' }, '', 'web2'),
  ])
    await assert.rejects(startNode(t, cwd, ['--data', 'volume']), /IDENTITY_MISMATCH/)
})

test("under --data, the name in an env file overrides the config's", async (t) => {
  for (const cwd of [
    await withVolume(t, { 'node.env': 'CONCORD_NODE_ID=web1' }, LOAD, 'web2'),
    await withVolume(t, { '.env': 'CONCORD_NODE_ID=web1\nCURRENCY=EUR' }, LOAD_BY_HAND, 'web2'),
  ])
    await startNode(t, cwd, ['--data', 'volume'])
})

test('CONCORD_YES in the file confirms nothing, and is not called invalid', async (t) => {
  const cwd = withEnvFile(t, ['CONCORD_YES=true'])
  await startNode(t, cwd)
  await launch(t, ['put', 'a', '1'], { cwd }).ended
  const { stderr } = await launch(t, ['del', '--prefix', 'a'], { cwd }).ended
  assert.match(stderr, /NOT_CONFIRMED/)
})

test('an empty --data is refused under its own name', async (t) => {
  const { stderr } = await launch(t, ['get', 'key', '--data', ''], { cwd: project(t, {}) }).ended
  assert.match(stderr, /--data: found ""/)
})
