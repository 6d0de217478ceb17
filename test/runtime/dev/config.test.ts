/** The config of each node of `concord dev`, made from the user's. */
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { inspect } from 'node:util'
import { builtins } from '../../../plugins/index.ts'
import { configOf } from '../../../runtime/dev/config.ts'
import type { DevNode } from '../../../runtime/dev/messages.ts'
import { temporary } from '../../support/node.ts'

const CONFIG = `
const schema = { type: 'object', properties: { port: { type: 'integer', default: 4000 }, word: { type: 'string' } } }
const served = { name: 'served', version: '1.0.0', apiVersion: 1, options: { json: schema }, setup() {} }
const silent = { ...served, name: 'silent' }
export default {
  node: { id: 'production-7' },
  cluster: { name: 'live', members: { 'production-7': '10.0.0.7:4100' }, listen: '10.0.0.7:4100', secret: 'of the living cluster' },
  storage: { dir: '/var/lib/live', fsync: 'interval' },
  timeoutMs: 1234,
  use: [served, silent],
  plugins: { served: true, silent: { port: 0 } },
  env: { fleet: { storage: { postgres: { url: 'postgres://db.invalid/live' } } }, test: { storage: 'memory', plugins: { served: { port: 5000, word: 'tested' } }, cluster: { name: 'tested' } } },
}`

test('each dev node gets its own name, directory, cluster and ports', async (t) => {
  const dir = await temporary(t)
  const file = join(dir, 'concord.config.mjs')
  writeFileSync(file, CONFIG)
  const node: DevNode = {
    name: 'n2',
    at: 1,
    dir: join(dir, 'n2'),
    file,
    mode: 'development',
    members: { n1: 'n1.localhost:4100', n2: 'n2.localhost:4100' },
    dial: {},
    secret: 'of this run alone',
  }
  const env = {
    CONCORD_NODE_ID: 'production-7',
    CONCORD_DATA_DIR: '/var/lib/live',
    CONCORD_CLUSTER_SECRET: 'of the living cluster',
    CONCORD_LIMITS_BATCH: '99',
  }
  const found = await configOf(node, { ...env, CONCORD_PLUGINS_CONSOLE: 'false' }, builtins)
  assert.deepEqual(found.node, { id: 'n2' })
  assert.ok(found.storage !== 'memory' && 'dir' in found.storage)
  assert.deepEqual([found.storage.dir, found.storage.fsync], [node.dir, 'interval'])
  const { name, members, listen, secret } = found.cluster!
  assert.deepEqual([name, members, listen, secret], ['dev', node.members, '127.0.0.1:0', node.secret])
  assert.deepEqual([found.timeoutMs, found.limits.batch], [1234, 99])
  assert.deepEqual(found.plugins, { console: false, served: { port: 4001 }, silent: { port: 0 } })

  const tested = await configOf({ ...node, at: 2, mode: 'test' }, {}, builtins)
  assert.equal(tested.cluster?.name, 'dev')
  assert.ok(tested.storage !== 'memory' && 'dir' in tested.storage)
  assert.deepEqual([tested.storage.dir, tested.storage.fsync], [node.dir, 'interval'])
  assert.deepEqual(tested.plugins['served'], { port: 5002, word: 'tested' })

  const fleet = await configOf({ ...node, mode: 'fleet' }, {}, builtins)
  assert.deepEqual(fleet.storage, found.storage)
})

test('the console is on, unless the config turns it or its plugins off', async (t) => {
  const dir = await temporary(t)
  const members = { n1: 'n1.localhost:4100', n2: 'n2.localhost:4100' }
  const node = {
    name: 'n2',
    at: 1,
    dir,
    file: undefined,
    mode: 'development',
    members,
    dial: {},
    secret: 'of this run alone',
  }
  const found = async (env: Record<string, string>, lastHttpPort?: number) => {
    const { plugins, consoleOff } = await configOf({ ...node, lastHttpPort }, env, builtins)
    const { host, port } = plugins['http'] || {}
    return consoleOff ?? `${Object.keys(plugins).sort().join()} at ${String(host)}:${String(port)}`
  }
  assert.equal(await found({ CONCORD_HTTP_HOST: '0.0.0.0' }), 'console,event-stream,http at 127.0.0.1:0')
  assert.equal(await found({}, 40_123), 'console,event-stream,http at 127.0.0.1:40123')
  assert.equal(await found({ CONCORD_PLUGINS_HTTP: 'true' }), 'console,event-stream,http at 127.0.0.1:4001')
  assert.equal(await found({ CONCORD_PLUGINS_CONSOLE: 'false' }), 'plugins.console is false in the config')
  assert.equal(await found({ CONCORD_PLUGINS_HTTP: 'false' }), 'plugins.http is false in the config')
})

test('no destination of the deployed cluster is left, whether the file or a variable names it', async (t) => {
  const dir = await temporary(t)
  const members = { n1: 'n1.localhost:4100' }
  const node = {
    name: 'n1',
    at: 0,
    dir: join(dir, 'n1'),
    mode: 'test',
    members,
    dial: {},
    secret: 'of this run alone',
  }
  const destinations = [`dir: '/deployed'`, `s3: { bucket: 'deployed' }`, 'place: function deployed() {}', '']
  for (const [at, destination] of destinations.entries()) {
    const file = join(dir, `${at}.config.mjs`)
    const config = `import pino from ${JSON.stringify(import.meta.resolve('pino'))}
    export default {
      log: { logger: pino({}, { write() {} }) },
      cluster: { discovery: { dns: ['deployed.invalid'] } },
      plugins: {
        backup: { ${destination} },
        'audit-log': { dir: '/deployed' },
        http: { advertise: 'https://deployed.invalid' },
        otel: { exporter: 'otlp', endpoint: 'https://deployed.invalid' },
      },
    }`
    writeFileSync(file, config)
    const env = destination === '' ? { CONCORD_BACKUP_DIR: '/deployed' } : {}
    const { plugins, cluster, logger } = await configOf({ ...node, file }, env, builtins)
    assert.doesNotMatch(inspect({ plugins, cluster }, { depth: null }), /deployed/)
    assert.partialDeepStrictEqual(plugins, {
      backup: { dir: join(dir, 'backups') },
      otel: { exporter: 'none' },
    })
    assert.equal(logger, undefined)
  }
})
