/** `storage.postgres` in a config, and what needs no server: layers, checks, and that the password is never printed. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { join } from 'node:path'
import { describe, test } from 'node:test'
import { inspect } from 'node:util'
import { builtins } from '../../../plugins/index.ts'
import { digestsOf } from '../../../runtime/config/digests.ts'
import {
  type Config,
  describeStore,
  explain,
  filesIn,
  loadConfig,
  postgresIn,
  printable,
  resolveConfig,
} from '../../../runtime/config/index.ts'
import { reasonsOf, specifiersOf, unmetPackages } from '../../../runtime/config/packages/unmet.ts'
import { storeKeyOf } from '../../../runtime/config/storage.ts'
import { connect } from '../../../runtime/index.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { failure, lines, project, refusalsOf } from './project.ts'

const url = 'postgres://app:hunter2@db.invalid/shop?sslmode=require'
const storage = { postgres: { url } }
const file = (config: object): Record<string, string> => ({ 'concord.config.json': JSON.stringify(config) })

async function problemsOf(config: unknown): Promise<string> {
  const error = await failure('CONFIG_INVALID', resolveConfig(config as Config, { builtins }))
  assert.doesNotMatch(inspect(error, { depth: 9 }), /hunter|ter2/)
  return lines(error).join('\n')
}

describe('storage.postgres', () => {
  test('has defaults, no options of a directory, and names the node after its process', async () => {
    const config = await resolveConfig({ storage })
    assert.deepEqual(config.storage, {
      postgres: {
        url,
        schema: 'concord',
        name: 'default',
        pollMs: 250,
        timeoutMs: 10_000,
        onLostHistory: 'reload',
      },
    })
    assert.match(config.node.id, new RegExp(`^(?:[A-Za-z0-9][\\w-]*-)?${process.pid}$`))
    assert.deepEqual(config.warnings, [])
    assert.equal((await resolveConfig({ storage, node: { id: 'n1' } })).node.id, 'n1')
  })

  test('the last layer that chooses a storage replaces the other kind', async (t) => {
    const env = { production: { storage }, local: { storage: { dir: 'here' } } }
    const cwd = project(t, file({ storage: { dir: 'data', fsync: 'never' }, env }))
    const production = await loadConfig({ cwd, env: { CONCORD_DATA_DIR: '/data' }, mode: 'production' })
    assert.equal(postgresIn(production)?.url, url)
    assert.deepEqual(production.warnings, ['CONCORD_DATA_DIR has no effect: storage.postgres is set'])
    const other = project(t, file({ storage, env }))
    const local = await loadConfig({ cwd: other, env: {}, mode: 'local' })
    assert.deepEqual([filesIn(local)?.dir, postgresIn(local)], [join(other, 'here'), undefined])
  })

  test('variables fill the section, but do not turn it on', async (t) => {
    const cwd = project(t, file({ env: { production: { storage: { postgres: {} } } } }))
    const env = { CONCORD_STORAGE_POSTGRES_URL: url, CONCORD_STORAGE_POSTGRES_TLS_CA: 'ca.pem' }
    const production = postgresIn(await loadConfig({ cwd, env, mode: 'production' }))
    assert.deepEqual([production?.url, production?.tls], [url, { ca: join(cwd, 'ca.pem'), verify: true }])
    assert.equal(postgresIn(await loadConfig({ cwd, env })), undefined)
    assert.deepEqual(
      (await loadConfig({ cwd: project(t, file({})), env })).refusals.map(({ path }) => path),
      Object.keys(env),
    )
  })

  test('the variable of a TLS option applies if tls is true, and not if it is false', async (t) => {
    const cwd = project(t, file({ storage }))
    const tlsWith = async (CONCORD_STORAGE_POSTGRES_TLS: string): Promise<unknown> => {
      const env = { CONCORD_STORAGE_POSTGRES_TLS, CONCORD_STORAGE_POSTGRES_TLS_CA: 'ca.pem' }
      return postgresIn(await loadConfig({ cwd, env }))?.tls
    }
    assert.deepEqual(await tlsWith('true'), { ca: join(cwd, 'ca.pem'), verify: true })
    assert.equal(await tlsWith('false'), false)
  })

  test('options of files and of Raft cause warnings', async () => {
    const config = await resolveConfig({ storage: { ...storage, fsync: 'never' }, raft: { heartbeatMs: 20 } })
    assert.deepEqual(config.warnings, [
      'storage.fsync has no effect: storage.postgres is set',
      'raft.heartbeatMs has no effect: storage.postgres is set',
    ])
  })

  test('a schema in the URL is refused, unless the config names a schema', async () => {
    const refusal = async (parameter: string, options = {}): Promise<string> => {
      const postgres = { url: `${url}&${parameter}`, ...options }
      return refusalsOf(await resolveConfig({ storage: { postgres } }, { builtins })).join('\n')
    }
    for (const parameter of ['schema=staging', 'currentSchema=staging', 'options=-c%20search_path%3Dstaging'])
      assert.match(await refusal(parameter), /ignores the schema "staging".*Set storage\.postgres\.schema/)
    assert.equal(await refusal('schema=public'), '')
    assert.equal(await refusal('schema=staging', { schema: 'concord' }), '')
    assert.notEqual(await refusal('schema=staging', { name: 'app' }), '')
    assert.match(await refusal('schema=public', { schema: '${STAGE}' }), /nothing replaces \$\{STAGE\}/)
  })

  test('mistakes are named, and no message contains the password', async () => {
    const of = (postgres: unknown): object => ({ storage: { postgres } })
    const pem = '-----BEGIN PRIVATE KEY-----\nhunter2\n-----END PRIVATE KEY-----\n'
    const cases: readonly [unknown, RegExp][] = [
      [url, /found a connection string\. Write \{ storage: \{ postgres: \{ url \} \} \}/],
      [{ storage: url }, /^storage: a connection string is not allowed\..* Write \{ postgres: \{ url \} \}/],
      [{ storage: { url } }, /Did you mean "storage.postgres.url"/],
      [{ storage: { dir: url } }, /^storage.dir: expected a path, found the URL of a database/],
      [of(url), /^storage.postgres: expected object, .* Write \{ url \}/],
      [
        of({ url: undefined }),
        /^storage.postgres: missing required option "url"\. .* variable is not set\. CONCORD_STORAGE_POSTGRES_URL/,
      ],
      [of({ url: `${url}\r` }), /found a line end after it/],
      [of({ url, tls: { cert: 'a.pem', key: pem } }), /^storage.postgres.tls.key: .* found PEM text/],
      [of({ url, tls: { ca: pem.trim() } }), /^storage.postgres.tls.ca: .* found PEM text/],
      [
        { plugins: { http: { tls: { cert: 'a.pem', key: pem } } } },
        /^plugins.http.tls.key: .* found PEM text/,
      ],
      [of({ url, ssl: true }), /Did you mean "storage.postgres.tls"/],
      [of({ url: '' }), /found an empty text/],
      [of({ url: '${DATABASE_URL}' }), /nothing replaces \$\{DATABASE_URL\}/],
      [of({ url: `"${url}"` }), /quotes or spaces/],
      [of({ url: 'host=db password=hunter2' }), /begins otherwise/],
      [of({ url: 'postgres://app:hun/ter2@db/shop' }), /encodeURIComponent/],
      [of({ url: 'postgres://app:12/hunter2@db/shop' }), /encodeURIComponent/],
      [of({ url: 'postgres://app:#hunter2@db/shop' }), /encodeURIComponent/],
      [of({ url: 'postgres://app:hunter2@a,b/shop' }), /Name one host/],
      [of({ url, schema: 'é'.repeat(32) }), /at most 63 bytes, found 64/],
      [of({ url, schema: 'pg_concord' }), /PostgreSQL reserves/],
      [of({ url, tls: 'require' }), /^storage.postgres.tls: "require" is not allowed/],
      [of({ url, tls: { cert: 'a.pem' } }), /both cert and key, or neither; found only cert/],
      [{ ...of({ url, pollMs: 600 }), plugins: { auth: true } }, /half of plugins.auth.staleMs \(1000\)/],
      [{ storage: { ...storage, dir: 'data' } }, /^storage: expected either dir or postgres, found both$/],
      [{ storage, shared: true }, /^shared: expected false with storage.postgres/],
      [{ storage, cluster: { name: 'a' } }, /^cluster: expected none with storage.postgres[^\n]*$/],
    ]
    for (const [config, expected] of cases) assert.match(await problemsOf(config), expected)
  })

  test('the URL in the wrong place is not printed either', async (t) => {
    const cwd = project(t, file({}))
    const errors = [
      await failure('CONFIG_INVALID', loadConfig({ cwd, env: { CONCORD_STORAGE: url } })),
      await failure('INVALID_ARGUMENT', connect(url)),
      await failure('INVALID_ARGUMENT', connect([url])),
    ]
    for (const error of errors) {
      assert.match(error.message, /postgres: \{ url \}/)
      assert.doesNotMatch(inspect(error, { depth: 9 }), /hunter2/)
    }
  })

  test('the printed config, explanations and digests do not depend on the password', async () => {
    const config = await resolveConfig({ storage })
    const shown = [printable(config), explain(config, 'storage'), explain(config, 'storage.postgres.url')]
    for (const each of shown) assert.match(JSON.stringify(each), /^(?!.*hunter2).*\[secret\]/)
    const at = (other: string) => resolveConfig({ storage: { postgres: { url: other } } }).then(digestsOf)
    assert.deepEqual(await at(url.replace('hunter2', 'other')), digestsOf(config))
    assert.notDeepEqual(await at(url.replace('shop', 'other')), digestsOf(config))
  })

  test('a store is described without credentials', async () => {
    const places = {
      [url]: 'db.invalid:5432/shop',
      'postgresql://app@[::1]:6432?password=hunter2': '[::1]:6432/app',
      'postgres://app:hunter2@/shop?host=/run/postgresql': '/run/postgresql:5432/shop',
    }
    for (const [given, place] of Object.entries(places)) {
      const postgres = postgresIn(await resolveConfig({ storage: { postgres: { url: given, name: 'a' } } }))!
      assert.equal(describeStore(postgres), `${place}, schema concord, store a`)
    }
  })

  test('stores behind one pooler differ by their user, not by their password', async () => {
    const keyOf = async (given: string): Promise<string> =>
      storeKeyOf(postgresIn(await resolveConfig({ storage: { postgres: { url: given } } }))!)
    assert.equal(await keyOf(url), await keyOf(url.replace('hunter2', 'other')))
    assert.notEqual(await keyOf(url), await keyOf(url.replace('app', 'other')))
  })

  test('testCluster runs Raft with such a config', async () => {
    const cluster = await testCluster({ nodes: 1, config: { storage } })
    try {
      assert.equal((await cluster.node('n1').db.status()).storage.kind, 'file')
    } finally {
      await cluster.close()
    }
  })

  test('a node without the option loads neither pg nor the code for it', () => {
    const script = `
      import { registerHooks } from 'node:module'
      registerHooks({ load: (url, context, next) => (console.log(url), next(url, context)) })
      const { open } = await import(${JSON.stringify(new URL('../../../dist/runtime/index.js', import.meta.url))})
      await (await open({ storage: 'memory' })).close()`
    const loaded = execFileSync(process.execPath, ['--input-type=module', '--eval', script], {
      encoding: 'utf8',
    })
    assert.match(loaded, /chunks\/raft/)
    assert.doesNotMatch(loaded, /dist\/.*postgres|node_modules\/pg/)
  })

  test('pg is among the packages that a config needs', async (t) => {
    const unmet = unmetPackages(await resolveConfig({ storage }), join(project(t, {}), 'index.js'))
    assert.deepEqual([reasonsOf(unmet), specifiersOf(unmet)], [['storage.postgres needs pg'], ['pg@8']])
    assert.deepEqual(unmetPackages(await resolveConfig({ storage })), [])
  })
})
