// A restore replaces the state that open iterators read: idle ones must not keep the old state in memory.

import assert from 'node:assert/strict'
import { suite, test, type TestContext } from 'node:test'

import type { Concord } from '../../../runtime/index.ts'
import { type TestCluster, testCluster } from '../../../runtime/testing/index.ts'
import { gc } from '../../support/garbage.ts'
import { holdTimeDuringRealWork } from '../../support/real-work.ts'
import { memoryPlace } from './memory-place.ts'
import { ownTemporary } from './own-temporary.ts'

holdTimeDuringRealWork()

ownTemporary()

const KEYS = 1000

/** A backup of one key, and then a thousand more. */
async function filled(
  t: TestContext,
  valueBytes: number,
): Promise<{ readonly cluster: TestCluster; readonly db: Concord; readonly name: string }> {
  const place = memoryPlace()
  const plugins = { backup: { place: () => place }, query: true } as const
  const cluster = await testCluster({ nodes: 1, config: { plugins } })
  t.after(() => cluster.close())
  const { db } = await cluster.leader()
  await db.put('last', 1)
  const { name } = await db.backup.create()
  for (let i = 0; i < KEYS; i += 40) {
    const some = Array.from({ length: 40 }, (_, n) => `k/${1000 + i + n}`)
    await db.putMany(some.map((key) => ({ key, value: Buffer.alloc(valueBytes, key) })))
  }
  return { cluster, db, name }
}

async function usedBytes(): Promise<number> {
  for (let n = 0; n < 5; n++) {
    await new Promise((resolve) => setImmediate(resolve))
    gc()
  }
  const { heapUsed, external } = process.memoryUsage()
  return heapUsed + external
}

const ITERATIONS = {
  entries: (db: Concord) => db.entries(),
  query: (db: Concord) => db.query(),
}

suite('iterators that were open before a restore', () => {
  for (const [what, read] of Object.entries(ITERATIONS)) {
    test(`${what}: the old state is freed once nothing was read for a minute`, async (t) => {
      const valueBytes = 20_000
      const { cluster, db, name } = await filled(t, valueBytes)
      const idle = read(db)
      await idle.next()
      const before = await usedBytes()
      await db.backup.restore({ name })
      await cluster.advance(70_000)
      const after = await usedBytes()
      assert.ok(before - after > (valueBytes * KEYS) / 2, `${before} bytes, then ${after}`)
      await assert.rejects(
        async () => {
          while ((await idle.next()).done !== true);
        },
        { code: 'SNAPSHOT_TOO_OLD', message: /nothing was read for 60000 ms/ },
      )
    })

    test(`${what}: one that is read continues`, async (t) => {
      const { cluster, db, name } = await filled(t, 4000)
      const busy = read(db)
      await busy.next()
      let keys = 1
      let isRestored = false
      const restoring = db.backup.restore({ name }).finally(() => (isRestored = true))
      const readNext = async (): Promise<void> => {
        await cluster.advance(20_000)
        await busy.next()
        keys++
      }
      // Simulated minutes may pass while the restore waits for its files.
      while (!isRestored) await readNext()
      await restoring
      for (; keys < 270; keys++) await busy.next()
      // Also a reader that needs long for each of the entries that were read together.
      for (let slow = 0; slow < 9; slow++) await readNext()
      for (let minute = 0; minute < 3; minute++) {
        for (; keys < 300 * (minute + 1); keys++) await busy.next()
        await cluster.advance(50_000)
      }
      for await (const { key } of busy) {
        keys++
        if (keys > KEYS) assert.equal(key, 'last')
      }
      assert.equal(keys, KEYS + 1)
    })
  }
})
