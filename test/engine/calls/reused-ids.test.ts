// A request id that is reused for another call is refused, whether or not a plugin has a `write` hook.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { definePlugin } from '../../../engine/plugin.ts'
import type { Store, TxnRequest } from '../../../runtime/index.ts'
import { memoryNode } from '../../support/node.ts'

/** Rewrites each attempt differently, as encryption does. */
const salting = definePlugin({
  name: 'salting',
  version: '1.0.0',
  apiVersion: 1,
  setup: ({ hooks }) => {
    let salt = 0
    hooks.write.tap(({ writes }) => ({
      writes: writes.map((write) => (write.op === 'put' ? { ...write, value: salt++ } : write)),
    }))
  },
})

type Call = (db: Store, requestId: string) => Promise<unknown>

const txn =
  (request: TxnRequest): Call =>
  (db, requestId) =>
    db.txn(request, { requestId })
const put = { op: 'put', key: 'k', value: { n: 1 } } as const
const get = (key: string) => ({ op: 'get', key }) as const
const putIf =
  (ifRevision: number): Call =>
  (db, requestId) =>
    db.putIf('k', 1, { ifRevision, requestId })
const deleteIf =
  (ifRevision: number): Call =>
  (db, requestId) =>
    db.deleteIf('a', { ifRevision, requestId })

const PAIRS: Record<string, readonly [Call, Call]> = {
  'the key of a get': [txn({ success: [get('a'), put] }), txn({ success: [get('b'), put] })],
  'the place of a get': [txn({ success: [get('k'), put] }), txn({ success: [put, get('k')] })],
  'a comparison': [txn({ success: [put] }), txn({ compare: [{ key: 'a', revision: 0 }], success: [put] })],
  'the branch of a write': [txn({ success: [put] }), txn({ success: [], failure: [put] })],
  'the revision of putIf': [putIf(0), putIf(9)],
  'the revision of deleteIf': [deleteIf(1), deleteIf(9)],
}

for (const [difference, [first, second]] of Object.entries(PAIRS)) {
  test(`beside a write hook, a call that differs in ${difference} is no retry`, async (t) => {
    const db = await memoryNode(t, { use: [salting], plugins: { salting: true } as never })
    assert.equal((await db.put('a', 'A')).revision, 1)
    const result = await first(db, 'same')
    await assert.rejects(second(db, 'same'), { code: 'REQUEST_ID_REUSED' })
    assert.deepEqual(await first(db, 'same'), result)
  })
}
