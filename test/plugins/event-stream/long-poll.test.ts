/** A long poll whose watch cannot get all changes. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { WatchBatch } from '../../../runtime/index.ts'
import { api } from '../../support/http-api.ts'

interface Answer {
  readonly data: { readonly batches: readonly WatchBatch[]; readonly revision: number }
}

test('an oversized batch becomes a snapshot, and the position advances', async (t) => {
  const { db, call } = await api(t, {}, { plugins: { 'event-stream': true } })
  const { revision: before } = await db.put('before', 1)
  await db.putMany(Array.from({ length: 20 }, (_, i) => ({ key: `k${i}`, value: 'x'.repeat(1000) })))
  const { revision } = await db.put('end', 1)
  const query = `snapshot=true&maxBatchBytes=10000&wait=1m&after=${before}`
  const { data } = (await call('GET', `/api/v1/watch?${query}`)).body as Answer
  assert.deepEqual([data.batches[0]?.snapshot, data.revision], ['begin', revision])
  assert.equal(data.batches.flatMap(({ changes }) => changes).length, 22)
})

test('a short poll moves past the changes of other keys', async (t) => {
  const { db, call } = await api(t, {}, { plugins: { 'event-stream': true } })
  for (const wait of ['1ms', '200ms']) {
    const { revision } = await db.put('other', wait)
    const { body } = await call('GET', `/api/v1/watch?prefix=quiet/&wait=${wait}&after=${revision - 1}`)
    assert.deepEqual((body as Answer).data, { batches: [], revision })
  }
})
