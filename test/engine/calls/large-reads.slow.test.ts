/** Reads of many or large values: bounded, from one consistent state, and without blocking the event loop. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type ConcordError, connect } from '../../../runtime/index.ts'
import { atEnd, memoryNode, temporary } from '../../support/node.ts'
import { rejection } from '../../support/outcome.ts'

const MB = 1_000_000
const keysTo = (count: number): string[] => Array.from({ length: count }, (_, at) => `k${at}`)

/** Turns of the event loop while `work` ran. */
async function turnsDuring(work: Promise<unknown>): Promise<number> {
  let turns = 0
  let isOver = false
  const over = work.finally(() => (isOver = true))
  while (!isOver) {
    await new Promise((resolve) => void setImmediate(resolve))
    turns++
  }
  await over
  return turns
}

test('large reads are consistent, and yield to the event loop', async (t) => {
  const db = await memoryNode(t)
  const keys = keysTo(30)
  const large = (stamp: number) => ({ stamp, rows: Array.from({ length: 20_000 }, (_, id) => ({ id })) })
  for (const key of keys) await db.put(key, large(0))
  await db.delete('k3')
  const reading = db.getMany<{ stamp: number }>([...keys, 'k1'])
  let isOver = false
  const writing = (async () => {
    for (let stamp = 1; !isOver; stamp++) {
      await db.put('k29', { stamp })
      await db.put('k1', { stamp })
      await db.put('k3', { stamp })
      await db.delete('k28')
    }
  })()
  const turns = await turnsDuring(reading)
  isOver = true
  await writing
  const found = await reading
  assert.deepEqual(
    found.map((value) => value?.stamp),
    [...keys.map((key) => (key === 'k3' ? undefined : 0)), 0],
  )
  assert.notEqual(found[1], found[30], 'each key has its own value')
  assert.ok(turns > 10, `${turns} turns`)
})

test('an oversized read is refused before decoding, compressed or not', async (t) => {
  const db = await memoryNode(t, { plugins: { compression: true } })
  const keys = keysTo(70)
  for (const key of keys) await db.put(key, 'x'.repeat(MB))
  const reads = [
    () => db.getMany(keys),
    () => db.txn({ compare: [], success: keys.map((key) => ({ op: 'get', key }) as const) }),
    () =>
      db.txn({
        compare: [],
        success: [...keys.map((key) => ({ op: 'get', key }) as const), { op: 'put', key: 'new', value: 1 }],
      }),
  ]
  for (const read of reads) {
    const error = (await rejection(read())) as ConcordError
    assert.deepEqual([error.code, error.outcome], ['BATCH_TOO_LARGE', 'not-applied'])
    assert.match(error.message, /70 keys have 70\d* bytes, expected at most 67108864 in one answer/)
  }
  assert.equal(await db.get('new'), undefined)
  assert.equal((await db.getMany(keys.slice(0, 60))).length, 60)
})

test('reading the first entries copies only those, not the ones behind them', async (t) => {
  const db = await memoryNode(t)
  for (const key of keysTo(60)) await db.put(key, new Uint8Array(MB))
  const entries = db.entries()
  const before = process.memoryUsage().arrayBuffers
  await entries.next()
  const copied = process.memoryUsage().arrayBuffers - before
  await entries.return!()
  assert.ok(copied < 8 * MB, `${copied} bytes were copied for one entry`)
})

test('large remote reads yield to the event loop', async (t) => {
  const dir = await temporary(t)
  const db = await memoryNode(t, { storage: { dir } })
  const keys = keysTo(30)
  const value = { rows: Array.from({ length: 20_000 }, (_, id) => ({ id })) }
  for (const key of keys) await db.put(key, value)
  const remote = await connect(dir)
  atEnd(t, () => remote.close())
  const reading = remote.getMany(keys)
  assert.ok((await turnsDuring(reading)) > 20)
  assert.deepEqual(
    await reading,
    keys.map(() => value),
  )
})
