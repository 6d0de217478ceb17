// Small plugins in fixtures/ that use the rarer parts of the plugin API, as a third party would. They compile against
// the public types, load in an application's project, and work.

import assert from 'node:assert/strict'
import { readdirSync, readFileSync } from 'node:fs'
import { after, before, describe, test, type TestContext } from 'node:test'
import { pathToFileURL } from 'node:url'
import { pino } from 'pino'
import { openResolved } from '../../../runtime/lifecycle/open.ts'
import { loadConfig, resolveConfig } from '../../../runtime/config/index.ts'
import { usedPlugin } from '../../../runtime/config/load/plugin-source.ts'
import { builtins } from '../../../plugins/index.ts'
import { type Context, type Operation, VERSION, definePlugin } from '../../../engine/plugin.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { fails } from '../../support/outcome.ts'
import { until } from '../../support/until.ts'
import { acmePackage, project, type Project } from './project.ts'
import { call } from './surfaces.ts'

const fixtures = new URL('fixtures/', import.meta.url)
const files = readdirSync(fixtures)

let at: Project
before(() => {
  at = project()
  for (const file of files) at.write(file, readFileSync(new URL(file, fixtures), 'utf8'))
})
after(() => at[Symbol.dispose]())

async function loadPlugin(name: string) {
  const candidate = await usedPlugin(`./${name}.ts`, name, at.path('concord.config.ts'))
  return candidate.load()
}

describe('the sample plugins', () => {
  test('every module compiles', () => {
    assert.deepEqual(at.typecheck(files), [])
  })

  test('presence.ts has its key only while the callback runs', async () => {
    assert.equal(await at.run('presence.ts'), '1\n0\n')
  })

  test('several of them work on one node', async (t) => {
    const names = ['rot13', 'heartbeat', 'meter', 'box-office', 'journal']
    const plugins = Object.fromEntries(names.map((name) => [name, true]))
    const config = { storage: 'memory', use: await Promise.all(names.map(loadPlugin)), plugins } as never
    const db = await openResolved(await resolveConfig(config, { builtins }))
    t.after(() => db.close())
    const service = (name: string) =>
      db.plugin(name as never) as Record<string, (...args: unknown[]) => unknown>

    await db.put('secret', 'Hello')
    await db.put('plain', 'Hello', { plain: true } as never)
    assert.deepEqual(await db.getMany(['secret', 'plain']), ['Hello', 'Uryyb'])
    assert.equal(typeof (await db.get('heartbeat')), 'number')
    assert.equal(typeof service('meter')['slowestMs']?.(), 'number')
    await service('box-office')['sell']?.('Grace', 900)
    assert.deepEqual(service('box-office')['sold']?.(), [{ key: 'sold/Grace', value: 900 }])
  })

  test('their options come from the config, its mode and variables', async () => {
    const load = (mode: string, env = {}) =>
      loadConfig({ file: at.path('concord.config.ts'), mode, env, builtins })
    assert.deepEqual((await load('development')).plugins, { heartbeat: { everyMs: 5000, key: 'heartbeat' } })
    const production = await load('production', { CONCORD_PLUGINS_HEARTBEAT_KEY: 'pulse' })
    assert.deepEqual(production.plugins, { heartbeat: { everyMs: 60_000, key: 'pulse' }, rot13: {} })
    const env = { CONCORD_HEARTBEAT_EVERY_MS: '77', CONCORD_PLUGINS_ROT13: 'true' }
    const set = await load('development', env)
    assert.deepEqual(set.plugins, { heartbeat: { everyMs: 77, key: 'heartbeat' }, rot13: {} })
  })

  test('a package whose exports have the conditions `types` and `default` is found', async () => {
    const manifest = {
      name: 'concord-plugin-acme',
      version: '1.0.0',
      type: 'module',
      exports: { '.': { types: './index.d.ts', default: './index.js' } },
      concord: { plugin: 'acme', callOptions: ['unstamped'] },
      peerDependencies: { 'concord-kv': `^${VERSION}` },
    }
    at.install('concord-plugin-acme', acmePackage)
    at.write('node_modules/concord-plugin-acme/package.json', manifest)
    const candidate = await usedPlugin('concord-plugin-acme', 'use[0]', at.path('concord.config.ts'))
    assert.equal(candidate.name, 'acme')
    assert.equal((await candidate.load()).name, 'acme')
  })
})

test('claim.ts refuses a second claim with its reason, as not applied', async (t) => {
  const { claim } = (await import(pathToFileURL(at.path('claim.ts')).href)) as { claim: Operation }
  const tasks = { name: 'tasks', version: '1.0.0', apiVersion: 1, setup() {}, operations: { claim } }
  const config = { storage: 'memory', use: [tasks], plugins: { tasks: true } } as never
  const db = await openResolved(await resolveConfig(config, { builtins }))
  t.after(() => db.close())
  await call(db, 'claim', { task: 'a' })
  await assert.rejects(call(db, 'claim', { task: 'a' }), {
    outcome: 'not-applied',
    details: { reason: 'tasks.taken' },
  })
})

test('journal.ts works in a store that has data, and after changes that it has missed', async (t) => {
  const use = [await loadPlugin('journal')]
  const keys: string[] = []
  const problems: string[] = []
  function write(line: string): void {
    const entry = JSON.parse(line) as { plugin?: string; keys?: string[]; err?: { code: string } }
    if (entry.plugin === 'journal') keys.push(...(entry.keys ?? []))
    if (entry.err !== undefined) problems.push(entry.err.code)
  }
  async function start(plugins: Record<string, boolean>) {
    const log = { logger: pino({}, { write }) }
    const config = { storage: { dir: at.path('journal-data') }, log, use, plugins } as never
    const db = await openResolved(await resolveConfig(config, { builtins }))
    t.after(() => db.close())
    return db
  }
  // When the journal logs the second key, it has saved the position of the first.
  async function seesNewKeys(...newKeys: [string, string]): Promise<void> {
    const db = await start({ journal: true })
    for (const key of newKeys) await db.put(key, 1)
    await until('the journal has logged the keys', () => newKeys.every((key) => keys.includes(key)))
    await db.close()
  }

  const earlier = await start({})
  await earlier.put('old', 1)
  await earlier.cluster.snapshot()
  await earlier.close()
  await seesNewKeys('a', 'b')
  assert.deepEqual(problems, [])

  const without = await start({ coordination: true })
  await without.put('missed', 1)
  await without.compactHistory()
  await without.close()
  await seesNewKeys('c', 'd')
  assert.deepEqual(problems, ['COMPACTED'])
})

describe('the plugins with slices', () => {
  interface Services {
    readonly probe: Context
    readonly gate: { set(isOpen: boolean): Promise<void>; opened(waitMs: number): Promise<boolean> }
    readonly reminders: { add(id: number, inMs: number): Promise<boolean>; take(): Promise<number[]> }
  }
  const probe = definePlugin({ name: 'probe', version: '1.0.0', apiVersion: 1, setup: (ctx) => ctx })

  async function clusterWith(t: TestContext, name: string, nodes: number, isOn = true) {
    const plugins = { probe: true, [name]: isOn }
    const config = { use: [probe, await loadPlugin(name)], plugins, snapshot: { keepBytes: 0 } }
    const cluster = await testCluster({ nodes, seed: 1, config: config as never })
    t.after(() => cluster.close())
    const leader = await cluster.leader()
    const service = <N extends keyof Services>(plugin: N, node = leader.name) =>
      cluster.node(node).db.plugin(plugin as never) as Services[N]
    return { cluster, leader, service }
  }

  /** Reads the whole state, as a backup does. Returns the function that restores it. */
  async function saved({ state }: Context) {
    const reading = await state.read()
    const parts: Uint8Array[] = []
    for await (const part of reading) parts.push(Buffer.from(part))
    const { clusterTime, spaces, applyVersion } = reading
    return (into: Context, elapsedMs = 0) =>
      into.state.restore(ReadableStream.from(parts), {
        prefix: undefined,
        clusterTime,
        spaces,
        applyVersion,
        elapsedMs,
      })
  }

  test('gate.ts wakes a follower by a command, a restore and a snapshot', async (t) => {
    const { cluster, leader, service } = await clusterWith(t, 'gate', 3)
    const [follower, other] = cluster.nodes.map(({ name }) => name).filter((name) => name !== leader.name)
    const set = (isOpen: boolean) => cluster.settle(service('gate').set(isOpen))
    async function wakesBy(change: () => Promise<unknown>): Promise<boolean> {
      await set(false)
      await cluster.node(follower!).db.get('any', { consistency: 'strong' })
      assert.equal(await cluster.settle(service('gate', follower).opened(10)), false)
      const opened = service('gate', follower).opened(20_000)
      await change()
      return cluster.settle(opened)
    }
    assert.ok(await wakesBy(() => set(true)), 'command')
    const restore = await cluster.settle(saved(service('probe')))
    assert.ok(await wakesBy(() => cluster.settle(restore(service('probe')))), 'restore')

    let installs = 0
    service('probe', follower).telemetry.on('snapshot.installed', () => void installs++)
    const isWoken = await wakesBy(async () => {
      cluster.partition([follower!], [leader.name, other!])
      await cluster.advance(10_000)
      await set(true)
      for (const name of [leader.name, other!]) await cluster.node(name).db.cluster.snapshot()
      cluster.heal()
    })
    assert.deepEqual({ isWoken, installs }, { isWoken: true, installs: 1 })
  })

  test('reminders.ts keeps its deadlines in a cluster with another clock', async (t) => {
    const first = await clusterWith(t, 'reminders', 1)
    await first.cluster.advance(100_000)
    for (const [id, inMs] of [5000, 60_000, 30_000].entries())
      assert.ok(await first.cluster.settle(first.service('reminders').add(id, inMs)))
    const restore = await first.cluster.settle(saved(first.service('probe')))

    const { cluster, service } = await clusterWith(t, 'reminders', 1)
    await cluster.settle(restore(service('probe'), 10_000))
    const taken: number[][] = []
    for (const ms of [0, 19_000, 2000, 30_000]) {
      await cluster.advance(ms)
      taken.push(await cluster.settle(service('reminders').take()))
    }
    assert.deepEqual(taken, [[0], [], [2], [1]])
  })

  test('stock.ts refuses writes until every member runs it', async (t) => {
    const { cluster } = await clusterWith(t, 'stock', 3, false)
    async function turnOn(name: string) {
      await cluster.stop(name)
      return cluster.start(name, {}, { plugins: { stock: true } } as never)
    }
    const { db } = await turnOn('n1')
    await db.put('other', -1)
    await fails(db.put('stock/tea', -1), 'NOT_READY', /not active yet/)
    await fails(db.increment('stock/tea'), 'NOT_READY', /not active yet/)
    await turnOn('n2')
    await (await turnOn('n3')).db.ready()
    await cluster.advance(5000)
    await fails(db.put('stock/tea', -1), 'RULE_BROKEN', /negative/)
    await db.put('stock/tea', 1)
    assert.equal(await db.get('stock/tea'), 1)
  })
})
