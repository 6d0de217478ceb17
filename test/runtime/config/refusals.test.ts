/** Configs that are valid, but with which no node starts, because they would probably lose data or let someone in. */
import assert from 'node:assert/strict'
import { existsSync, mkdirSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { definePlugin } from '../../../engine/plugin.ts'
import { builtins } from '../../../plugins/index.ts'
import { loadConfig, resolveConfig } from '../../../runtime/config/index.ts'
import { unreadVariables } from '../../../runtime/config/load/vital-variables.ts'
import { type Config, open } from '../../../runtime/index.ts'
import { has } from '../../support/features.ts'
import { failure, project } from './project.ts'

type Variables = Readonly<Record<string, string>>

const KEY = 'a key of sufficient length'
const TOKEN = `sk_concord_${'5f'.repeat(32)}`

/**
 * Opens a store while the variables are set, and closes it. Returns what is refused, by the names of options and
 * variables. Without `config`, `open` reads the file in CONCORD_CONFIG.
 */
async function refusedByOpen(variables: Variables, config?: Config): Promise<string[]> {
  const before = process.env
  process.env = { ...before, ...variables }
  try {
    await (await open(config && { log: { level: 'silent' }, ...config })).close()
    return []
  } catch (error) {
    const { code, details } = error as { code: string; details: { problems: { path: string }[] } }
    if (code !== 'CONFIG_INVALID') throw error
    return details.problems.map(({ path }) => path)
  } finally {
    process.env = before
  }
}

function refusedWithFile(t: TestContext, variables: Variables, config: object): Promise<string[]> {
  const text = JSON.stringify({ log: { level: 'silent' }, ...config })
  const CONCORD_CONFIG = join(project(t, { 'concord.config.json': text }), 'concord.config.json')
  return refusedByOpen({ ...variables, CONCORD_CONFIG })
}

test('a variable that places the data or protects it is refused if it has no effect', async (t) => {
  const backup = { plugins: { backup: { dir: 'backups' } } }
  const cases: [name: string, value: string, config?: object][] = [
    ['CONCORD_CLUSTER_MEMBERS', 'n1=127.0.0.1:1'],
    ['CONCORD_CLUSTER_NAME', 'app', { thread: true }],
    ['CONCORD_COOKIE', KEY, { shared: true }],
    ['CONCORD_STORAGE_POSTGRES_URL', 'postgres://127.0.0.1:1/app'],
    ['CONCORD_BOOTSTRAP_TOKEN', TOKEN, { storage: 'memory' }],
    ['CONCORD_BACKUP_KEY', KEY],
    ['CONCORD_AUDIT_LOG_KEY', KEY],
    ['CONCORD_BACKUP_S3_BUCKET', 'backups', backup],
    ['CONCORD_BACKUP_KEY', `"${KEY}"`, backup],
    ['CONCORD_AUTH_ENABLED', 'false', { plugins: { auth: true } }],
    ['CONCORD_DATADIR', '/data'],
    ['CONCORD_STORAGE_DIR', '/data'],
    ['CONCORD_DATABASE_URL', 'postgres://127.0.0.1:1/app'],
    ['CONCORD_CLUSTER_PEERS', 'n1=127.0.0.1:1'],
    ['CONCORD_AUTH', 'true'],
    ['CONCORD_PLUGIN_AUTH', 'true', { plugins: { auth: false } }],
    ['CONCORD_BOOTSTRAP_TOKN', TOKEN],
    ['CONCORD_BACKUP_ENCRYPTION_KEY', KEY, backup],
  ]
  for (const [name, value, config = {}] of cases)
    assert.deepEqual(await refusedWithFile(t, { [name]: value }, config), [name])
})

test('other variables without an effect cause at most a warning', async (t) => {
  const cases: [name: string, value: string, config: object][] = [
    ['CONCORD_BOOTSTRAP_TOKEN', TOKEN, { plugins: { auth: false } }],
    ['CONCORD_BACKUP_KEY', KEY, { storage: 'memory' }],
    ['CONCORD_STORAGE_POSTGRES_URL', 'postgres://127.0.0.1:1/app', { storage: 'memory' }],
    ['CONCORD_CLUSTER_NAME', 'app', { storage: { postgres: { url: 'postgres://127.0.0.1:1/app' } } }],
    ['CONCORD_AUTH', 'true', { plugins: { auth: true } }],
    ['CONCORD_DATA_PATH', 'volume', { storage: { dir: 'volume' } }],
    [
      'CONCORD_CLUSTER_SECRET_FILE',
      'secret',
      { cluster: { name: 'app', members: { n1: '127.0.0.1:1' }, secret: KEY } },
    ],
    ['CONCORD_BOOTSTRAP_TOKEN_FILE', 'token', { plugins: { auth: { bootstrapToken: TOKEN } } }],
    ['CONCORD_DATADIR', '', {}],
    ['CONCORD_DIR', '/opt/concord', {}],
    ['CONCORD_HTTP_HOST', '::', {}],
    ['CONCORD_CLUSTER_PORT', 'tcp://10.96.0.7:4100', {}],
    ['CONCORD_POSTGRES_SERVICE_HOST', '10.96.0.8', {}],
    ['CONCORD_BACKUP_PORT_80_TCP_ADDR', '10.96.0.9', {}],
  ]
  for (const [name, value, config] of cases) {
    const cwd = project(t, { 'concord.config.json': JSON.stringify(config) })
    assert.deepEqual((await loadConfig({ cwd, env: { [name]: value }, builtins })).refusals, [], name)
  }
})

test('open({ … }) refuses a variable that it would ignore, unless the object sets that option', async (t) => {
  const dir = project(t, {})
  const storage = { dir: join(dir, 'data') }
  const backup = { dir: join(dir, 'backups') }
  const memory = { storage: 'memory' } as const
  const cases: [name: string, value: string, refused: Config, accepted: Config][] = [
    ['CONCORD_DATA_DIR', dir, { storage: {} }, { storage }],
    ['CONCORD_DATA_DIR', dir, { thread: true }, memory],
    ['CONCORD_STORAGE_POSTGRES_URL', 'postgres://127.0.0.1:1/app', { storage, shared: true }, memory],
    ['CONCORD_CLUSTER_MEMBERS', 'n1=127.0.0.1:1', { storage }, memory],
    ['CONCORD_PLUGINS_AUTH', 'true', memory, { ...memory, plugins: { auth: true } }],
    ['CONCORD_AUTH_ENABLED', '1', memory, { ...memory, plugins: { auth: false } }],
    [
      'CONCORD_BOOTSTRAP_TOKEN',
      TOKEN,
      { ...memory, plugins: { auth: true } },
      { ...memory, plugins: { auth: { bootstrapToken: TOKEN } } },
    ],
    ['CONCORD_BACKUP_KEY', KEY, { ...memory, plugins: { backup } }, memory],
    [
      'CONCORD_BACKUP_KEY_FILE',
      'key',
      { storage, plugins: { backup } },
      { storage, plugins: { backup: { ...backup, key: '5f'.repeat(32) } } },
    ],
    ['CONCORD_AUDIT_LOG_KEY', KEY, { storage, plugins: { 'audit-log': true } }, memory],
  ]
  for (const [name, value, refused, accepted] of cases) {
    assert.deepEqual(await refusedByOpen({ [name]: value }, refused), [name])
    assert.deepEqual(await refusedByOpen({ [name]: value }, accepted), [], name)
  }
  assert.deepEqual(
    await refusedByOpen({ CONCORD_PLUGINS_AUTH: 'false', CONCORD_LOG_LEVEL: 'info' }, memory),
    [],
  )
})

test('an object must set the place in a bucket that a variable names, and needs no cluster on PostgreSQL', async () => {
  const refused = async (variables: Variables, config: Config): Promise<string[]> =>
    unreadVariables(variables, await resolveConfig(config, { builtins }), String).map(({ path }) => path)
  const place = {
    CONCORD_BACKUP_S3_ENDPOINT: 'http://127.0.0.1:1',
    CONCORD_PLUGINS_BACKUP_S3_PREFIX: 'staging',
  }
  const inBucket = (options: object): Config => ({
    plugins: { backup: { s3: { bucket: 'shop', ...options } } },
  })
  assert.deepEqual(await refused(place, inBucket({})), Object.keys(place))
  assert.deepEqual(await refused(place, inBucket({ endpoint: 'http://127.0.0.1:1', prefix: 'staging' })), [])
  assert.deepEqual(await refused(place, { plugins: { backup: { dir: 'backups' } } }), [])
  const onPostgres = { storage: { postgres: { url: 'postgres://127.0.0.1:1/app' } } }
  assert.deepEqual(await refused({ CONCORD_CLUSTER_SECRET: KEY }, onPostgres), [])
})

test('in production, the data directory must be named', async (t) => {
  const dir = join(project(t, {}), 'data')
  const production = { NODE_ENV: 'production' }
  for (const config of [{}, { storage: {} }, { shared: true }]) {
    assert.deepEqual(await refusedByOpen(production, config), ['storage.dir'])
    assert.deepEqual(await refusedWithFile(t, production, config), ['storage.dir'])
  }
  assert.deepEqual(await refusedByOpen(production, { storage: 'memory' }), [])
  assert.deepEqual(await refusedByOpen(production, { storage: { dir } }), [])
  assert.deepEqual(await refusedWithFile(t, { ...production, CONCORD_DATA_DIR: dir }, {}), [])
  assert.deepEqual(await refusedWithFile(t, { NODE_ENV: 'development' }, {}), [])
})

test('a reference to a variable is refused as a key, but old backups stay readable with it', async (t) => {
  const dir = project(t, {})
  const refused = (keys: object): Promise<string[]> =>
    refusedByOpen({}, { storage: 'memory', plugins: { backup: { dir, ...keys } } })
  const references = [
    '${THE_KEY_OF_BACKUPS}',
    '${shop.backups.key}',
    '{{ .Values.backupKey }}',
    '${{ secrets.BACKUP_KEY }}',
    '$THE_KEY_OF_BACKUPS\n',
  ]
  for (const key of references) assert.deepEqual(await refused({ key }), ['plugins.backup.key'], key)
  const inLowerCase = { storage: 'memory', plugins: { backup: { dir, key: '$the_key_of_backups' } } } as const
  assert.deepEqual(await refusedByOpen({ the_key_of_backups: KEY }, inLowerCase), ['plugins.backup.key'])
  const error = await failure(
    'CONFIG_INVALID',
    open({ storage: 'memory', plugins: { backup: { dir, key: references[0]! } } }),
  )
  assert.match(error.message, /add it to oldKeys/)
  assert.deepEqual(await refused({ key: '5f'.repeat(32), oldKeys: ['${THE_KEY_OF_BACKUPS}'] }), [])
})

test('a directory in the output of a build is refused before it is created', async (t) => {
  const app = project(t, {})
  const refused = (path: string): Promise<string[]> =>
    refusedByOpen({}, { storage: { dir: join(app, path) } })
  for (const path of [
    '.next/standalone/data',
    'dist/data',
    'build/server/data',
    'node_modules/.cache/data',
  ]) {
    assert.deepEqual(await refused(path), ['storage.dir'], path)
    assert.equal(existsSync(join(app, path)), false)
  }
  for (const path of ['home/build/data', 'distances', 'volume/dist', 'next'])
    assert.deepEqual(await refused(path), [], path)

  mkdirSync(join(app, 'dist'))
  if (has('symbolic links')) {
    symlinkSync(join(app, 'volume'), join(app, 'dist', 'link'), 'junction')
    assert.deepEqual(await refused('dist/link/data'), [])
  }

  const dir = join(app, 'dist', 'files')
  const ofBackups = await refusedByOpen({}, { storage: 'memory', plugins: { backup: { dir } } })
  assert.deepEqual(ofBackups, ['plugins.backup.dir'])
  const journal = definePlugin({
    name: 'journal',
    version: '1.0.0',
    apiVersion: 1,
    setup: async (ctx) => void (await ctx.lockDirectory(dir)),
  })
  const opening = open({ storage: 'memory', use: [journal], plugins: { journal: true } as never })
  assert.match((await failure('CONFIG_INVALID', opening)).message, /is inside \S+dist, which a build/)
})
