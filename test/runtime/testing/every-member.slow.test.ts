/** A plugin with `everyMember` changes values only when all members run it, and then none starts without it. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { definePlugin } from '../../../engine/plugin.ts'
import type { Config } from '../../../runtime/index.ts'
import { type TestCluster, testCluster } from '../../../runtime/testing/index.ts'
import { addresses } from '../../support/local-cluster.ts'
import { fileNode, temporary } from '../../support/node.ts'
import { withWrapping, wraps } from '../../support/wrapping-plugin.ts'

const MISSING = { code: 'SLICE_MISSING', message: /needs the plugin "wrapping" on every member/ }
const WITHOUT: Config = { use: [], plugins: {} }

async function restart(cluster: TestCluster, name: string, config: Config): Promise<void> {
  await cluster.stop(name)
  await (await cluster.start(name, {}, config)).db.ready()
}

const warnings = async (cluster: TestCluster, name: string): Promise<string[]> =>
  (await cluster.node(name).db.status()).unsafe.filter((text) => text.startsWith('plugins.wrapping'))

/** The error with which a node fails to start, or stops when it has caught up. */
async function failureOf(cluster: TestCluster, name: string, config: Config): Promise<never> {
  const { db } = await cluster.start(name, {}, config)
  const { closed } = db
  await assert.rejects(db.put('secret/plain', 'x'))
  throw (await cluster.settle(closed)).error!
}

test('everyMember must be a boolean', () => {
  const definition = { name: 'a', version: '1.0.0', apiVersion: 1, everyMember: 'yes', setup() {} }
  assert.throws(() => definePlugin(definition as never), { code: 'PLUGIN_INVALID', message: /everyMember/ })
})

test('during a rolling deploy, the members with the plugin refuse the writes that it would change', async (t) => {
  const cluster = await testCluster()
  t.after(() => cluster.close())
  for (const name of ['n1', 'n2']) await restart(cluster, name, withWrapping)
  const { db } = cluster.node('n1')
  const refused = { code: 'NOT_READY', outcome: 'not-applied', message: /"wrapping" would change.*n3/ }
  await assert.rejects(db.put('secret/a', 'early'), refused)
  await assert.rejects(db.putMany([{ key: 'secret/a', value: 'early' }]), refused)
  await assert.rejects(db.txn({ success: [{ op: 'put', key: 'secret/a', value: 'early' }] }), refused)
  assert.equal(await cluster.node('n3').db.get('secret/a'), undefined)
  await db.put('other', 1)
  await db.delete('secret/a')
  await assert.rejects(db.put('secret/a', 'bad'), { code: 'PLUGIN_FAILED' })
  assert.match((await warnings(cluster, 'n1'))[0]!, /not active/)
  await cluster.stop('n3')
  await cluster.leader()
  await assert.rejects(wraps(cluster.node('n2').db), refused)
  await cluster.start('n3', {}, withWrapping)
  assert.equal(await wraps(cluster.node('n3').db), true)
  assert.equal(await wraps(db), true)
  assert.deepEqual(await warnings(cluster, 'n1'), [])
})

test('a write that the plugin would change is refused while a silent member may have the plugin', async (t) => {
  const cluster = await testCluster()
  t.after(() => cluster.close())
  await cluster.stop('n3')
  await cluster.stop('n2')
  await cluster.stop('n1')
  for (const name of ['n1', 'n2']) await cluster.start(name, {}, withWrapping)
  await cluster.leader()
  const { db } = cluster.node('n1')
  await db.put('other', 1)
  await assert.rejects(db.put('secret/a', 'x'), {
    code: 'NOT_READY',
    outcome: 'not-applied',
    message: /plugin "wrapping" would change this write.*n3/,
  })
  await cluster.start('n3', {}, withWrapping)
  assert.equal(await wraps(db), true)
})

test('a restarted member runs write taps from its first write, also while another member is down', async (t) => {
  const cluster = await testCluster({ config: withWrapping })
  t.after(() => cluster.close())
  await cluster.stop('n3')
  cluster.crash('n2', { power: true })
  assert.equal(await wraps((await cluster.start('n2')).db), true)
})

for (const auth of [undefined, false]) {
  test(`a member without the plugin neither starts nor joins, and writes nothing (auth: ${auth})`, async (t) => {
    const cluster = await testCluster({ config: withWrapping })
    t.after(() => cluster.close())
    const without = { ...WITHOUT, plugins: auth === undefined ? {} : { auth } }
    await cluster.stop('n3')
    await cluster.leader()
    await assert.rejects(failureOf(cluster, 'n3', without), MISSING)
    await cluster.start('n3')
    await assert.rejects(failureOf(cluster, 'n4', without), MISSING)
    assert.equal(await cluster.node('n1').db.get('secret/plain'), undefined)
    assert.equal(await wraps(cluster.node('n1').db), true)
  })
}

test('a retired plugin still reads its values, changes no writes, and can be turned off', async (t) => {
  const cluster = await testCluster({ config: withWrapping })
  t.after(() => cluster.close())
  const { db } = cluster.node('n1')
  await db.put('secret/a', 'x')
  assert.equal((await db.cluster.retire('wrapping')).retired, true)
  await cluster.advance(5000)
  assert.equal(await db.get('secret/a'), 'unwrapped x')
  for (const node of cluster.nodes) assert.equal(await wraps(node.db), false)
  for (const { name } of cluster.nodes) await restart(cluster, name, WITHOUT)
})

test('a member that was down during the retirement stores plain values too', async (t) => {
  const cluster = await testCluster({ config: withWrapping })
  t.after(() => cluster.close())
  assert.equal(await wraps(cluster.node('n1').db), true)
  await cluster.stop('n3')
  await cluster.leader()
  await cluster.node('n1').db.cluster.retire('wrapping')
  const { db } = await cluster.start('n3')
  await db.ready()
  assert.equal(await wraps(db), false)
  await restart(cluster, 'n3', withWrapping)
  assert.equal(await wraps(cluster.node('n3').db), false)
  // The plugin comes back when every member has restarted with it.
  for (const name of ['n1', 'n2']) await restart(cluster, name, withWrapping)
  assert.equal(await wraps(cluster.node('n3').db), true)
})

test('a plugin with a slice of its own is active without a command, and the slice keeps its settings', async (t) => {
  const plugin = definePlugin({
    name: 'own',
    version: '1.0.0',
    apiVersion: 1,
    everyMember: true,
    slice: {
      version: 2,
      settings: () => ({ most: 3 }),
      apply: (_space, _command: null, { settings }) => settings,
    },
    setup: (ctx) => ({ settings: () => ctx.slice.propose(null) }),
  })
  const [dir, config] = [await temporary(t), { use: [plugin], plugins: { own: true } as never }]
  await (await fileNode(t, dir, config)).close()
  await assert.rejects(fileNode(t, dir), { code: 'SLICE_MISSING' })
  assert.deepEqual(await (await fileNode(t, dir, config)).plugin(plugin).settings(), { most: 3 })
})

test('a backup is not restored while another member lacks the plugin', async (t) => {
  const backup = { dir: join(await temporary(t), 'backups') }
  const having = { ...withWrapping, plugins: { ...withWrapping.plugins, backup } }
  const source = await fileNode(t, await temporary(t), having)
  const { name } = await source.backup.create()
  await source.close()
  const members = await addresses(['n1', 'n2'])
  const member = async (id: string, config: Config) => {
    const cluster = { name: 'a', members, listen: members[id]!, secret: 'shared by both of them' }
    return fileNode(t, await temporary(t), { ...config, node: { id }, cluster, shutdownMs: 100 })
  }
  const [db] = await Promise.all([member('n1', having), member('n2', WITHOUT)])
  await db.ready({ timeoutMs: 60_000 })
  await assert.rejects(db.backup.restore({ name }), { code: 'SLICE_MISSING', message: /"wrapping".*n2/ })
})

test('a backup is restored only into a store that runs the plugin', async (t) => {
  const backup = { dir: join(await temporary(t), 'backups') }
  const node = async ({ use, plugins }: Config) =>
    fileNode(t, await temporary(t), { use, plugins: { ...plugins, backup } })
  const source = await node(withWrapping)
  await source.put('secret/a', 'x')
  const { name } = await source.backup.create()
  await source.close()
  const lacking = await node(WITHOUT)
  for (const options of [{}, { prefix: 'secret/' }, { dryRun: true }]) {
    await assert.rejects(lacking.backup.restore({ name, ...options }), {
      code: 'SLICE_MISSING',
      message: /every member had to run the plugin "wrapping"/,
    })
  }
  assert.equal(await lacking.get('secret/a'), undefined)
  await lacking.close()
  const having = await node(withWrapping)
  await having.cluster.retire('wrapping')
  await having.backup.restore({ name, prefix: 'secret/' })
  assert.equal(await having.get('secret/a'), 'unwrapped x')
  assert.equal(await wraps(having), true)
})
