// Plugins of the application that use the names of the built-in cache, in one process with a store that has it.
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'

import { type Plugin, definePlugin, operation, optionsSchema } from '../../../engine/plugin.ts'
import { pluginsForData } from '../../../runtime/cli/commands/data-plugins.ts'
import { type Config, type Store, connect, open } from '../../../runtime/index.ts'
import { callByName } from '../../../runtime/testing/conformance/beside/samples.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { commands } from '../../support/cli/command.ts'
import { atEnd, fileNode, memoryNode, temporary } from '../../support/node.ts'
import { fails } from '../../support/outcome.ts'

const BASE = { version: '1.0.0', apiVersion: 1, setup() {} } as const
const mine = operation({ summary: 'answer', access: 'public', effect: 'read', run: () => 'mine' })

const configOf = (plugin: Plugin, others: object = {}): Config => ({
  use: [plugin],
  plugins: { [plugin.name]: true, ...others },
})

/** A node, a store derived from it, a client, and a lazy client that has not connected yet. */
async function storesOf(t: TestContext, config: Config, use: readonly Plugin[] = []): Promise<Store[]> {
  const dir = await temporary(t)
  const db = await fileNode(t, dir, config)
  const stores = [db, db.with({ consistency: 'strong' })]
  for (const lazy of [false, true]) {
    const client = await connect(join(dir, 'data'), { lazy, use })
    atEnd(t, () => client.close())
    stores.push(client)
  }
  return stores
}

for (const [owner, others] of [
  ['cache', {}],
  ['acme', {}],
] as const) {
  for (const kind of ['operations', 'methods'] as const) {
    test(`the ${kind} of a plugin "${owner}" keep their names beside ${JSON.stringify(others)}`, async (t) => {
      for (const name of ['cache', 'cache.get', 'caches', 'caches.get']) {
        const declared =
          kind === 'methods' ? { methods: { [name]: () => 'mine' } } : { operations: { [name]: mine } }
        const plugin = definePlugin({ ...BASE, name: owner, ...declared })
        const builtin = await memoryNode(t, { plugins: { cache: true } })
        const stores = await storesOf(t, configOf(plugin, others), [plugin])
        const calls = stores.map((db) => callByName(db, name, kind === 'methods' ? ['pages'] : []))
        assert.deepEqual(await Promise.all(calls), ['mine', 'mine', 'mine', 'mine'], name)
        await builtin.cache('pages').set('a', 1)
        assert.equal(await builtin.cache('pages').get('a'), 1, name)
      }
    })
  }
}

test('a client without the code of a method `cache` is told to import its plugin', async (t) => {
  const plugin = definePlugin({ ...BASE, name: 'cache', methods: { cache: () => 'mine' } })
  const [, , client] = await storesOf(t, configOf(plugin))
  await fails(callByName(client!, 'cache', ['pages']), 'PLUGIN_UNKNOWN', /import the plugin/)
})

test('an operation `cache.get` works in a simulated cluster', async (t) => {
  const plugin = definePlugin({ ...BASE, name: 'acme', operations: { 'cache.get': mine } })
  const cluster = await testCluster({ nodes: 1, config: configOf(plugin) })
  t.after(() => cluster.close())
  assert.equal(await callByName(cluster.node('n1').db, 'cache.get', []), 'mine')
})

test('a plugin "cache" keeps its options, verbs, routes, metrics and backups', async (t) => {
  const plugin = definePlugin({
    name: 'cache',
    version: '1.0.0',
    apiVersion: 1,
    options: optionsSchema<{ hits: number }>({ type: 'object', properties: { hits: { type: 'integer' } } }),
    slice: { version: 1, apply: (space, value: string) => space.put('a', value) },
    setup({ metrics, slice, space }, { hits }) {
      metrics.counter({ name: 'hits', help: 'Mine' }).add(hits)
      return { put: (value: string) => slice.propose(value), get: () => space.get('a') }
    },
    operations: { 'caches.list': { ...mine, verb: false, route: { method: 'GET', path: '/caches' } } },
    commands: [{ name: 'cache clear', summary: 'takes no name', run: () => 'mine' }],
  })
  const dir = await temporary(t)
  const others = { cache: { hits: 7 }, backup: true, http: { port: 0 }, prometheus: { listen: false } }
  const db = await fileNode(t, dir, configOf(plugin, others))
  const url = db.plugin('http').url!
  assert.match(await (await fetch(`${url}/api/v1/caches`)).text(), /mine/)
  assert.match(await db.plugin('prometheus').text(), /^concord_cache_hits_total 7$/m)
  for (const target of [`--data=${join(dir, 'data')}`, `--endpoint=${url}`]) {
    const { stdout, stderr } = await commands(t, dir)(['cache', 'clear', target])
    assert.match(stdout, /mine/, stderr)
  }

  await db.plugin(plugin).put('saved')
  const { name } = await db.backup.create()
  await db.plugin(plugin).put('later')
  await db.backup.restore({ name })
  assert.equal(await db.plugin(plugin).get(), 'saved')
  assert.deepEqual((await pluginsForData(join(dir, 'data'))).plugins, [])
})

test('without such a plugin, the verbs and `init` find the built-in one', async (t) => {
  const dir = await temporary(t)
  const db = await fileNode(t, dir, { plugins: { cache: true } })
  await db.cache('pages').set('a', 1)
  const { code, stderr } = await commands(t, dir)(['cache', 'clear', 'pages', '--yes', '--data=data'])
  assert.equal(code, 0, stderr)
  assert.equal(await db.cache('pages').get('a'), undefined)
  assert.deepEqual((await pluginsForData(join(dir, 'data'))).plugins, ['cache'])
})

test('a plugin can take a handle in its setup', async (t) => {
  const plugin = definePlugin({ ...BASE, name: 'acme', setup: ({ store }) => store.cache('pages') })
  const db = await memoryNode(t, configOf(plugin, { cache: true }))
  await db.plugin(plugin).set('a', 1)
  assert.equal(await db.cache('pages').get('a'), 1)
})

test('while the plugin is off, a handle is returned, and its calls name the plugin', async (t) => {
  const shared = await open({ storage: { dir: await temporary(t) }, shared: true, log: { level: 'silent' } })
  atEnd(t, () => shared.close())
  const calls = [shared, ...(await storesOf(t, {}))].flatMap((db) => {
    const pages = db.cache('pages')
    return [pages.get('a'), pages.set('a', 1), pages.getOrSet('a', () => 1), pages.clear()]
  })
  await Promise.all(calls.map((call) => fails(call, 'PLUGIN_NOT_ENABLED', /"cache": true/)))
})
