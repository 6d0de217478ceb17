/** Conditions and transaction functions see the earlier writes to their keys that were not awaited, and wait for no others. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { definePlugin } from '../../../engine/plugin.ts'
import { type Config, type Store, connect } from '../../../runtime/index.ts'
import { callByName } from '../../../runtime/testing/conformance/beside/samples.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { atEnd, fileNode, temporary } from '../../support/node.ts'
import { slowTap } from '../../support/slow-tap.ts'

/** Each changes a key that holds 0, and says what the key then holds. */
const WRITES: Record<string, (db: Store, key: string) => [Promise<unknown>, unknown]> = {
  put: (db, key) => [db.put(key, 1), 1],
  'a put that a hook may delay': (db, key) => [db.put(key, 'wait 5'), 'wait 5'],
  'a put amid many others': (db, key) => [
    Promise.all(Array.from({ length: 600 }, (_, n) => db.put(n === 300 ? key : `other/${n}`, 1))),
    1,
  ],
  'a put behind an operation': (db, key) => [
    Promise.all([db.deleteWhere({ prefix: 'no/' }), db.put(key, 1)]),
    1,
  ],
  putMany: (db, key) => [db.putMany([{ key, value: 1 }]), 1],
  increment: (db, key) => [db.increment(key), 1],
  delete: (db, key) => [db.delete(key), undefined],
  deleteWhere: (db, key) => [db.deleteWhere({ prefix: key }), undefined],
  'a txn request': (db, key) => [db.txn({ success: [{ op: 'put', key, value: 1 }] }), 1],
  'putIf with expected': (db, key) => [db.putIf(key, 1, { expected: 0 }), 1],
  'deleteIf with a condition': (db, key) => [db.deleteIf(key, { condition: (n) => n === 0 }), undefined],
  'a chain of conditions': (db, key) => [
    Promise.all([
      db.put(key, 1),
      db.putIf(key, 2, { condition: (n) => n === 1 }),
      db.putIf(key, 3, { expected: 2 }),
    ]),
    3,
  ],
}

/** Each resolves with the value that it has seen. */
const READS: Record<string, (db: Store, key: string) => Promise<unknown>> = {
  async expected(db, key) {
    const result = await db.putIf(key, 'never', { expected: 'nothing' })
    return 'current' in result ? result.current?.value : undefined
  },
  async condition(db, key) {
    const result = await db.deleteIf(key, { condition: () => false })
    return 'current' in result ? result.current?.value : undefined
  },
  'a transaction function': (db, key) => db.txn((tx) => tx.get('unrelated').then(() => tx.get(key))),
}

async function checkPairs(db: Store, writes = Object.keys(WRITES)): Promise<void> {
  for (const write of writes) {
    for (const [read, valueIn] of Object.entries(READS)) {
      const key = `${write}, ${read}`
      await db.put(key, 0)
      const [written, value] = WRITES[write]!(db, key)
      assert.deepEqual([key, await valueIn(db.with({}), key)], [key, value])
      await written
    }
  }
}

async function client(t: TestContext, config: Config): Promise<Store> {
  const dir = await temporary(t)
  await fileNode(t, dir, config)
  const db = await connect(join(dir, 'data'))
  atEnd(t, () => db.close())
  return db
}

const STORES: Record<string, (t: TestContext, config: Config) => Promise<Store>> = {
  'a node': async (t, config) => fileNode(t, await temporary(t), config),
  'a client': client,
  async 'a follower'(t, config) {
    const cluster = await testCluster({ config })
    atEnd(t, () => cluster.close())
    const leader = await cluster.leader()
    return cluster.nodes.find(({ name }) => name !== leader.name)!.db
  },
}

/** Its `write` hook holds a put of the value 'held' until `during` has settled. */
const holding = (during: (store: Store) => Promise<unknown>): Config =>
  ({
    plugins: { holding: true },
    use: [
      definePlugin({
        name: 'holding',
        version: '1.0.0',
        apiVersion: 1,
        operations: {
          'holding.pass': {
            summary: 'Declares all keys.',
            touches: 'all',
            access: 'store',
            effect: 'write',
            run: async () => 0,
          },
        },
        setup({ hooks, store }) {
          hooks.write.tap(({ writes: [write] }) =>
            write?.op === 'put' && write.value === 'held' ? during(store).then(() => undefined) : undefined,
          )
          return store
        },
      }),
    ],
  }) as Config

for (const [kind, openStore] of Object.entries(STORES)) {
  for (const hasHook of [false, true]) {
    test(`reads see earlier writes on ${kind}, ${hasHook ? 'with' : 'without'} a write hook`, async (t) => {
      const config = { use: [slowTap], plugins: { query: true, 'slow-tap': hasHook } } as Config
      await checkPairs(await openStore(t, config))
    })
  }

  test(`reads do not wait for a write to another key on ${kind}`, async (t) => {
    const { promise, resolve } = Promise.withResolvers<void>()
    const db = await openStore(
      t,
      holding(() => promise),
    )
    const held = db.put('slow', 'held')
    await checkPairs(db, ['put', 'putIf with expected'])
    resolve()
    await held
  })
}

test('a transaction function does not wait for a write that was made after its call', async (t) => {
  const { promise, resolve } = Promise.withResolvers<void>()
  const config = holding(() => promise)
  const db = await fileNode(t, await temporary(t), config)
  const earlier = [db.put('slow', 'held'), db.put('k', 1)]
  const read = db.txn((tx) => tx.get('k'))
  const later = db.put('k', 'held')
  assert.equal(await read, 1)
  resolve()
  await Promise.all([...earlier, later])
})

test("a hook may await a transaction of its plugin's store, even behind an operation that waits for the hook", async (t) => {
  const { promise, resolve } = Promise.withResolvers<void>()
  const config = holding((store) => promise.then(() => store.txn((tx) => tx.increment('count'))))
  const db = await fileNode(t, await temporary(t), config)
  const calls = [db.put('k', 'held'), callByName(db, 'holding.pass', [{}])]
  resolve()
  await Promise.all(calls)
  assert.equal(await db.get('count'), 1)
})

test("a hook may read the key that it holds through its plugin's store", async (t) => {
  const config = holding((store) => store.get('k').then(() => store.txn((tx) => tx.get('k'))))
  const db = await fileNode(t, await temporary(t), config)
  await db.put('k', 'held')
  await (db.plugin('holding' as never) as Store).put('k', 'held')
})

test("reads see earlier writes on a plugin's store, and on the store of an operation", async (t) => {
  const writes = ['put', 'delete', 'putIf with expected', 'a chain of conditions']
  const checking = definePlugin({
    name: 'checking',
    version: '1.0.0',
    apiVersion: 1,
    operations: {
      'checking.run': {
        summary: 'Checks its store.',
        touches: 'all',
        access: 'store',
        effect: 'write',
        run: ({ store }) => checkPairs(store, writes),
      },
    },
    setup: ({ store }) => store,
  })
  const db = await fileNode(t, await temporary(t), { use: [checking], plugins: { checking: true } } as Config)
  await checkPairs(db.plugin('checking' as never), writes)
  await callByName(db, 'checking.run', [{}])
})
