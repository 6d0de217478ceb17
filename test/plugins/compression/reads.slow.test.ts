// Compressed values are read everywhere as if they were not: by nodes without the plugin, in conditions,
// queries, indexes and watches, after a snapshot, and in retries of the write on another node.

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { ConcordError } from '../../../runtime/index.ts'
import type { Filter } from '../../../plugins/query/where.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { localCluster } from '../../support/local-cluster.ts'
import { fileNode, memoryNode, temporary } from '../../support/node.ts'
import { LARGE, MEDIUM, measured, rows } from './values.ts'

const ALGORITHMS = [
  { algorithm: 'zlib', level: 9 },
  { algorithm: 'gzip', level: 1 },
  { algorithm: 'brotli', level: 7 },
  { algorithm: 'zstd', level: 22 },
] as const

/** Compressed as a whole, with members that indexes and conditions use. */
const person = (name: string, age: number) => ({ name, address: { city: name.at(0)! }, age, notes: MEDIUM })

async function all<T>(records: AsyncIterable<T>): Promise<T[]> {
  const found: T[] = []
  for await (const record of records) found.push(record)
  return found
}

test('a node without the plugin reads all algorithms from log and snapshot', async (t) => {
  const dir = await temporary(t)
  for (const compression of ALGORITHMS) {
    const { bytes, config } = measured(compression)
    const db = await fileNode(t, dir, config)
    const { algorithm } = compression
    await db.put(`${algorithm}/medium`, MEDIUM)
    await db.cluster.snapshot()
    await db.put(`${algorithm}/large`, LARGE)
    assert.ok(bytes.get(`${algorithm}/large`)! < 40_000, algorithm)
    await db.close()
  }
  const plain = await fileNode(t, dir)
  const entries = await all(plain.entries())
  assert.equal(entries.length, 8)
  for (const { key, value } of entries) assert.deepEqual(value, key.endsWith('medium') ? MEDIUM : LARGE, key)
  assert.deepEqual(plain.local.get('zstd/large'), LARGE)
})

test('conditions, indexes and queries see fields of compressed values', async (t) => {
  const { bytes, config } = measured(true, {
    plugins: { query: { indexes: [{ name: 'by-city', path: 'address.city' }] } },
  })
  const db = await memoryNode(t, config)
  await db.indexes.create({ name: 'names', path: 'name', unique: true })
  for (const [at, name] of ['Ada', 'Alan', 'Grace'].entries()) await db.put(`p/${at}`, person(name, 30 + at))
  assert.ok(bytes.get('p/0')! < 2500)
  const keys = async (where: Filter): Promise<string[]> =>
    (await all(db.query({ prefix: 'p/', where }))).map(({ key }) => key)
  assert.deepEqual(await keys({ path: 'address.city', eq: 'A' }), ['p/0', 'p/1'])
  assert.deepEqual(await keys({ path: 'age', gt: 30 }), ['p/1', 'p/2'])
  await assert.rejects(db.put('p/3', person('Ada', 1)), { code: 'NOT_UNIQUE' })
  await db.put('p/0', person('Barbara', 30))
  assert.deepEqual(await keys({ path: 'address.city', eq: 'A' }), ['p/1'])
})

test('`expected`, `condition` and increments get the decompressed value', async (t) => {
  const db = await memoryNode(t, { plugins: { compression: true } })
  await db.put('a', LARGE)
  const refused = await db.putIf('a', 1, { expected: MEDIUM })
  assert.ok(!refused.ok)
  assert.deepEqual(refused.current?.value, LARGE)
  assert.ok((await db.putIf('a', MEDIUM, { expected: LARGE })).ok)
  assert.ok((await db.deleteIf<unknown[]>('a', { condition: (now) => now?.length === MEDIUM.length })).ok)
  await db.put('text', 'text '.repeat(1000))
  await assert.rejects(db.increment('text'), { code: 'INVALID_VALUE' })
})

test('watches and hooks get the decompressed value and previous value', async (t) => {
  const { config } = measured(true, { plugins: { 'event-stream': true } })
  const db = await memoryNode(t, config)
  const { revision } = await db.put('a', LARGE)
  await db.put('a', MEDIUM)
  await db.delete('a')
  const changes: { readonly value?: unknown; readonly previous?: unknown }[] = []
  for await (const batch of db.watch({ after: revision - 1, previous: true })) {
    changes.push(...batch.changes)
    if (changes.length === 3) break
  }
  assert.deepEqual(
    changes.map(({ value, previous }) => [value, previous]),
    [
      [LARGE, undefined],
      [MEDIUM, LARGE],
      [undefined, MEDIUM],
    ],
  )
})

describe('in a cluster where one of three nodes has the plugin', () => {
  test('all read and write the same keys, and a retry on another node counts as the same call', async (t) => {
    const { bytes, config } = measured(true)
    const members = await localCluster(t, ['a', 'b', 'c'])
    const nodes = await Promise.all([members.start('a', config), members.start('b'), members.start('c')])
    await Promise.all(nodes.map((node) => node.ready({ timeoutMs: 60_000 })))
    const [on, off, other] = nodes

    await on.put('a', LARGE)
    assert.ok(bytes.get('a')! < 40_000)
    for (const node of nodes) assert.deepEqual(await node.get('a'), LARGE)
    assert.ok((await off.putIf('a', MEDIUM, { expected: LARGE })).ok)
    assert.ok((await on.putIf('a', rows(301), { expected: MEDIUM })).ok)

    for (const value of [MEDIUM, LARGE]) {
      for (const [first, second] of [
        [on, other],
        [off, on],
      ] as const) {
        const requestId = crypto.randomUUID()
        const before = await first.put('retried', value, { requestId })
        assert.deepEqual(await second.put('retried', value, { requestId }), before)
        const items = [{ key: 'many', value }]
        const many = await first.putMany(items, { requestId: `${requestId}+` })
        assert.deepEqual(await second.putMany(items, { requestId: `${requestId}+` }), many)
        const reused = second.put('retried', [value], { requestId })
        await assert.rejects(reused, (error) => ConcordError.is(error) && error.code === 'REQUEST_ID_REUSED')
      }
    }
  })
})

test('in a simulated cluster a seed is reproducible, also with large values', async () => {
  const story = async (): Promise<unknown> => {
    const cluster = await testCluster({ seed: 3, config: { plugins: { compression: true } } })
    const done: unknown[] = []
    for (const { db } of cluster.nodes) done.push(await db.put('a', LARGE), cluster.now)
    assert.deepEqual(await cluster.nodes[0]!.db.get('a'), LARGE)
    await cluster.close()
    return done
  }
  assert.deepEqual(await story(), await story())
})
