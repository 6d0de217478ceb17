/** Bounds on the memory that legal changes can make a watch take. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { api } from '../../support/http-api.ts'
import { memoryNode } from '../../support/node.ts'

const MiB = 2 ** 20

test('a batch of compressed values above 256 MiB is reported instead of decoded', async (t) => {
  const db = await memoryNode(t, {
    limits: { valueBytes: 16 * MiB },
    plugins: { 'event-stream': true, compression: true },
  })
  const keys = Array.from({ length: 17 }, (_, n) => `k${n}`)
  for (const key of keys) await db.put(key, 'x'.repeat(16 * MiB - 5))
  const [first] = await db.deleteMany(keys)
  const { revision } = first!
  const watch = db.watch({ after: revision - 1, previous: true })
  await watch.next()
  await assert.rejects(watch.next(), {
    code: 'COMPACTED',
    details: { after: revision - 1, oldest: revision, bytes: 272 * MiB, maxUncompressedBytes: 256 * MiB },
  })
})

test('a long poll ends at about 4 MiB, and the next one continues there', async (t) => {
  const { db, call } = await api(t, {}, { plugins: { 'event-stream': true } })
  for (let n = 0; n < 7; n++) await db.put(`k${n}`, 'x'.repeat(1_000_000))
  const keys: string[] = []
  for (let after = 0; keys.length < 7;) {
    const { data } = (await call('GET', `/api/v1/watch?wait=5m&after=${after}`)).body
    assert.ok(data.batches.length <= 5, `${data.batches.length} batches`)
    for (const { changes } of data.batches) keys.push(changes[0].key)
    after = data.revision
  }
  assert.equal(keys.join(), 'k0,k1,k2,k3,k4,k5,k6')
})
