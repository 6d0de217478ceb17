// Without a leader every call rejects with NO_LEADER and the outcome not-applied.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ConcordError } from '../../../runtime/index.ts'
import type { Store } from '../../../engine/plugin.ts'
import { testCluster } from '../../../runtime/testing/index.ts'

const CALLS: Readonly<Record<string, (db: Store) => Promise<unknown>>> = {
  put: (db) => db.put('a', 1),
  get: (db) => db.get('a'),
  'putIf with a revision': (db) => db.putIf('a', 1, { ifRevision: 0 }),
  'putIf with a value that is expected': (db) => db.putIf('a', 1, { expected: 0 }),
  'putIf with a condition': (db) => db.putIf('a', 1, { condition: () => true }),
  'a transaction that reads': (db) => db.txn((tx) => tx.get('a')),
  'a transaction that writes': (db) => db.txn((tx) => tx.put('a', 1)),
  'a transaction as data': (db) => db.txn({ compare: [], success: [{ op: 'get', key: 'a' }] }),
  'cluster.promote': (db) => db.cluster.promote('n2'),
  'cluster.removeMember': (db) => db.cluster.removeMember('n2'),
  'cluster.transferLeadership': (db) => db.cluster.transferLeadership(),
}

test('without a leader every call rejects with NO_LEADER and the outcome not-applied', async () => {
  const t = await testCluster({ seed: 4 })
  try {
    t.crash('n2')
    t.crash('n3')
    const db = t.node('n1').db.with({ timeoutMs: 500 })
    // If n1 was the leader, it steps down first.
    await t.advance(3000)
    for (const [name, call] of Object.entries(CALLS)) {
      const error: unknown = await call(db).then(
        () => 'done',
        (reason: unknown) => reason,
      )
      assert.ok(ConcordError.is(error), `${name}: ${String(error)}`)
      assert.deepEqual([error.code, error.outcome], ['NO_LEADER', 'not-applied'], `${name}: ${error.message}`)
      assert.doesNotMatch(error.message, /the read/, `${name} reads first, which is not what was called`)
    }
  } finally {
    await t.close()
  }
})
