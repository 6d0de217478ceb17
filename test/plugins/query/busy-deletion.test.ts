// `deleteWhere` deletes exactly what the caller selects, also while the keys are being written.
import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { type Context, definePlugin } from '../../../engine/plugin.ts'
import type { DeleteSelection } from '../../../plugins/query/index.ts'
import type { Store } from '../../../runtime/index.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { anotherCaller, atEnd, fileNode, memoryNode, temporary } from '../../support/node.ts'

const config = { timeoutMs: 30_000, plugins: { query: true } }
const keys = Array.from({ length: 60 }, (_, n) => `s/${100 + n}`)
const fill = (db: Store) => db.putMany(keys.map((key) => ({ key, value: { user: 'ada' }, ttl: 600 })))
const ofAda = { prefix: 's/', where: { path: 'user', eq: 'ada' } }

/** Touches each key without pause, in two loops, until it is gone. */
const useUntilGone = (db: Store, usedKeys: readonly string[]) =>
  Promise.all(
    [...usedKeys, ...usedKeys].map(async (key) => {
      while ((await db.touch(key, 600)).touched);
    }),
  )

/** Opens a node, and also returns the store that HTTP requests share, which keeps no order of operations. */
async function start(t: TestContext) {
  let shared!: Store
  const setup = (ctx: Context): void => void (shared = ctx.applicationStore)
  const use = [definePlugin({ name: 'sharing', version: '1.0.0', apiVersion: 1, setup })]
  const plugins = { query: true, sharing: true } as never
  const db = await fileNode(t, await temporary(t), { ...config, use, plugins })
  await fill(db)
  return { db, shared }
}

for (const [name, selection] of Object.entries({ 'a prefix': { prefix: 's/' }, 'a condition': ofAda })) {
  test(`a deletion by ${name} deletes the keys that another caller uses`, async (t) => {
    const { db } = await start(t)
    const using = useUntilGone(anotherCaller(db), keys.slice(0, 10))
    assert.equal((await db.deleteWhere(selection)).deleted, keys.length)
    await using
  })

  test(`a deletion by ${name} does not wait for the writes of a store that callers share`, async (t) => {
    const { shared } = await start(t)
    const using = useUntilGone(shared, keys.slice(0, 10))
    assert.equal((await shared.deleteWhere(selection)).deleted, keys.length)
    await using
  })
}

test('a deletion on a follower deletes keys that the leader keeps writing', async (t) => {
  const cluster = await testCluster({ config })
  atEnd(t, () => cluster.close())
  const leader = await cluster.leader()
  const follower = cluster.nodes.find(({ name }) => name !== leader.name)!
  await fill(leader.db)
  let isDone = false
  const using = (async () => {
    for (let n = 0; !isDone; n++) await leader.db.touch(keys[n % keys.length]!, 600)
  })()
  const { deleted } = await follower.db.deleteWhere(ofAda).finally(() => (isDone = true))
  await using
  assert.equal(deleted, keys.length)
})

test("the caller's own later put waits for a slow deletion, and is not deleted", async (t) => {
  const slow = definePlugin({
    name: 'slow',
    version: '1.0.0',
    apiVersion: 1,
    setup: ({ hooks, clock }) =>
      hooks.write.tap(async ({ writes }) => {
        if (writes[0]?.op === 'delete')
          await new Promise<void>((resolve) => clock.after(700, resolve, { keepAlive: true }))
      }),
  })
  const plugins = { query: true, slow: true } as never
  const cluster = await testCluster({
    nodes: 1,
    config: { ...config, limits: { batch: 10 }, use: [slow], plugins },
  })
  atEnd(t, () => cluster.close())
  const { db } = await cluster.leader()
  await Promise.all(keys.map((key) => db.put(key, 'old')))
  await Promise.all([db.deleteWhere({ prefix: 's/' }), db.put(keys.at(-1)!, 'new')])
  assert.deepEqual(await db.getMany(keys.slice(-2)), [undefined, 'new'])
})

test("the service's deletion keeps its place among the application's writes", async (t) => {
  const { db } = await start(t)
  const { deleteWhere } = db.plugin('query')
  const [, deleted] = await Promise.all([
    db.put('s/earlier', 'old'),
    deleteWhere({ prefix: 's/' }),
    db.put(keys[0]!, 'new'),
  ])
  assert.equal(deleted, keys.length + 1)
  assert.deepEqual(await db.getMany(['s/earlier', keys[0]!]), [undefined, 'new'])
})

test('an empty or missing filter never widens a deletion', async (t) => {
  const db = await memoryNode(t, config)
  await fill(db)
  const selections = [
    { prefix: 's/', suffix: '' },
    { prefix: 's/', contains: '' },
    { prefix: '', suffix: '0' },
    { prefix: '', regex: /./, all: true },
    { prefix: 's/', glob: '' },
    { prefix: 's/', regex: '' },
    { prefix: 's/', regex: new RegExp('') },
    { prefix: 's/', pattern: new RegExp('') },
    { range: ['', 't'] },
    { range: [undefined, 't'] },
    { range: ['s', undefined] },
    { prefix: 's/', range: [] },
    { prefix: 's/', range: Array(2) },
    { prefix: 's/', where: {} },
    { prefix: 's/', where: null },
    { prefix: 's/', where: undefined },
    { prefix: 's/', where: { path: 'user', eq: undefined } },
    { prefix: 's/', where: { path: 'user', startsWith: '' } },
    { prefix: 's/', where: { or: [{ path: 'user', startsWith: '' }] } },
    { prefix: 's/', where: { and: Array(1) } },
    { prefix: 's/', where: { path: '', exists: true } },
  ]
  for (const selection of selections) {
    const deleting = db.deleteWhere(selection as DeleteSelection)
    await assert.rejects(deleting, { code: 'INVALID_ARGUMENT' }, JSON.stringify(selection))
  }
  for (const selection of [Promise.resolve({ prefix: 'x' }), { prefix: undefined }])
    await assert.rejects(db.plugin('query').keys(selection as never), { code: 'INVALID_ARGUMENT' })
  assert.equal(await db.count({ prefix: '' }), keys.length)
  assert.equal((await db.deleteWhere({ prefix: '', all: true })).deleted, keys.length)
})
