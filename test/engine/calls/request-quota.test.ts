// The results that are remembered for request ids count towards the memory quota, until their ids expire.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { testCluster } from '../../../runtime/testing/index.ts'
import { atEnd, memoryNode } from '../../support/node.ts'

const MiB = 1024 * 1024
const VALUE = 'v'.repeat(30_000)
const FULL = { code: 'MEMORY_FULL' }

test('remembered results stay within the quota, and leave a store that refuses writes', async (t) => {
  const config = { limits: { memoryBytes: 4 * MiB }, requests: { keepMs: 5000 } }
  const cluster = await testCluster({ config })
  atEnd(t, () => cluster.close())
  const { db } = await cluster.leader()
  // The members first have to agree on `keepMs`.
  await cluster.advance(3000)
  await db.putMany(['count', 'a', 'b'].map((key) => ({ key, value: 0 })))
  await db.put('large', VALUE)
  const success = [
    { op: 'increment', key: 'count' },
    { op: 'get', key: 'large' },
  ] as const
  const read = (n: number) => db.txn({ success }, { requestId: `read/${n}` })
  const first = await read(0)
  await Promise.allSettled(Array.from({ length: 300 }, (_, n) => read(n + 1)))
  const { usedBytes } = (await db.status()).memory
  assert.ok(usedBytes > 3.9 * MiB && usedBytes < 4.08 * MiB, `${usedBytes} bytes`)
  await assert.rejects(async () => {
    for (let n = 0; n < 1000; n++) await db.increment('count', { requestId: `count/${n}` })
  }, FULL)
  assert.deepEqual(await read(0), first)
  await db.delete('a', { requestId: 'a'.repeat(100) })
  await db.deleteMany(['b'], { requestId: 'b'.repeat(100) })
  await assert.rejects(db.put('new', VALUE), FULL)

  const { revision } = await db.status()
  await cluster.advance(10_000)
  for (const node of cluster.nodes) {
    const status = await node.db.status()
    assert.ok(status.memory.usedBytes < 0.1 * MiB, `${status.memory.usedBytes} bytes`)
    assert.equal(status.revision, revision)
  }
  await db.put('new', VALUE)
})

test('a store that is full of keys accepts an overwrite with a request id', async (t) => {
  const db = await memoryNode(t, { limits: { memoryBytes: MiB } })
  await db.put('large', 'v'.repeat(MiB - 5000))
  await assert.rejects(async () => {
    for (let n = 0; n < 1000; n++) await db.put(`small/${n}`, 1)
  }, FULL)
  await db.put('small/0', 2, { requestId: 'overwrite' })
})
