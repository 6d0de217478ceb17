// Indexes and queries in an application that keeps its event loop busy, or writes steadily.
import assert from 'node:assert/strict'
import { type TestContext, suite, test } from 'node:test'

import type { Concord } from '../../../runtime/index.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { passesOf } from '../../support/busy-loop.ts'
import { stopSystemClock } from '../../support/clock.ts'
import { memoryNode } from '../../support/node.ts'

const BATCH = 1000
const BATCHES = 30

/** Writes the keys of one batch, with ids from `firstId` on. */
function putBatch(db: Concord, batch: number, firstId = batch * BATCH): Promise<unknown> {
  const items = Array.from({ length: BATCH }, (_, at) => ({
    key: `user/${batch}/${at}`,
    value: { id: firstId + at },
  }))
  return Promise.all([db.putMany(items.slice(0, BATCH / 2)), db.putMany(items.slice(BATCH / 2))])
}

async function filledNode(t: TestContext): Promise<Concord> {
  const db = await memoryNode(t, { plugins: { query: true } })
  for (let batch = 0; batch < BATCHES; batch++) await putBatch(db, batch)
  return db
}

suite('indexes in a busy application', () => {
  for (const unique of [false, true]) {
    test(`an index is built in few passes of a slow event loop: unique ${unique}`, async (t) => {
      const clock = stopSystemClock(t)
      const db = await filledNode(t)
      const create = () => db.indexes.create({ name: 'id', prefix: 'user/', path: 'id', unique })
      const passes = await passesOf(create, clock, 200)
      assert.ok(passes < 15, `${passes} passes`)
    })
  }

  test('a unique index is built in few commits if each is slow', async (t) => {
    const config = { plugins: { query: true } }
    const cluster = await testCluster({ nodes: 1, seed: 1, config })
    t.after(() => cluster.close())
    const { db, name } = await cluster.leader()
    for (let batch = 0; batch < BATCHES; batch++) await putBatch(db, batch)
    // Thirty commits would take longer than the call may.
    cluster.slowDisk(name, 200)
    const index = { name: 'id', prefix: 'user/', path: 'id', unique: true }
    assert.deepEqual(await db.indexes.create(index), { created: true })
  })

  test('a query gets its index although each pass changes more keys than a step updates', async (t) => {
    const clock = stopSystemClock(t)
    const db = await filledNode(t)
    await db.indexes.create({ name: 'id', prefix: 'user/', path: 'id' })
    const writes: Promise<unknown>[] = []
    const maxPasses = 50
    const write = (pass: number): void => {
      if (pass < maxPasses) writes.push(putBatch(db, pass % BATCHES, -(pass + 1) * BATCH))
    }
    await putBatch(db, BATCHES)
    await putBatch(db, BATCHES + 1)
    const explain = async (): Promise<void> => {
      const where = { path: 'id', eq: BATCHES * BATCH }
      assert.partialDeepStrictEqual(await db.explain({ prefix: 'user/', where }), { index: 'id', matches: 1 })
    }
    const passes = await passesOf(explain, clock, 0, write)
    await Promise.all(writes)
    assert.ok(passes < maxPasses, `${passes} passes`)
  })
})
