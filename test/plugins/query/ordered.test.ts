// Matches in another order than that of the keys: few are kept while all are examined, and the sort leaves
// time for other work.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ScannedRecord } from '../../../engine/plugin.ts'
import { readOrder } from '../../../plugins/query/order.ts'
import { OrderedEntries } from '../../../plugins/query/ordered.ts'
import { memoryNode } from '../../support/node.ts'
import { ampleMemory } from '../../support/result-memory.ts'
import { seededIntegers } from '../../support/seeds.ts'

const COUNT = 20_000

test('only kept matches are decoded, and sorting can pause', async () => {
  const chance = seededIntegers(1)
  const numbers = Array.from({ length: COUNT }, () => chance(1e9))
  let made = 0
  const records = numbers.map((n, at): ScannedRecord => {
    const key = String(at)
    const entry = { key, value: n, revision: 1, createRevision: 1, version: 1, ttl: null }
    return { key, revision: 1, bytes: 8, value: n, entry: () => (made++, entry) }
  })
  const best = new OrderedEntries(readOrder({ by: [] })!, ampleMemory(), 100)
  for (const record of records) best.add(record, true)
  // For a random order, 100 and about 100 more each time that their number has grown by a factor of e.
  assert.ok(made < 1000, `${made} entries`)
  let pauses = 0
  const entries = await best.take(() => void pauses++)
  assert.deepEqual(
    entries.map(({ value }) => value),
    numbers.toSorted((a, b) => a - b).slice(0, 100),
  )
  assert.equal(pauses, 100)
})

test('a descending query without a condition examines one key more than its limit', async (t) => {
  const db = await memoryNode(t, { plugins: { query: true } })
  await db.putMany(Array.from({ length: 200 }, (_, at) => ({ key: `k/${100 + at}`, value: at })))
  const query = { prefix: 'k/', order: 'descending', limit: 20 } as const
  assert.equal((await db.explain(query)).keys, 21)
  const page = await db.query({ ...query, after: 'k/280' }).toArray()
  assert.deepEqual(
    page.map(({ value }) => value),
    Array.from({ length: 20 }, (_, at) => 179 - at),
  )
})
