/**
 * Random programs of all built-in writes give the same results whether each call is awaited or none. `SEED=17` repeats
 * one.
 *
 * Some of the writes are delayed by compression or by a plugin's slow hook, and some carry tokens or guards.
 */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import type { AnyDefinition } from '../../../engine/plugin-host/definition.ts'
import { storeOperations } from '../../../engine/calls/store/store-methods.ts'
import { builtins } from '../../../plugins/index.ts'
import { ConcordError, type Config, type Store, connect } from '../../../runtime/index.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { openParty } from '../../runtime/shared-node/parties.ts'
import { atEnd, fileNode, temporary } from '../../support/node.ts'
import { seeds } from '../../support/seeds.ts'
import { slowTap } from '../../support/slow-tap.ts'
import { CALLS, EXCEPTIONS, KEY_CALLS, READING_METHODS } from './calls.ts'
import { Scene } from './scene.ts'

const LENGTH = 30
/** Fields that differ between runs: times, random ids, and revisions, because unrelated writes may pass each other. */
const VARYING = /revision$|Ms$|At$|^(?:ttl|id|token|ticket|message|details|resetAfter|retryAfter)$/i

const PLUGINS = {
  auth: { embedded: 'trusted' },
  cache: true,
  coordination: true,
  'event-stream': true,
  query: true,
}
const configWith = (plugins: object): Config =>
  ({ use: [slowTap], plugins: { ...PLUGINS, ...plugins } }) as Config
const COMPRESSING = { compression: true, 'audit-log': { sync: 'never' } }

const STORES: Readonly<Record<string, (t: TestContext) => Promise<Store>>> = {
  'a node with compression': async (t) => fileNode(t, await temporary(t), configWith(COMPRESSING)),
  async 'a client, with compression and a tap'(t) {
    const dir = await temporary(t)
    const node = await fileNode(t, dir, configWith({ ...COMPRESSING, 'slow-tap': true }))
    const { token } = await node.tokens.create({ name: 'client', roles: ['admin'] })
    const client = await connect(join(dir, 'data'), { token })
    atEnd(t, () => client.close())
    return client
  },
  async 'a worker of a shared node, with compression'(t) {
    const dir = await temporary(t)
    const node = await fileNode(t, dir, configWith(COMPRESSING))
    const { token } = await node.tokens.create({ name: 'worker', roles: ['admin'] })
    await node.close()
    const config: Config = {
      ...configWith(COMPRESSING),
      log: { level: 'silent' },
      storage: { dir: join(dir, 'data') },
    }
    const owner = await openParty(config)
    atEnd(t, () => owner.close())
    const worker = await openParty(config)
    atEnd(t, () => worker.close())
    return worker.with({ token })
  },
  // Without compression and the audit log, because simulated time does not wait for threads.
  async 'a follower with a tap'(t) {
    const cluster = await testCluster({ config: configWith({ 'slow-tap': true }) })
    atEnd(t, () => cluster.close())
    const leader = await cluster.leader()
    return cluster.nodes.find(({ name }) => name !== leader.name)!.db
  },
}

/** Runs the program of a seed. Returns one line for each call, and one for the final state. */
async function run(db: Store, seed: number, isAwaited: boolean): Promise<string[]> {
  const scene = new Scene(db, seed)
  await scene.prepare()
  // Calls that are declared next to each other often overlap, so each program prefers such a group.
  const names = Object.keys(CALLS)
  const from = (seed * 7) % names.length
  const groups = [Object.keys(KEY_CALLS), names.slice(from, from + 7), names]
  const titles: string[] = []
  const calls: Promise<unknown>[] = []
  while (calls.length < LENGTH) {
    const name = scene.pick(scene.pick(groups))
    const [view, text] = scene.view()
    titles.push(name + text)
    calls.push(CALLS[name]!(view, scene).catch(codeOf))
    if (isAwaited) await calls.at(-1)
  }
  const results = await Promise.all(calls)
  const lines = titles.map((title, at) => `${title}: ${textOf(results[at])}`)
  return [...lines, textOf(await scene.finish())].map((line) => line.replaceAll(scene.id, 'run'))
}

function codeOf(error: unknown): string {
  if (!ConcordError.is(error)) throw error
  return error.code
}

const textOf = (result: unknown): string =>
  JSON.stringify(result, (field, value: unknown) => {
    if (VARYING.test(field)) return value === null ? null : typeof value
    return typeof value === 'string' ? value.slice(-40) : value
  })

for (const [kind, openStore] of Object.entries(STORES)) {
  test(`programs give the same results awaited and not awaited, on ${kind}`, async (t) => {
    const db = await openStore(t)
    // The first message of a cluster is an exception.
    await db.publish('first', 0)
    for (const seed of seeds(50, 7)) {
      const awaited = await run(db, seed, true)
      const together = await run(db, seed, false)
      assert.deepEqual({ seed, lines: together }, { seed, lines: awaited })
    }
  })
}

test('every built-in write is generated, or is an exception that the manual lists', async () => {
  const modules = await Promise.all(Object.values(builtins).map((load) => load()))
  const definitions = modules.map(
    (module) => Object.values(module).find((one) => Object(one).apiVersion === 1) as AnyDefinition,
  )
  const declared = [
    ...storeOperations.filter(({ effect }) => effect === 'write').map(({ name }) => name),
    ...definitions.flatMap(({ operations = {}, methods = {} }) => [
      ...Object.keys(operations).filter((name) => operations[name]!.effect === 'write'),
      ...Object.keys(methods),
    ]),
  ]
  const generated = Object.keys(CALLS).filter((title) => !title.includes(' '))
  assert.deepEqual(
    [...generated, ...Object.values(EXCEPTIONS).flat(), ...READING_METHODS].sort(),
    declared.sort(),
  )
  const page = readFileSync(new URL('../../../docs/clients.md', import.meta.url), 'utf8')
  for (const name of Object.keys(EXCEPTIONS)) assert.ok(page.includes(`<!-- case: ${name} -->`), name)
})
