/** A secret, a protection or a place that is named must have a value. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { definePlugin, optionsSchema } from '../../../engine/plugin.ts'
import { builtins } from '../../../plugins/index.ts'
import { loadConfig, resolveConfig } from '../../../runtime/config/index.ts'
import { mergeLayers, type Tree, treeOf } from '../../../runtime/config/load/layers.ts'
import { objectBranch, type Schema } from '../../../runtime/config/options.ts'
import { configSchema } from '../../../runtime/config/schema.ts'
import { connect, open } from '../../../runtime/index.ts'
import { failure, project } from './project.ts'

const KEY = 'a key of sufficient length'

/**
 * Every field of the config, by its section. `strict` fields must not be undefined, and `free` ones may be. Make a new
 * field strict if its absence protects less, covers more, or selects another place.
 */
const FIELDS: Record<string, { readonly strict?: string; readonly free?: string }> = {
  '': {
    strict: 'storage cluster',
    free: 'node shared thread reads timeoutMs limits requests raft snapshot log shutdownMs pluginTimeoutMs',
  },
  node: { free: 'id zone' },
  storage: { strict: 'dir postgres', free: 'fsync intervalMs segmentBytes' },
  'storage.postgres': {
    strict: 'url password passwordFile schema name tls',
    free: 'pollMs timeoutMs onLostHistory',
  },
  'storage.postgres.tls': { strict: 'ca cert key', free: 'servername verify' },
  cluster: {
    strict: 'name members secret tls',
    free: 'expect discovery voters replaceAfterMs listen advertise insecure',
  },
  'cluster.discovery': { free: 'dns multicast' },
  'cluster.tls': { strict: 'ca cert key' },
  reads: { free: 'consistency' },
  limits: { free: 'valueBytes batch entryBytes iteratorBytes queueBytes readBytes memoryBytes connections' },
  requests: { free: 'keepMs max' },
  raft: { free: 'electionTimeoutMs heartbeatMs leaseMs' },
  snapshot: { free: 'logBytes keepBytes' },
  log: { free: 'level format' },
  plugins: {
    strict: 'auth backup audit-log',
    free: 'autopilot cache compression console coordination event-stream http otel prometheus query',
  },
  'plugins.audit-log': {
    strict: 'dir key failClosed',
    free: 'rotateBytes retentionDays maxBytes reads messages cacheItems limits plainKeys oldKeys sync queueBytes deadlineMs anchorMs',
  },
  'plugins.auth': { strict: 'bootstrapToken', free: 'embedded staleMs staleReads' },
  'plugins.autopilot': { free: 'ephemeral promoteAfterMs failoverMs removeAfterMs leaveMs' },
  'plugins.backup': {
    strict: 'dir s3 place key keyFile',
    free: 'schedule timeZone afterChangeMs atFounding keepCount keepDays oldKeys level',
  },
  'plugins.backup.s3': {
    strict: 'bucket prefix endpoint client upload',
    free: 'region forcePathStyle timeoutMs',
  },
  'plugins.cache': { free: 'maxBytes' },
  'plugins.compression': { free: 'algorithm level threshold' },
  'plugins.coordination': { free: 'waitersPerLock limitsMemoryShare limitsWhenFull' },
  'plugins.event-stream': { free: 'retainBytes retainMs keep watchesPerCaller' },
  'plugins.event-stream.keep': { free: 'prefixes versions' },
  'plugins.http': {
    strict: 'tls allowedHosts',
    free: 'port host advertise listen insecure corsOrigins rateLimit rateWindowMs bodyBytes connections keepAliveMs requests streams docs',
  },
  'plugins.http.tls': { strict: 'cert key ca' },
  'plugins.otel': {
    strict: 'headers',
    free: 'exporter endpoint sampleRatio tracesPerSecond serviceName metrics keys',
  },
  'plugins.prometheus': { free: 'port host listen names process' },
  'plugins.query': { free: 'indexes' },
  'plugins.query.indexes.0': { strict: 'name prefix unique', free: 'path paths multi' },
}

/** What a section needs in order to be valid. */
const VALID: Record<string, Tree> = {
  'storage.postgres': { url: 'postgres://127.0.0.1:1/app' },
  cluster: { name: 'app', members: { n1: '127.0.0.1:4100' } },
  'cluster.tls': { ca: 'ca.pem', cert: 'n1.pem', key: 'n1.key' },
  'plugins.backup.s3': { bucket: 'backups' },
  'plugins.http.tls': { cert: 'n1.pem', key: 'n1.key' },
}

function fieldsOf(schema: Schema, keys: readonly string[] = []): string[] {
  if (schema.items !== undefined) return fieldsOf(schema.items, [...keys, '0'])
  return Object.entries(objectBranch(schema, schema)?.properties ?? {}).flatMap(([name, property]) =>
    [[...keys, name].join('.')].concat(fieldsOf(property, [...keys, name])),
  )
}

/** A config that is valid, except perhaps that the field is undefined. */
function configWithout(path: string): Tree {
  const keys = path.split('.')
  if (path.startsWith('plugins.query.indexes.0'))
    return { plugins: { query: { indexes: [{ name: 'mail', path: 'mail', [keys.at(-1)!]: undefined }] } } }
  const sections = Object.entries(VALID).filter(([section]) => path.startsWith(`${section}.`))
  const trees = sections.map(([section, values]) => treeOf(section.split('.'), values))
  if (keys[0] === 'cluster') trees.push({ node: { id: 'n1' } })
  if (path === 'cluster.members')
    trees.push({
      cluster: { secret: KEY, advertise: '127.0.0.1:4100', discovery: { dns: ['peers.example.org:4100'] } },
    })
  const { values } = mergeLayers(trees.map((tree) => ({ layer: 'config', values: tree })))
  const section = keys.slice(0, -1).reduce<Tree>((outer, key) => (outer[key] ??= {}) as Tree, values)
  section[keys.at(-1)!] = undefined
  return values
}

const pathsOf = (problems: readonly { readonly path: string }[]): string[] => problems.map(({ path }) => path)

const refused = async (config: object, mode?: string): Promise<string[]> =>
  pathsOf((await resolveConfig(config, { builtins, mode })).refusals)

test('every field either refuses undefined or accepts it, as the table says', async () => {
  const fields = fieldsOf(configSchema)
  for (const name of Object.keys(builtins)) {
    const { definitions } = await resolveConfig({ plugins: { [name]: true } }, { builtins })
    fields.push(`plugins.${name}`, ...fieldsOf(definitions[name]!.options?.json ?? {}, ['plugins', name]))
  }
  const listed = (kind: 'strict' | 'free'): string[] =>
    Object.entries(FIELDS).flatMap(([section, names]) =>
      (names[kind]?.split(' ') ?? []).map((name) => (section === '' ? name : `${section}.${name}`)),
    )
  assert.deepEqual(fields.toSorted(), [...listed('strict'), ...listed('free')].toSorted())

  const strict: string[] = []
  for (const path of fields) {
    // A required field is refused already when the config is loaded.
    const paths = await refused(configWithout(path)).catch((error: { details: { problems: [] } }) =>
      pathsOf(error.details.problems),
    )
    if (paths.length > 0) strict.push(path)
    for (const refusedPath of paths)
      assert.ok(path.startsWith(refusedPath.replace('[0]', '.0')), `${path}: ${refusedPath}`)
  }
  assert.deepEqual(strict.toSorted(), listed('strict').toSorted())
})

test('the items of a map and an empty text are refused too', async () => {
  const members = { n1: '127.0.0.1:4100', n2: undefined }
  assert.deepEqual(await refused({ node: { id: 'n1' }, cluster: { name: 'app', members } }), [
    'cluster.members.n2',
  ])
  assert.deepEqual(await refused({ plugins: { otel: { headers: { c2VjcmV0LXRva2Vu: '' } } } }), [
    'plugins.otel.headers.[secret]',
  ])
  assert.deepEqual(await refused({ plugins: { otel: { headers: { key: '' } } } }), [
    'plugins.otel.headers.key',
  ])
  const s3 = { bucket: 'backups', prefix: '', client: { credentials: { sessionToken: undefined } } }
  assert.deepEqual(await refused({ plugins: { backup: { s3 } } }), ['plugins.backup.s3.prefix'])
})

test('a later layer or an alternative may supply the value, but an earlier layer may not', async () => {
  const backup = (options: unknown): object => ({ plugins: { backup: options } })
  const inMode = (base: object, production: object): Promise<string[]> =>
    refused({ storage: 'memory', ...base, env: { production } }, 'production')
  assert.deepEqual(await inMode(backup({ key: undefined }), backup({ key: KEY })), [])
  assert.deepEqual(await inMode(backup({ key: undefined }), backup(false)), [])
  assert.deepEqual(await inMode({ storage: { dir: undefined } }, { storage: 'memory' }), [])
  assert.deepEqual(await refused(backup({ key: undefined, keyFile: 'key' })), [])
  assert.deepEqual(await refused({ env: { production: backup({ key: undefined }) } }, 'test'), [])
  assert.deepEqual(await inMode(backup({ key: KEY }), backup({ key: undefined })), [
    'env.production.plugins.backup.key',
  ])
  assert.deepEqual(await inMode({ storage: { dir: 'data' } }, { storage: { postgres: undefined } }), [
    'env.production.storage.postgres',
  ])
})

test('an empty variable is refused if the node would go without its option', async (t) => {
  const cases: [config: string, env: Record<string, string>, isRefused: boolean][] = [
    ['', { CONCORD_PLUGINS_AUTH: '' }, true],
    ['', { CONCORD_AUTH_ENABLED: '' }, true],
    ['', { CONCORD_DATA_DIR: '' }, true],
    ['plugins: { auth: false }', { CONCORD_PLUGINS_AUTH: '' }, true],
    ['plugins: { backup: true }', { CONCORD_BACKUP_KEY: '' }, true],
    ['plugins: { backup: true }', { CONCORD_BACKUP_S3_BUCKET: '' }, true],
    ['plugins: { http: true }', { CONCORD_HTTP_TLS_CERT: '', CONCORD_HTTP_TLS_KEY: '' }, true],
    ['plugins: { auth: true }', { CONCORD_PLUGINS_AUTH: '' }, false],
    ['', { CONCORD_AUTH_ENABLED: '', CONCORD_PLUGINS_AUTH: 'false' }, false],
    ['plugins: { backup: { keyFile: "key" } }', { CONCORD_BACKUP_KEY: '' }, false],
    ['plugins: { backup: { key: undefined } }', { CONCORD_BACKUP_KEY: KEY }, false],
    ['plugins: { backup: true }', { CONCORD_BACKUP_SCHEDULE: '', CONCORD_PLUGINS_HTTP: '' }, false],
    ['storage: "memory"', { CONCORD_DATA_DIR: '' }, false],
    ['', { CONCORD_CLUSTER_SECRET: '', CONCORD_STORAGE_POSTGRES_URL: '', CONCORD_BACKUP_KEY: '' }, false],
  ]
  for (const [config, env, isRefused] of cases) {
    const cwd = project(t, { 'concord.config.mjs': `export default { ${config} }` })
    const { refusals } = await loadConfig({ cwd, env, builtins })
    assert.deepEqual(pathsOf(refusals), isRefused ? Object.keys(env) : [], `${config} ${JSON.stringify(env)}`)
  }
})

test('a plugin declares its strict options in its schema', async () => {
  const properties = {
    tenant: { type: 'string', 'x-strict': true },
    hint: { type: 'string', 'x-secret': true, 'x-strict': false },
    targets: { type: 'array', items: { $ref: '#/$defs/target' } },
  }
  const target = { type: 'object', properties: { token: { type: 'string', 'x-secret': true } } }
  const options = optionsSchema({ type: 'object', properties, $defs: { target } })
  const use = [definePlugin({ name: 'acme', version: '1.0.0', apiVersion: 1, options, setup: () => ({}) })]
  const acme = { tenant: undefined, hint: undefined, targets: [{}, { token: undefined }] }
  assert.deepEqual(await refused({ use, plugins: { acme } }), [
    'plugins.acme.tenant',
    'plugins.acme.targets.1.token',
  ])
  assert.deepEqual(await refused({ use, plugins: { acme: undefined } }), ['plugins.acme'])
})

test('no kind of node starts with a missing secret, but a client still finds its node by that config', async (t) => {
  const app = project(t, {
    'concord.config.mjs': `export default { storage: { dir: './data' }, plugins: { backup: { key: undefined } } }`,
  })
  const storage = { dir: join(app, 'data') }
  for (const kind of [{}, { shared: true }, { thread: true }]) {
    const config = { ...kind, storage, plugins: { backup: { key: undefined as never } } }
    const { message } = await failure('CONFIG_INVALID', open(config))
    assert.match(message, /plugins\.backup\.key: expected a value, found undefined/)
  }
  const node = await open({ storage })
  t.after(() => node.close())
  await node.put('k', 1)
  const client = await connect(app)
  const value = await client.get('k')
  await client.close()
  assert.equal(value, 1)
  await assert.rejects(connect(app, { ca: undefined as never }), {
    code: 'INVALID_OPTION',
    message: /^ca: found undefined/,
  })
  await node.close()
})

test('with autopilot, the audit log of a store that outlives its instances needs a directory', async () => {
  const plugins = { autopilot: true, backup: { dir: 'backups' }, 'audit-log': true }
  const config = { cluster: VALID['cluster'], plugins }
  const ephemeral = { autopilot: { ephemeral: true }, 'audit-log': true }
  for (const changes of [{}, { storage: 'memory' }, { plugins: ephemeral }])
    assert.deepEqual(await refused({ ...config, ...changes }), ['plugins.audit-log.dir'])
  for (const changes of [
    { plugins: { ...plugins, 'audit-log': { dir: 'audit' } } },
    { cluster: false },
    { storage: 'memory', plugins: ephemeral },
  ])
    assert.deepEqual(await refused({ ...config, ...changes }), [])
})
