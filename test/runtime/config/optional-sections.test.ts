/** `false` turns an optional section off, and the variables of a section that is off on purpose are no mistake. */
import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { definePlugin, optionsSchema } from '../../../engine/plugin.ts'
import { builtins } from '../../../plugins/index.ts'
import { type Config, filesIn, loadConfig, printable, resolveConfig } from '../../../runtime/config/index.ts'
import { unreadVariables } from '../../../runtime/config/load/vital-variables.ts'
import { failure, lines, project, refusalsOf } from './project.ts'

const KEY = 'a key of sufficient length'
const URL = 'postgres://127.0.0.1:1/app'
const cluster = { name: 'app', members: { n1: '127.0.0.1:4100' } }
const byNumber = { name: 'app', expect: 1, discovery: { multicast: true } }
const pem = { ca: 'ca.pem', cert: 'n1.pem', key: 'n1.key' }

/** Each section: a value that turns it on, and a config around it. */
const SECTIONS: readonly (readonly [on: object, around: (fields: never) => Config, name: string])[] = [
  [cluster, (fields) => fields, 'cluster'],
  [pem, (fields: object) => ({ cluster: { ...cluster, ...fields } }), 'tls'],
  [{ multicast: true }, (fields: object) => ({ cluster: { ...cluster, ...fields } }), 'discovery'],
  [cluster.members, (fields: object) => ({ cluster: { ...byNumber, ...fields } }), 'members'],
  [{ url: URL }, (storage) => ({ storage }), 'postgres'],
  [pem, (http) => ({ plugins: { http } }), 'tls'],
  [{ bucket: 'b' }, (backup) => ({ plugins: { backup } }), 's3'],
  [{ a: 1 }, (fields: object) => ({ plugins: { backup: { s3: { bucket: 'b', ...fields } } } }), 'client'],
  [{ a: 1 }, (fields: object) => ({ plugins: { backup: { s3: { bucket: 'b', ...fields } } } }), 'upload'],
  [{ a: 'b' }, (otel) => ({ plugins: { otel } }), 'headers'],
  [{ prefixes: ['a'] }, (options) => ({ plugins: { 'event-stream': options } }), 'keep'],
]

async function outcomeOf(config: Config): Promise<unknown> {
  const resolved = await resolveConfig(config, { builtins, mode: 'test' })
  return [printable(resolved), resolved.refusals]
}

test('false means the same as leaving a section out, and drops the section of an earlier layer', async () => {
  for (const [on, around, name] of SECTIONS) {
    const configWith = (value: unknown): Config => around({ [name]: value } as never)
    const without = await outcomeOf(around({} as never))
    assert.deepEqual(await outcomeOf(configWith(false)), without, name)
    assert.deepEqual(await outcomeOf({ ...configWith(on), env: { test: configWith(false) } }), without, name)
  }
})

test('postgres: false keeps the directory of another layer', async () => {
  for (const [storage, ofMode] of [
    [{ dir: 'here' }, { postgres: false }],
    [{ dir: 'here', postgres: false }, { fsync: 'never' }],
  ] as const) {
    const config = await resolveConfig({ storage, env: { test: { storage: ofMode } } }, { mode: 'test' })
    assert.match(filesIn(config)!.dir, /here$/)
  }
})

test('a section that applies by default refuses false, also in a plugin', async () => {
  for (const name of ['node', 'storage', 'reads', 'limits', 'requests', 'raft', 'snapshot', 'log'])
    assert.match(lines(await failure('CONFIG_INVALID', resolveConfig({ [name]: false })))[0]!, /false/)

  const hook = { type: 'object', required: ['url'], properties: { url: { type: 'string' } } }
  const retry = { type: 'object', properties: { times: { type: 'integer', default: 3 } } }
  const options = optionsSchema({ type: 'object', properties: { hook, retry } })
  const use = [definePlugin({ name: 'acme', version: '1.0.0', apiVersion: 1, options, setup: () => ({}) })]
  const resolve = (acme: object) => resolveConfig({ use, plugins: { acme } } as Config)
  assert.deepEqual((await resolve({ hook: false })).plugins['acme'], {})
  assert.match((await failure('CONFIG_INVALID', resolve({ retry: false }))).message, /cannot be turned off/)
})

test('the error for an undefined section says to write false, but the error for a secret does not', async () => {
  const refusals = async (config: object): Promise<string> =>
    refusalsOf(await resolveConfig(config, { builtins })).join()
  assert.match(await refusals({ cluster: undefined }), /^cluster: .*write false$/)
  assert.match(await refusals({ plugins: { http: { tls: undefined } } }), /tls: .*write false$/)
  assert.match(
    await refusals({ cluster: { ...cluster, secret: undefined, tls: false } }),
    /secret: .*leave it out$/,
  )
})

async function refused(
  t: TestContext,
  config: Config,
  env: Record<string, string>,
  mode: string,
): Promise<string[]> {
  const cwd = project(t, { 'concord.config.json': JSON.stringify({ storage: { dir: 'data' }, ...config }) })
  return (await loadConfig({ cwd, env, mode, builtins })).refusals.map(({ path }) => path)
}

test('outside production, the node accepts a variable that another mode uses', async (t) => {
  const cases: [env: Record<string, string>, using: Config, notUsing: Config][] = [
    [{ CONCORD_STORAGE_POSTGRES_URL: URL }, { storage: { postgres: {} } }, {}],
    [{ CONCORD_CLUSTER_SECRET: KEY }, { cluster }, {}],
    [{ CONCORD_BOOTSTRAP_TOKEN: KEY }, { plugins: { auth: true } }, {}],
    [{ CONCORD_BACKUP_KEY: KEY }, { plugins: { backup: true } }, {}],
    [{ CONCORD_BACKUP_S3_BUCKET: 'b' }, { plugins: { backup: true } }, { plugins: { backup: { dir: 'b' } } }],
    [{ CONCORD_BACKUP_PASSWORD: KEY }, { plugins: { backup: { key: KEY } } }, { plugins: { backup: true } }],
  ]
  for (const [env, using, notUsing] of cases) {
    const names = Object.keys(env)
    const inModes = (production: Config, development: Config): Config => ({
      env: { production, development },
    })
    assert.deepEqual(await refused(t, inModes(using, notUsing), env, 'development'), [])
    assert.deepEqual(await refused(t, inModes(notUsing, notUsing), env, 'development'), names)
    assert.deepEqual(await refused(t, inModes(notUsing, using), env, 'production'), names)
  }
})

test('the variable of a section that is false is an error only in production', async (t) => {
  const env = { CONCORD_CLUSTER_SECRET: KEY, CONCORD_STORAGE_POSTGRES_URL: URL }
  const config: Config = { cluster: false, storage: { dir: 'data', postgres: false } }
  assert.deepEqual(await refused(t, config, env, 'development'), [])
  assert.deepEqual((await refused(t, config, env, 'production')).toSorted(), Object.keys(env))
})

test("an unread .env may hold another mode's variables, but none that would apply here", async () => {
  const production = { cluster, plugins: { auth: true, backup: true } }
  const config = await resolveConfig({ env: { production } }, { builtins, mode: 'development' })
  const env = { CONCORD_CLUSTER_SECRET: KEY, CONCORD_BACKUP_KEY: KEY, CONCORD_PLUGINS_AUTH: 'true' }
  assert.deepEqual(
    unreadVariables(env, config, String).map(({ path }) => path),
    ['CONCORD_PLUGINS_AUTH'],
  )
})
