/** Bounds on the memory that legal changes can make a watch take. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { api } from '../../support/http-api.ts'
import { memoryNode } from '../../support/node.ts'
import { short, untilEnd } from './store.ts'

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

test('deleting more than 64 MiB at once costs only the previous values of these keys', async (t) => {
  const db = await memoryNode(t, { plugins: { 'event-stream': true } })
  const keys = Array.from({ length: 75 }, (_, n) => `pages/${n}`)
  for (const key of keys) await db.put(key, new Uint8Array(1_000_000))
  const { revision: after } = await db.put('flag', 'on')
  const unrelated = untilEnd(db, { keys: ['flag', 'end'], previous: true, after })
  await db.deleteMany([...keys, 'flag'])
  await db.put('end', 1)

  assert.equal((await unrelated).flatMap(({ changes }) => changes)[0]!.previous, 'on')
  assert.partialDeepStrictEqual((await db.history({ key: 'flag' })).changes, [
    { type: 'delete' },
    { value: 'on' },
  ])
  assert.deepEqual(
    short(await untilEnd(db, { after })).slice(0, -2),
    keys.map((key) => `${after + 1} delete ${key}`),
  )
  await assert.rejects(untilEnd(db, { after, previous: true }), {
    code: 'COMPACTED',
    details: { field: 'previous', after, oldest: after + 1 },
  })
  const reloaded = await untilEnd(db, { after, previous: true, snapshot: true })
  assert.ok(reloaded.some(({ snapshot }) => snapshot === 'begin'))

  // Retention has dropped the put of the first page, and still has that of the last.
  const { changes, earliest } = await db.history({ key: 'pages/0' })
  assert.deepEqual([changes.map(({ type }) => type), earliest], [['delete'], undefined])
  await assert.rejects(db.revert({ key: 'pages/0', revision: after - 75 }), { code: 'COMPACTED' })
  assert.equal((await db.revert({ key: 'pages/74', revision: after - 1 })).ok, true)
})

test('touching more than 64 MiB at once costs only the values of these touches', async (t) => {
  const db = await memoryNode(t, { plugins: { 'event-stream': { keep: { prefixes: ['pages/74'] } } } })
  const keys = Array.from({ length: 75 }, (_, n) => `pages/${n}`)
  for (const key of keys) await db.put(key, new Uint8Array(1_000_000))
  const { revision: after } = await db.put('flag', 'on')
  const { revision } = await db.txn({
    success: [...keys, 'flag'].map((key) => ({ op: 'touch' as const, key, ttl: 3600 })),
  })
  await db.put('end', 1)

  const unrelated = await untilEnd(db, { keys: ['flag', 'end'], after: after - 1 })
  assert.deepEqual(
    unrelated.flatMap(({ changes }) => changes.map(({ value }) => value)),
    ['on', 'on', 1],
  )
  await assert.rejects(untilEnd(db, { after }), {
    code: 'COMPACTED',
    details: { field: 'value', after: revision - 1, oldest: revision },
  })
  const reloaded = await untilEnd(db, { keys: ['pages/0', 'end'], after, snapshot: true })
  assert.ok(reloaded.some(({ snapshot }) => snapshot === 'begin'))

  const { changes } = await db.history({ key: 'pages/74' })
  assert.deepEqual(
    changes.map((change) => [change.type, 'value' in change]),
    [
      ['touch', false],
      ['put', true],
    ],
  )
  await assert.rejects(db.revert({ key: 'pages/74', revision }), { code: 'COMPACTED' })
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
