/** Variables that turn on a section, and the variable of a secret that may be a list. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { builtins } from '../../../plugins/index.ts'
import { loadConfig } from '../../../runtime/config/index.ts'
import { project, refusalsOf } from './project.ts'

const SECRET = 'a secret of some length'
const cluster = { name: 'app', members: { n1: '127.0.0.1:4100' } }
const load = (t: TestContext, config: object, env: Record<string, string>) =>
  loadConfig({
    builtins,
    cwd: project(t, { 'concord.config.json': JSON.stringify({ node: { id: 'n1' }, ...config }) }),
    env,
  })

const S3 = { CONCORD_BACKUP_S3_BUCKET: 'backups', CONCORD_BACKUP_S3_ENDPOINT: 'http://127.0.0.1:1' }
const TLS = { CONCORD_CLUSTER_TLS_CA: 'ca', CONCORD_CLUSTER_TLS_CERT: 'cert', CONCORD_CLUSTER_TLS_KEY: 'key' }

test('variables turn on a section if they give its required options', async (t) => {
  const config = await load(t, { cluster, plugins: { backup: true } }, { ...S3, ...TLS })
  assert.deepEqual(config.warnings, [])
  assert.partialDeepStrictEqual(config.plugins['backup'], {
    s3: { bucket: 'backups', endpoint: 'http://127.0.0.1:1' },
  })
  assert.equal(config.cluster!.tls!.key, join(config.baseDir, 'key'))
})

test('variables that would make the config invalid, or the store another one, have no effect', async (t) => {
  const { CONCORD_BACKUP_S3_ENDPOINT } = S3
  for (const [config, env, reason] of [
    [
      { plugins: { backup: true } },
      { CONCORD_BACKUP_S3_ENDPOINT },
      'the config has no "plugins.backup.s3", and CONCORD_BACKUP_S3_BUCKET is not set',
    ],
    [{ plugins: { backup: { dir: 'backups' } } }, S3, 'plugins.backup.dir is set'],
    [{ plugins: { backup: true } }, { ...S3, CONCORD_BACKUP_DIR: 'backups' }, 'plugins.backup.dir is set'],
    [{ cluster }, { ...TLS, CONCORD_CLUSTER_SECRET: SECRET }, 'cluster.secret is set'],
    [{}, { CONCORD_CLUSTER_NAME: 'app', ...TLS }, 'the config has no "cluster"'],
  ] as const) {
    const loaded = await load(t, config, env)
    const findings = [...loaded.warnings, ...refusalsOf(loaded)]
    const reasons = findings.map((text) => text.split(' has no effect: ')[1]!.split(', so ')[0])
    assert.deepEqual([...new Set(reasons)], [reason])
  }
})

test('the variable of the secret is a list only as JSON', async (t) => {
  const secretOf = async (text: string) =>
    (await load(t, { cluster }, { CONCORD_CLUSTER_SECRET: text })).cluster!.secret
  for (const text of [`${SECRET},${SECRET}`, `[${SECRET}]`, `{${SECRET}`, ` ${SECRET}\n`, '1234567890123456'])
    assert.equal(await secretOf(text), text)
  assert.deepEqual(await secretOf(`["${SECRET}", "${SECRET}, too"]\n`), [SECRET, `${SECRET}, too`])
})

test('an invalid list of secrets is refused without a word of it', async (t) => {
  for (const [secret, problem] of [
    [[], /cluster\.secret: expected at least 1 item/],
    [[SECRET, 'a secret of'], /cluster\.secret\[1]: expected at least 16 characters, found 11/],
    [[SECRET, null], /cluster\.secret\[1]: expected string/],
    [Array(5).fill(SECRET), /expected at most 4 items/],
  ] as const) {
    const { message } = await load(t, { cluster: { ...cluster, secret } }, {}).catch((error) => error)
    assert.match(message, problem)
    assert.doesNotMatch(message, /a secret of/)
  }
})

test('a list of secrets that has lost its quotes in a shell causes a warning', async (t) => {
  const { warnings } = await load(t, { cluster }, { CONCORD_CLUSTER_SECRET: `[${SECRET},${SECRET}]` })
  assert.deepEqual(warnings, [
    'CONCORD_CLUSTER_SECRET is taken as one secret. Write a list as JSON: ["old","new"]',
  ])
})
