// A query from which only a few entries are read: its data is released, and a slow reader is not interrupted
// without need.

import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'
import type { Entry } from '../../../engine/plugin.ts'
import type { Concord } from '../../../runtime/index.ts'
import { testCluster, type TestCluster } from '../../../runtime/testing/index.ts'
import { gc } from '../../support/garbage.ts'
import { memoryNode } from '../../support/node.ts'

const KEYS = 5000

async function cluster(t: TestContext): Promise<{ readonly time: TestCluster; readonly db: Concord }> {
  const time = await testCluster({ nodes: 1, config: { plugins: { query: true } } })
  t.after(() => time.close())
  const { db } = await time.leader()
  await fill(db)
  return { time, db }
}

async function restOf(query: AsyncIterable<Entry>): Promise<Entry[]> {
  const entries: Entry[] = []
  for await (const entry of query) entries.push(entry)
  return entries
}

async function fill(db: Concord): Promise<void> {
  const keys = Array.from({ length: KEYS }, (_, n) => `k/${String(n).padStart(4, '0')}`)
  for (let at = 0; at < KEYS; at += 500) {
    await db.putMany(keys.slice(at, at + 500).map((key) => ({ key, value: 'x'.repeat(300) })))
  }
}

test('a query that was not read for a minute retains no old data', async (t) => {
  const { time, db } = await cluster(t)
  const query = db.query()
  const keys = [(await query.next()).value!.key]
  await db.putMany([{ key: 'k/4999', value: 'new' }])
  await time.advance(60_000)
  await assert.rejects(
    async () => {
      for await (const { key } of query) keys.push(key)
    },
    ({ code, details }: { code: string; details: { cursor: string } }) => {
      // Entries that were already fetched are returned; then the error says where to continue.
      assert.deepEqual([code, details.cursor], ['SNAPSHOT_TOO_OLD', keys.at(-1)])
      return true
    },
  )
  assert.ok(keys.length < KEYS)
})

test('a query that is read slowly, or without later changes, continues', async (t) => {
  const { time, db } = await cluster(t)
  const quiet = db.query()
  await quiet.next()
  await time.advance(600_000)
  assert.equal((await restOf(quiet)).length, KEYS - 1)

  const slow = db.query()
  await slow.next()
  await db.put('k/4999', 'new')
  for (let n = 0; n < 3; n++) {
    await time.advance(50_000)
    await slow.next()
  }
  const rest = await restOf(slow)
  assert.equal(rest.length, KEYS - 4)
  assert.notEqual(rest.at(-1)!.value, 'new')
})

test('a result that was not read completely leaves nothing in memory', async (t) => {
  const db = await memoryNode(t, { plugins: { query: true } })
  await fill(db)
  const heapAfter = async (queries: number): Promise<number> => {
    for (let n = 0; n < queries; n++) await db.query({ limit: 1000 }).next()
    // The target of a WeakRef is kept until the end of the turn.
    for (let n = 0; n < 3; n++) {
      await new Promise((resolve) => setImmediate(resolve))
      gc()
    }
    return process.memoryUsage().heapUsed
  }
  const before = await heapAfter(20)
  // Each has 1000 entries, of some 400 bytes.
  const grownBytes = (await heapAfter(100)) - before
  assert.ok(grownBytes < 10_000_000, `${grownBytes} bytes`)
})
