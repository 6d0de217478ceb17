// Checks the examples of the plugin reference: every TypeScript block compiles and runs, a
// config loads, a package.json resolves, and a text block is the output of the block before it.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { after, before, describe, test, type TestContext } from 'node:test'
import { pathToFileURL } from 'node:url'
import { pino } from 'pino'
import { openResolved } from '../../../runtime/lifecycle/open.ts'
import { loadConfig, resolveConfig } from '../../../runtime/config/index.ts'
import { usedPlugin } from '../../../runtime/config/load/plugin-source.ts'
import { builtins } from '../../../plugins/index.ts'
import { type Context, type Operation, definePlugin } from '../../../engine/plugin.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { apiOf } from '../../support/http-api.ts'
import { memoryNode } from '../../support/node.ts'
import { fails } from '../../support/outcome.ts'
import { until } from '../../support/until.ts'
import { acmePackage, project, type Project } from './project.ts'
import { call } from './surfaces.ts'

interface Block {
  readonly language: string
  readonly file: string
  readonly text: string
  /** The output, if the page has one. */
  readonly prints: string | undefined
}

const read = (page: string) => readFileSync(new URL(`../../../docs/${page}.md`, import.meta.url), 'utf8')
const pages = ['plugin-reference', 'plugin-operations', 'plugin-slices', 'plugin-extras'].map(read)

function blocksOf(markdown: string): Block[] {
  const found = [...markdown.matchAll(/^```(\w*) ?(.*)\n([^]*?)^```$/gm)]
  const blocks: Block[] = []
  for (const [at, [, language = '', file = '', text = '']] of found.entries()) {
    if (language === 'text') continue
    const [, nextLanguage, , nextText] = found[at + 1] ?? []
    blocks.push({ language, file, text, prints: nextLanguage === 'text' ? nextText : undefined })
  }
  return blocks
}

// The later blocks of the tutorial replace its first one. test/system/packaging/tutorials.ts runs them all.
const blocks = [...pages.flatMap(blocksOf), blocksOf(read('plugins'))[0]!]
const modules = blocks.filter(({ language }) => language === 'ts')

let at: Project
before(() => {
  at = project()
  for (const { file, text } of modules) at.write(file, text)
})
after(() => at[Symbol.dispose]())

async function loadPlugin(name: string) {
  const candidate = await usedPlugin(`./${name}.ts`, name, at.path('concord.config.ts'))
  return candidate.load()
}

describe('the plugin reference', () => {
  test('every block is named, and has a language that is tested here', () => {
    assert.ok(modules.length >= 8, `${modules.length} modules`)
    for (const { language, file } of blocks) assert.match(`${language} ${file}`, /^(?:ts|json) [\w.-]+$/)
  })

  test('every module compiles', () => {
    assert.deepEqual(at.typecheck(modules.map(({ file }) => file)), [])
  })

  test('every module runs, and prints the output on the page', async () => {
    const printed = await at.runAll(modules.map(({ file }) => file))
    assert.equal(printed.length, modules.length)
    for (const [n, { file, prints = printed[n] }] of modules.entries()) assert.equal(printed[n], prints, file)
  })

  test('all its plugins work on one node', async (t) => {
    const names = ['rot13', 'heartbeat', 'meter', 'box-office', 'mortal', 'journal']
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
    await db.put('session/1', 1, { ttl: 60 })
    await db.put('session/2', 1)
    assert.ok((await db.ttl('session/1'))! <= 60 && (await db.ttl('session/2'))! > 80_000)
    assert.equal(await db.ttl('plain'), null)
    assert.equal(typeof service('meter')['slowestMs']?.(), 'number')
    await service('box-office')['sell']?.('Grace', 900)
    assert.deepEqual(service('box-office')['sold']?.(), [{ key: 'sold/Grace', value: 900 }])
  })

  test('publisher.ts lets only its own writes pass', async (t) => {
    const plugins = { publisher: { prefix: 'live/' }, auth: true, http: { port: 0 } }
    const node = await memoryNode(t, { use: [await loadPlugin('publisher')], plugins })
    const grants = [{ prefix: 'live/', permissions: ['read', 'write', 'admin'] as const }]
    const { token } = await node.plugin('auth').createToken({ name: 'ada', grants })
    const db = node.with({ token })
    await call(db, 'publisher.publish', { name: 'limit', value: 'published' })
    await assert.rejects(db.put('live/limit', 'direct'), { code: 'RULE_BROKEN' })
    const sent = { body: { value: 'direct' }, headers: { authorization: `Bearer ${token}` } }
    const { body } = await apiOf(node).call('PUT', '/api/v1/kv/live%2Flimit', sent)
    assert.equal(body.error.code, 'RULE_BROKEN')
    assert.equal(await db.get('live/limit'), 'published')
  })

  test('the config loads as the page says', async () => {
    const load = (mode: string, env = {}) =>
      loadConfig({ file: at.path('concord.config.ts'), mode, env, builtins })
    assert.deepEqual((await load('development')).plugins, { heartbeat: { everyMs: 5000, key: 'heartbeat' } })
    const production = await load('production', { CONCORD_PLUGINS_HEARTBEAT_KEY: 'pulse' })
    assert.deepEqual(production.plugins, { heartbeat: { everyMs: 60_000, key: 'pulse' }, rot13: {} })
    const env = { CONCORD_HEARTBEAT_EVERY_MS: '77', CONCORD_PLUGINS_ROT13: 'true' }
    const set = await load('development', env)
    assert.deepEqual(set.plugins, { heartbeat: { everyMs: 77, key: 'heartbeat' }, rot13: {} })
  })

  test('a package with that package.json is found', async () => {
    const manifest = blocks.find(({ file }) => file === 'package.json')
    assert.ok(manifest !== undefined)
    at.install('concord-plugin-acme', acmePackage)
    at.write('node_modules/concord-plugin-acme/package.json', manifest.text)
    const candidate = await usedPlugin('concord-plugin-acme', 'use[0]', at.path('concord.config.ts'))
    assert.equal(candidate.name, 'acme')
    assert.equal((await candidate.load()).name, 'acme')
  })
})

// Step 6 is a package, which the commands of that step compile.
for (const step of [1, 2, 3, 4, 5]) {
  test(`the files of step ${step} of the tutorial compile`, (t) => {
    const own = project()
    t.after(() => own[Symbol.dispose]())
    const steps = read('plugins')
      .split(/^## Step /m)
      .slice(1, step + 1)
      .map((text) => blocksOf(text).filter(({ language }) => language === 'ts'))
    assert.equal(steps.length, step)
    for (const { file, text } of steps.flat()) own.write(file, text)
    assert.deepEqual(own.typecheck(steps.at(-1)!.map(({ file }) => file)), [])
  })
}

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

describe('the programs on slices', () => {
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
