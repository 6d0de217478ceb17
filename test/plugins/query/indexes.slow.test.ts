// Secondary and unique indexes, as an application uses them.

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { testCluster } from '../../../runtime/testing/index.ts'
import type { Concord } from '../../../runtime/index.ts'
import type { Query } from '../../../plugins/query/index.ts'
import { localCluster } from '../../support/local-cluster.ts'
import { fileNode, memoryNode, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { rejection } from '../../support/outcome.ts'

const on = { plugins: { query: true } }
const EMAIL = { name: 'email', prefix: 'user/', path: 'email', unique: true }

async function keysOf(db: Concord, query: Query): Promise<string[]> {
  const keys: string[] = []
  for await (const { key } of db.query(query)) keys.push(key)
  return keys
}

const users = (count: number, from = 0) =>
  Array.from({ length: count }, (_, i) => ({
    key: `user/${from + i}`,
    value: { email: `${from + i}@example.org`, age: (from + i) % 50, tags: [`t${i % 5}`, 'all'] },
  }))

test('queries use an index automatically, and have the same results as without it', async (t) => {
  const db = await memoryNode(t, on)
  await db.putMany([...users(300), { key: 'user/none', value: {} }, { key: 'other', value: { age: 3 } }])
  const queries: readonly Query[] = [
    { prefix: 'user/', where: { path: 'age', eq: 7 } },
    { prefix: 'user/', where: { path: 'age', in: [7, 3, 7, null] } },
    {
      prefix: 'user/1',
      where: {
        and: [
          { path: 'age', gt: 7, lte: 9 },
          { path: 'tags', has: 't3' },
        ],
      },
    },
    { prefix: 'user/', where: { path: 'tags', has: 't1' }, limit: 4, after: 'user/2' },
    { prefix: 'user/', where: { path: 'age', exists: true }, order: { by: 'age' }, limit: 9 },
    {
      prefix: 'user/',
      where: { path: 'age', lt: 40 },
      order: { by: 'age', direction: 'descending' },
      limit: 9,
    },
  ]
  const before = []
  for (const query of queries) before.push(await keysOf(db, query))
  assert.deepEqual(await db.indexes.create({ name: 'age', prefix: 'user/', path: 'age' }), { created: true })
  await db.indexes.create({ name: 'tags', prefix: 'user/', path: ['tags'], multi: true })
  for (const [at, query] of queries.entries()) {
    assert.deepEqual(await keysOf(db, query), before[at], JSON.stringify(query))
    const { index, keys } = await db.explain(query)
    assert.ok(index !== null && keys < 200, `${JSON.stringify(query)}: ${index}, ${keys}`)
  }
  // Values without the member come first, and are not in the index.
  assert.deepEqual(await keysOf(db, { prefix: 'user/', order: { by: 'age' }, limit: 2 }), [
    'user/none',
    'user/0',
  ])
  assert.deepEqual((await db.indexes.list()).map(({ name }) => name).toSorted(), ['age', 'tags'])
  assert.deepEqual(await db.indexes.rebuild({ name: 'age' }), { rebuilt: true })
  assert.equal((await db.explain(queries[0])).index, 'age')
  assert.deepEqual(await db.indexes.drop({ name: 'age' }), { dropped: true })
  assert.deepEqual(await db.indexes.drop({ name: 'age' }), { dropped: false })
  assert.deepEqual(await db.indexes.rebuild({ name: 'age' }), { rebuilt: false })
  assert.equal((await db.explain(queries[0])).index, null)
})

describe('a unique index', () => {
  test('refuses duplicates in every write operation, atomically', async (t) => {
    const db = await memoryNode(t, on)
    await db.putMany(users(3))
    await db.indexes.create(EMAIL)
    const taken = { email: '1@example.org' }
    const { revision } = await db.put('sum', 0)
    const writes: readonly (() => Promise<unknown>)[] = [
      () => db.put('user/x', taken),
      () =>
        db.putMany([
          { key: 'user/y', value: 1 },
          { key: 'user/x', value: taken },
        ]),
      () => db.putIf('user/x', taken, { ifAbsent: true }),
      () =>
        db.txn({
          compare: [],
          success: [
            { op: 'put', key: 'sum', value: 1 },
            { op: 'put', key: 'user/x', value: taken },
          ],
        }),
      () => db.txn(async (tx) => tx.put('user/x', taken)),
    ]
    for (const write of writes) {
      const error = await rejection(write())
      assert.equal(error.code, 'NOT_UNIQUE', error.message)
      assert.match(error.message, /"user\/x".*"user\/1".*"email"/)
    }
    assert.deepEqual(await db.getMany(['user/x', 'user/y', 'sum']), [undefined, undefined, 0])
    assert.equal((await db.getEntry('sum'))!.revision, revision)
  })

  test('allows missing, null, rewritten, freed and swapped values', async (t) => {
    const db = await memoryNode(t, on)
    await db.indexes.create(EMAIL)
    for (const [at, value] of [{}, {}, { email: null }, { email: null }].entries())
      await db.put(`user/${at}`, value)
    await db.put('user/a', { email: 'a' })
    await db.put('user/a', { email: 'a', name: 'A' })
    await db.put('user/b', { email: 'b' })
    await db.putMany([
      { key: 'user/a', value: { email: 'b' } },
      { key: 'user/b', value: { email: 'a' } },
    ])
    await db.delete('user/a')
    await db.put('user/c', { email: 'b' })
    await db.put('elsewhere', { email: 'b' })
  })

  test('is not created over duplicates, and names two of them', async (t) => {
    const db = await memoryNode(t, on)
    await db.putMany([...users(400), { key: 'user/other', value: { email: '7@example.org' } }])
    const error = await rejection(db.indexes.create(EMAIL))
    assert.equal(error.code, 'NOT_UNIQUE')
    assert.match(error.message, /"user\/7" and "user\/other"/)
    assert.deepEqual(await db.indexes.list(), [])
    await db.put('user/third', { email: '7@example.org' })
  })
})

test('create is idempotent; a conflicting definition fails and shows both', async (t) => {
  const db = await memoryNode(t, on)
  const all = await Promise.all([1, 2, 3].map(() => db.indexes.create(EMAIL)))
  assert.deepEqual(all.filter(({ created }) => created).length, 1)
  const error = await rejection(db.indexes.create({ ...EMAIL, path: 'mail' }))
  assert.equal(error.code, 'INVALID_ARGUMENT')
  assert.match(error.message, /\[\["email"\]\].*\[\["mail"\]\]/)
  assert.equal((await db.indexes.list())[0]!.paths[0]![0], 'email')
})

test('an invalid index is refused, and the error names the field', async (t) => {
  const db = await memoryNode(t, on)
  const cases: readonly (readonly [object, RegExp])[] = [
    [{ name: 'a' }, /path: found neither `path` nor `paths`, expected the field/],
    [{ name: 'a', path: 'a', paths: ['b'] }, /path: found both `path` and `paths`, expected/],
    [{ name: 'a', path: 'a..b' }, /path: found "a\.\.b", expected names separated by dots/],
    [{ name: 'a', paths: [] }, /paths: found 0 paths, expected 1 to 8 paths/],
    [{ name: 'a', paths: ['a', ['a']] }, /paths\[1\].*a path that is not in the list yet/],
    [{ name: 'a', paths: ['a', 'b'], multi: true }, /multi: found true, expected false with several paths/],
    [{ name: 'a'.repeat(101), path: 'a' }, /name: found 101 characters, expected 1 to 100 characters/],
    [{ name: 'a', path: 'a', uniqe: true }, /uniqe/],
  ]
  for (const [index, message] of cases) {
    const error = await rejection(db.indexes.create(index as never))
    assert.equal(error.code, 'INVALID_ARGUMENT')
    assert.match(error.message, message)
  }
})

test('configured indexes are created and survive restart and snapshot', async (t) => {
  const dir = await temporary(t)
  const config = { plugins: { query: { indexes: [EMAIL] } } }
  const first = await fileNode(t, dir, config)
  await first.indexes.create(EMAIL)
  await first.putMany(users(50))
  await first.cluster.snapshot()
  await first.putMany(users(50, 50))
  await first.close()
  const again = await fileNode(t, dir, on)
  assert.deepEqual((await again.indexes.list())[0]!.name, 'email')
  assert.equal((await rejection(again.put('user/x', { email: '7@example.org' }))).code, 'NOT_UNIQUE')
  assert.equal((await rejection(again.put('user/x', { email: '77@example.org' }))).code, 'NOT_UNIQUE')
  await again.indexes.create(EMAIL)
  assert.equal(
    (await again.explain({ prefix: 'user/', where: { path: 'email', eq: '77@example.org' } })).index,
    'email',
  )
})

test('indexes in the config wait for a founder on which the plugin is off, with a warning that names it', async (t) => {
  const { start, logOf } = await localCluster(t, ['n1', 'n2'])
  await start('n1', { plugins: { query: { indexes: [EMAIL] } } })
  const without = await start('n2')
  const warning = /"level":40,.*"index":"email","msg":"an index is not built yet: .*n2 cannot apply/
  await until('the warning is logged', () => warning.test(logOf('n1')))
  await without.put('user/1', 1)
})

test('an unbuildable configured index is in the status; an invalid one fails the start', async (t) => {
  const dir = await temporary(t)
  const first = await fileNode(t, dir, on)
  const other = { name: 'other', path: 'other' }
  await first.indexes.create({ ...other, path: 'another' })
  await first.putMany([...users(3), { key: 'user/x', value: { email: '1@example.org' } }])
  await first.close()
  const declared = { name: 'last', path: 'last' }
  const node = await fileNode(t, dir, { plugins: { query: { indexes: [other, EMAIL, declared] } } })
  const missing = async (): Promise<Record<string, string>> => {
    const { reports } = await node.status()
    return (reports['query'] as { readonly missingIndexes: Record<string, string> }).missingIndexes
  }
  const isBuilt = async (name: string): Promise<boolean> =>
    (await node.explain({ where: { path: name, eq: 'x' } })).index === name
  await node.put('k', { last: 'y' })
  await until('the last index is built', () => isBuilt('last'))
  const { last: _, ...refused } = await missing()
  assert.deepEqual(Object.keys(refused).toSorted(), ['email', 'other'])
  assert.match((await missing())['email']!, /"user\/1" and "user\/x"/)
  assert.match((await missing())['other']!, /exists with another definition/)
  await node.delete('user/x')
  await node.indexes.create(EMAIL)
  await node.indexes.drop({ name: 'other' })
  await node.indexes.create(other)
  assert.deepEqual(await missing(), {})
  for (const [indexes, message] of [
    [[EMAIL, EMAIL], /indexes\[1\]\.name: found "email" again/],
    [[{ name: 'a' }], /indexes\[0\]: path: found neither/],
  ] as const) {
    const error = await rejection(memoryNode(t, { plugins: { query: { indexes } } }))
    assert.match(error.message, message)
  }
})

// Another node finds it unfinished.
test('other nodes complete a unique index after its creator is gone', async (t) => {
  const cluster = await testCluster({ config: on })
  t.after(() => cluster.close())
  const { name, db } = await cluster.leader()
  for (let from = 0; from < 6000; from += 500) await db.putMany(users(500, from))
  const creating = rejection(db.indexes.create(EMAIL))
  await cluster.until(async () => (await db.indexes.list()).some(({ isReady }) => !isReady))
  cluster.crash(name)
  assert.equal((await creating).code, 'STOPPED')
  const leader = await cluster.leader()
  await cluster.until(async () => (await leader.db.indexes.list())[0]?.isReady === true)
  assert.equal((await rejection(leader.db.put('user/x', { email: '5999@example.org' }))).code, 'NOT_UNIQUE')
  await cluster.start(name)
  // By then each node has looked for indexes that it has not built.
  await cluster.advance(6000)
  for (const node of cluster.nodes) {
    const query = { prefix: 'user/', where: { path: 'email', eq: '5999@example.org' } }
    assert.equal((await node.db.explain(query)).index, 'email')
    assert.deepEqual(await keysOf(node.db, query), ['user/5999'])
  }
})
