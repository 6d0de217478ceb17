// A deletion by a filter holds up no later write. It still sees the earlier ones, and spares what is created after it began.
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import type { Context } from '../../../engine/plugin.ts'
import { type Config, type Store, connect } from '../../../runtime/index.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { pluginOf } from '../../engine/plugin-host/surfaces.ts'
import { anotherCaller, atEnd, fileNode, memoryNode, temporary } from '../../support/node.ts'

const OLD = { year: 2025 }
const FILTERS = {
  where: { prefix: 's/', where: { path: 'year', lt: 2026 } },
  contains: { contains: 's/' },
  glob: { glob: 's/*' },
  range: { range: ['s/', 't'] },
} as const

/** Runs in the hook of the next write that deletes several keys, or that puts `s/slow`. */
let beforeWrite: (() => Promise<unknown>) | undefined
const setup = ({ hooks }: Context) =>
  hooks.write.tap(async ({ writes }) => {
    const isBatch = writes.length > 1 && writes[0]!.op === 'delete'
    if (!isBatch && writes[0]!.key !== 's/slow') return
    const work = beforeWrite
    beforeWrite = undefined
    await work?.()
  })
const use = [pluginOf({}, 'hook', { setup })]

async function member(t: TestContext, config: Config, isLeader: boolean): Promise<Store> {
  const cluster = await testCluster({ config })
  atEnd(t, () => cluster.close())
  const leader = await cluster.leader()
  for (const { name } of cluster.nodes) cluster.slowDisk(name, 5)
  return cluster.nodes.find(({ name }) => (name === leader.name) === isLeader)!.db
}

const STORES: Record<string, (t: TestContext, config: Config) => Promise<Store>> = {
  'a leader': (t, config) => member(t, config, true),
  'a follower': (t, config) => member(t, config, false),
  async 'a client with a token'(t, config) {
    const dir = await temporary(t)
    const node = await fileNode(t, dir, {
      ...config,
      plugins: { ...config.plugins, auth: { embedded: 'trusted' } },
    })
    await node.roles.create({
      name: 'app',
      grants: [{ prefix: '*', permissions: ['read', 'write', 'delete'] }],
    })
    const { token } = await node.tokens.create({ name: 'client', roles: ['app'] })
    const db = await connect(join(dir, 'data'), { token })
    atEnd(t, () => db.close())
    return db
  },
}

const keysIn = async (db: Store) => (await db.entries({ prefix: 's/' }).toArray()).map(({ key }) => key)
const fill = (db: Store, ...keys: string[]) => db.putMany(keys.map((key) => ({ key, value: OLD })))

for (const [kind, start] of Object.entries(STORES)) {
  test(`a deletion by a filter deletes what was put before its call, and not what is put after it, on ${kind}`, async (t) => {
    const db = await start(t, { plugins: { query: true } })
    for (const [name, filter] of Object.entries(FILTERS)) {
      for (const hasEarlierPut of [false, true]) {
        await db.deleteWhere({ prefix: 's/' })
        await fill(db, 's/old')
        await Promise.all([
          hasEarlierPut && db.put('s/earlier', OLD),
          db.deleteWhere(filter),
          db.put('s/later', OLD),
          db.touch('s/earlier', 600),
        ])
        assert.deepEqual(await keysIn(db), ['s/later'], name)
      }
    }
  })
}

/** The store of HTTP requests keeps no order of operations, like this one. */
const unordered = async (t: TestContext, config: Config) => anotherCaller(await memoryNode(t, config))

for (const [kind, start] of Object.entries({ ...STORES, 'a store without an order': unordered })) {
  test(`a deletion by a filter tests a changed key again, and spares one that was created again, on ${kind}`, async (t) => {
    const db = await start(t, { use, plugins: { query: true, hook: true } } as Config)
    for (const [name, filter] of Object.entries(FILTERS)) {
      await db.deleteWhere({ prefix: 's/' })
      await fill(db, 's/again', 's/changed', 's/gone', 's/rewritten', 's/touched', 's/unchanged')
      beforeWrite = () =>
        Promise.all([
          db.delete('s/again'),
          db.put('s/again', OLD),
          db.put('s/changed', { year: 2026 }),
          db.delete('s/gone'),
          db.put('s/new', OLD),
          db.put('s/rewritten', OLD),
          db.touch('s/touched', 600),
        ])
      const { deleted } = await db.deleteWhere(filter)
      const spared = name === 'where' ? ['s/again', 's/changed', 's/new'] : ['s/again', 's/new']
      assert.deepEqual(await keysIn(db), spared, name)
      assert.equal(deleted, name === 'where' ? 3 : 4, name)
    }
  })
}

for (const [kind, start] of Object.entries(STORES)) {
  test(`a deletion by a filter sees earlier writes that wait, and spares the keys that are created meanwhile, on ${kind}`, async (t) => {
    const db = await start(t, { use, plugins: { query: true, hook: true } } as Config)
    const hook = Promise.withResolvers<void>()
    beforeWrite = () => hook.promise
    const calls = [
      db.put('s/slow', OLD),
      db.putIf('s/slow', OLD, { expected: OLD }),
      db.putMany([
        { key: 's/slow', value: OLD },
        { key: 's/behind', value: OLD },
      ]),
      db.deleteWhere(FILTERS.where),
    ]
    await db.put('s/later', OLD)
    hook.resolve()
    await Promise.all(calls)
    assert.deepEqual(await keysIn(db), ['s/later'])
  })
}

test('a deletion by a filter holds up neither the revocation of another token nor the calls after it', async (t) => {
  const plugins = { query: true, hook: true, auth: { embedded: 'trusted' } }
  const node = await member(t, { use, plugins } as Config, true)
  const db = node.with({ token: (await node.tokens.create({ name: 'app', roles: ['admin'] })).token })
  const { id } = await db.tokens.create({ name: 'visitor', roles: ['viewer'] })
  await fill(db, 's/a', 's/b')
  beforeWrite = () => Promise.all([db.tokens.revoke({ id }), db.put('orders/1', 1)])
  assert.equal((await db.deleteWhere({ ...FILTERS.glob, timeoutMs: 60_000 })).deleted, 2)
  assert.equal(await db.get('orders/1'), 1)
})
