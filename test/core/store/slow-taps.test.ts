// Which calls wait for a write that is in a tap, and which pass it.

import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { definePlugin } from '../../../core/plugin.ts'
import type { Store } from '../../../runtime/index.ts'
import { type TestCluster, testCluster } from '../../../runtime/testing/index.ts'
import { slowTap } from '../../support/slow-tap.ts'

const RULE = { limit: 5, window: 600 }

/** @param inTap awaited by a tap for each put of the value `tapped`. It gets the plugin's store and the application's. */
async function start(
  t: TestContext,
  inTap?: (own: Store, db: Store) => Promise<unknown>,
): Promise<{ cluster: TestCluster; db: Store }> {
  const calling = definePlugin({
    name: 'calling',
    version: '1.0.0',
    apiVersion: 1,
    setup({ hooks, store }) {
      hooks.write.tap(({ writes: [write] }) =>
        write?.op === 'put' && write.value === 'tapped'
          ? Promise.resolve().then(async () => void (await inTap!(store, db)))
          : undefined,
      )
    },
  })
  const plugins = { 'slow-tap': true, calling: true, coordination: true, 'event-stream': true, query: true }
  const cluster = await testCluster({ nodes: 1, config: { use: [slowTap, calling], plugins } })
  t.after(() => cluster.close())
  const db: Store = (await cluster.leader()).db
  await Promise.all([db.publish('c', 0), db.limit('first', RULE)])
  return { cluster, db }
}

/** The simulated milliseconds until the call has succeeded. */
async function timeOf(cluster: TestCluster, call: Promise<unknown>): Promise<number> {
  const began = cluster.now
  await call
  return cluster.now - began
}

test('a compare neither passes a write in a tap, nor is passed while it is in one', async (t) => {
  const { db } = await start(t)
  const ifAbsent = (key: string, value: string) =>
    db.txn({ compare: [{ key, revision: 0 }], success: [{ op: 'put', key: `${key}/copy`, value }] })
  const [, after, before] = await Promise.all([
    db.put('a', 'wait 50'),
    ifAbsent('a', 'x'),
    ifAbsent('b', 'wait 50'),
    db.put('b', 1),
  ])
  assert.deepEqual([after.succeeded, before.succeeded], [false, true])
})

test('the release of a lock waits for a guarded write in a tap, and its renewals do not', async (t) => {
  const { db } = await start(t)
  const lock = await db.lock('report', { ttl: 2 })
  await db.put('k', 'wait 4000', { guard: lock.guard })
  await Promise.all([db.put('k', 'wait 50', { guard: lock.guard }), lock.release()])
  assert.equal(await db.get('k'), 'wait 50')
})

test('a command of a slice waits for a write to the key of its guard', async (t) => {
  const { db } = await start(t)
  const guarded = db.with({ guard: { key: 'g', createRevision: (await db.put('g', 1)).revision } })
  await guarded.limit('k', RULE)
  await Promise.all([
    db.put('g', 'wait 50'),
    db.delete('g'),
    assert.rejects(guarded.limit('k', RULE), { code: 'GUARD_FAILED' }),
  ])
})

test('the first Buffer of a cluster keeps its place behind a tap', async (t) => {
  const { db } = await start(t)
  await Promise.all([db.put('k', 'wait 50'), db.put('k', Buffer.from('b')), db.put('k', 'last')])
  assert.equal(await db.get('k'), 'last')
})

test('a tap that never answers delays messages, and writes behind an operation, for only a second', async (t) => {
  const { cluster, db } = await start(t, () => new Promise(() => undefined))
  const stuck = assert.rejects(db.put('k', 'tapped', { timeoutMs: 4000 }), {
    code: 'TIMEOUT',
    outcome: 'not-applied',
  })
  const next = db.put('k', 'next')
  const messageMs = await timeOf(cluster, db.publish('c', 1))
  assert.ok(messageMs >= 1000 && messageMs < 1200, `${messageMs} ms`)
  const [put, message] = await Promise.all([db.put('other', 'wait 50'), db.publish('c', 2)])
  assert.ok(put.revision < message.revision)
  const removal = db.deleteWhere({ prefix: 'k' })
  assert.ok((await timeOf(cluster, db.put('other', 1))) < 1500)
  await Promise.all([stuck, next])
  assert.equal((await removal).deleted, 1)
})

test('a tap writes and publishes through the store of its plugin without a delay', async (t) => {
  const { cluster, db } = await start(t, (own) => Promise.all([own.put('k', 1), own.publish('c', 1)]))
  assert.ok((await timeOf(cluster, db.put('k', 'tapped'))) < 100)
})

test('a tap may publish through the store whose write waits for it', async (t) => {
  const { db } = await start(t, (_, store) => store.publish('c', 1))
  await Promise.all([db.put('k', 'tapped'), db.publish('c', 2)])
  assert.equal(await db.get('k'), 'tapped')
})
