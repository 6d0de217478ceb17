/** The options of a plugin reach its slice through the log, when all members have the same. */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { type Plugin, type SliceSpace, definePlugin, optionsSchema } from '../../../engine/plugin.ts'
import { type Config, open } from '../../../runtime/index.ts'
import { type TestCluster, pluginConformance, testCluster } from '../../../runtime/testing/index.ts'

const limit = definePlugin({
  name: 'limit',
  version: '1.0.0',
  apiVersion: 1,
  options: optionsSchema({
    type: 'object',
    additionalProperties: false,
    properties: {
      most: { type: 'integer', default: 5, description: 'The greatest value.' },
      tags: { type: 'object', description: 'Replicated, too.' },
      label: { type: 'string', description: 'Not replicated.' },
    },
  }),
  slice: {
    version: 1,
    settings: ({ most, tags }) => ({ most, tags }),
    configure(space, { settings }) {
      const over = [...space.users.scan()].filter(({ value }) => Number(value) > settings.most)
      space.put('configured', [
        ...(space.get<string[]>('configured') ?? []),
        `${settings.most}: ${over.length} over`,
      ])
      if (settings.most === 13) throw new Error('unlucky')
    },
    apply: (_, __: null, { settings }) => settings.most,
    change: (_, { value }, { settings }) =>
      typeof value === 'number' && value > settings.most ? 'too great' : undefined,
  },
  setup: (ctx) => ({
    settings: () => ctx.slice.settings,
    configured: () => ctx.space.local.get<string[]>('configured'),
    ask: () => ctx.slice.propose(null),
  }),
})

const configOf = (options: object | boolean, plugin: Plugin = limit): Config => ({
  use: [plugin],
  plugins: { [plugin.name]: options },
  log: { level: 'silent' },
})

const mostOn = (cluster: TestCluster) => cluster.nodes.map(({ db }) => db.plugin(limit).settings()?.most)

async function restart(cluster: TestCluster, name: string, options: object | boolean): Promise<void> {
  await cluster.stop(name)
  const { db } = await cluster.start(name, {}, configOf(options))
  await db.ready()
}

test('a single node has its settings when it opens, and new ones after a restart', async (t) => {
  const dir = mkdtempSync(join(tmpdir(), 'concord-settings-'))
  t.after(() => rmSync(dir, { recursive: true }))
  const openWith = (most: number) => open({ ...configOf({ most }), storage: { dir } })
  let db = await openWith(5)
  t.after(() => db.close())
  await db.put('a', 4)
  await assert.rejects(db.put('b', 6), { code: 'RULE_BROKEN' })
  assert.ok(Object.isFrozen(db.plugin(limit).settings()))
  await db.close()

  await assert.rejects(openWith(13), {
    code: 'PLUGIN_FAILED',
    message: /"limit": configure threw an error: unlucky/,
  })
  // The log is replayed with the settings of its time.
  db = await openWith(3)
  assert.deepEqual([await db.get('a'), await db.get('b')], [4, undefined])
  await db.cluster.snapshot()
  await db.close()

  db = await openWith(3)
  await assert.rejects(db.put('b', 4), { code: 'RULE_BROKEN' })
  assert.deepEqual(db.plugin(limit).configured(), ['5: 0 over', '3: 1 over'])
  await db.close()
})

test('changed settings take effect on all members when the last one has them', async () => {
  const cluster = await testCluster({ config: configOf({ most: 5 }) })
  await assert.rejects(cluster.node('n2').db.put('a', 6), { code: 'RULE_BROKEN' })
  await restart(cluster, 'n1', { most: 9, tags: { a: 1, b: 2 }, label: 'one' })
  await restart(cluster, 'n2', { most: 9, tags: { b: 2, a: 1 }, label: 'two' })
  await cluster.advance(5000)
  assert.deepEqual(mostOn(cluster), [5, 5, 5])
  assert.equal(await cluster.node('n1').db.plugin(limit).ask(), 5)

  await cluster.stop('n3')
  await cluster.advance(5000)
  assert.equal(await cluster.node('n1').db.plugin(limit).ask(), 5, 'a member that is down has not agreed')
  // Without `ready()`: the leader notices it.
  await cluster.start('n3', {}, configOf({ most: 9, tags: { a: 1, b: 2 } }))
  await cluster.until(() => mostOn(cluster).every((most) => most === 9))
  await cluster.node('n3').db.put('a', 6)
  for (const { db } of cluster.nodes)
    assert.deepEqual(db.plugin(limit).configured(), ['5: 0 over', '9: 0 over'])
  await cluster.close()
})

test('before the members agree the slice is not active, and a command names the member that differs', async () => {
  const cluster = await testCluster({ nodes: 2, config: configOf(false) })
  await restart(cluster, 'n1', { most: 1 })
  const ask = () => cluster.node('n1').db.plugin(limit).ask()
  await assert.rejects(ask(), { code: 'SLICE_MISSING', message: /n2 .* does not have the plugin/ })
  await restart(cluster, 'n2', { most: 2 })
  await assert.rejects(ask(), { code: 'SLICE_MISSING', message: /n2: its config has other options/ })
  await cluster.node('n1').db.put('a', 7)
  await restart(cluster, 'n2', { most: 1 })
  assert.deepEqual(cluster.node('n2').db.plugin(limit).configured(), ['1: 1 over'])
  await cluster.close()
})

test('a retired slice stays retired until a command needs it', async () => {
  const cluster = await testCluster({ config: configOf(true) })
  await cluster.node('n1').db.cluster.retire('limit')
  await restart(cluster, 'n2', true)
  await cluster.advance(5000)
  assert.deepEqual(mostOn(cluster), [undefined, undefined, undefined])
  assert.equal(await cluster.node('n1').db.plugin(limit).ask(), 5)
  await cluster.close()
})

const withSlice = (slice: object): Plugin =>
  definePlugin({
    name: 'odd',
    version: '1.0.0',
    apiVersion: 1,
    slice: { version: 1, apply() {}, ...slice },
    setup() {},
  })

test('settings that are not JSON data, or too large, are refused by name', async () => {
  const openWith = (settings: () => unknown) =>
    open({ ...configOf(true, withSlice({ settings })), storage: 'memory' })
  await assert.rejects(
    openWith(() => ({ at: [new Date()] })),
    { code: 'PLUGIN_INVALID', message: /settings\(\)\.at\[0\].*JSON data/ },
  )
  await assert.rejects(
    openWith(() => 'x'.repeat(300_000)),
    { code: 'CONFIG_INVALID', message: /plugins\.odd: .*at most 262144/ },
  )
  assert.throws(() => withSlice({ configure() {} }), /slice\.configure.*without `settings`/)
})

test('conformance runs a slice with its settings, and checks configure', async () => {
  assert.deepEqual(await pluginConformance(limit), [])
  const dated = withSlice({
    settings: () => null,
    configure: (space: SliceSpace) => space.put('at', Date.now()),
  })
  assert.ok((await pluginConformance(dated)).some(({ rule }) => rule === 'slice-deterministic'))
})

test('both kits refuse a plugin that awaits a write in onReady, as open() does on the first node', async () => {
  const eager = definePlugin({
    name: 'eager',
    version: '1.0.0',
    apiVersion: 1,
    slice: { version: 1, apply: (_, command: string) => command },
    setup: (ctx) => ctx.onReady(async () => void (await ctx.slice.propose('options'))),
  })
  const message = /"eager": ready failed: .*do not await a write.*slice\.settings/
  await assert.rejects(testCluster({ config: configOf(true, eager) }), { code: 'PLUGIN_FAILED', message })
  const [finding, ...others] = await pluginConformance(eager)
  assert.deepEqual([finding?.rule, others], ['lifecycle', []])
  assert.match(finding!.message, message)
})

test('a slice stays in its base version, beside older members, until a command needs a higher one', async (t) => {
  const inVersion = (versions: { version: number; baseVersion?: number }) =>
    definePlugin({
      name: 'growing',
      version: '1.0.0',
      apiVersion: 1,
      slice: { ...versions, settings: () => ({}), apply: (_, __: null, { version }) => version },
      setup: (ctx) => ({ ask: (version?: number) => ctx.slice.propose(null, { version }) }),
    })
  assert.throws(() => inVersion({ version: 2, baseVersion: 3 }), /slice\.baseVersion/)
  const [older, newer] = [inVersion({ version: 1 }), inVersion({ version: 2, baseVersion: 1 })]
  const cluster = await testCluster({ config: configOf(true, newer) })
  t.after(() => cluster.close())
  const { db, name } = await cluster.leader()
  const other = cluster.nodes.find((node) => node.name !== name)!.name
  const runOnOther = async (plugin: Plugin): Promise<void> => {
    await cluster.stop(other)
    await (await cluster.start(other, {}, configOf(true, plugin))).db.ready()
  }
  const { ask } = db.plugin(newer)
  assert.equal(await cluster.settle(ask()), 1)
  await runOnOther(older)
  await assert.rejects(cluster.settle(ask(2)), { code: 'SLICE_MISSING', message: /has version 1/ })
  await assert.rejects(ask(3), { code: 'PLUGIN_INVALID', message: /version: found 3/ })
  assert.equal(await cluster.settle(ask()), 1)
  await runOnOther(newer)
  assert.deepEqual([await cluster.settle(ask(2)), await cluster.settle(ask())], [2, 1])
  assert.equal(await cluster.node(other).db.plugin(newer).ask(2), 2)
})
