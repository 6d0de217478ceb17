/** The work for a transaction function does not grow with the number of others that are open. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { memoryNode } from '../../support/node.ts'

const OPEN = 200

/** Counts the lookups and insertions in all maps during `work`, which is how the node finds and keeps old values. */
async function countMapCalls(work: () => Promise<unknown>): Promise<number> {
  // oxlint-disable-next-line typescript/unbound-method -- they are called with `this`
  const { get, set } = Map.prototype
  let calls = 0
  const counted = (method: Function) =>
    function (this: unknown, ...args: unknown[]): unknown {
      calls++
      return Reflect.apply(method, this, args)
    }
  Object.assign(Map.prototype, { get: counted(get), set: counted(set) })
  try {
    await work()
    return calls
  } finally {
    Object.assign(Map.prototype, { get, set })
  }
}

for (const order of ['oldest', 'newest']) {
  test(`transactions at different revisions read old values and end in linear time, the ${order} first`, async (t) => {
    const db = await memoryNode(t, { timeoutMs: 60_000 })
    const rows = Array.from({ length: OPEN }, (_, at) => `rows/${at}`)
    await db.putMany(rows.map((key) => ({ key, value: 'old' })))

    const finishers: (() => Promise<void>)[] = []
    for (const [at, row] of rows.entries()) {
      await db.putMany(['first', 'second'].map((key) => ({ key, value: at })))
      const [began, resumed] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
      const running = db.txn(async (tx) => {
        await tx.get('first')
        began.resolve()
        await resumed.promise
        return tx.getMany(['second', row, rows.at(-1)!])
      })
      await began.promise
      await db.put(row, 'new')
      finishers.push(async () => {
        resumed.resolve()
        assert.deepEqual(await running, [at, 'old', 'old'])
      })
    }
    // Otherwise the last function could move its snapshot forward.
    await db.delete('first')
    if (order === 'newest') finishers.reverse()
    const calls = await countMapCalls(async () => {
      for (const finish of finishers) await finish()
    })
    assert.ok(calls < 50 * OPEN, `${calls / OPEN} calls for each transaction`)
  })
}
