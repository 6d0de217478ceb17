// Which calls wait for a write that is in a tap, and which pass it.

import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { type OperationCall, definePlugin } from '../../../engine/plugin.ts'
import type { Store } from '../../../runtime/index.ts'
import { type TestCluster, testCluster } from '../../../runtime/testing/index.ts'
import { slowTap } from '../../support/slow-tap.ts'
import { call, declared, pluginOf } from '../plugin-host/surfaces.ts'

const RULE = { limit: 5, window: 600 }

const writing = (more: object, run: (call: OperationCall) => unknown) =>
  declared({ effect: 'write', run, ...more })
const sample = pluginOf({
  pipelined: writing({ order: 'pipelined' }, ({ space }) => space.put('own', 1)),
  undeclared: writing({}, ({ store }) => store.get('k')),
  tapped: writing({ touches: () => [{ key: 'k' }] }, async ({ store }) => store.put('k', 'wait 3000')),
})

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
  const plugins = {
    'slow-tap': true,
    calling: true,
    sample: true,
    coordination: true,
    'event-stream': true,
    query: true,
  }
  const cluster = await testCluster({
    nodes: 1,
    config: { use: [slowTap, calling, sample], plugins },
  })
  t.after(() => cluster.close())
  const db: Store = (await cluster.leader()).db
  await Promise.all([db.publish('c', 0), db.limit('first', RULE)])
  return { cluster, db }
}

/** The simulated milliseconds until the call has succeeded. */
async function timeOf(cluster: TestCluster, result: Promise<unknown>): Promise<number> {
  const began = cluster.now
  await result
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

test('an operation that reads first waits for no unrelated write in a tap', async (t) => {
  const { cluster, db } = await start(t)
  const earlier = [db.put('a/1', 1), db.put('k', 'wait 3000'), db.put('a/2', 'wait 50')]
  const removal = db.deleteWhere({ prefix: 'a/' })
  assert.ok((await timeOf(cluster, removal)) < 100)
  assert.equal((await removal).deleted, 2)
  await Promise.all(earlier)
})

test('an operation whose own write is in a tap delays unrelated writes for only a second', async (t) => {
  const { cluster, db } = await start(t)
  const earlier = [call(db, 'tapped'), db.put('k', 'last')]
  assert.ok((await timeOf(cluster, db.put('other', 1))) < 1200)
  await Promise.all(earlier)
  assert.equal(await db.get('k'), 'last')
})

test('an undeclared operation sees a write in a tap, and delays other writes for only a second', async (t) => {
  const { cluster, db } = await start(t)
  const earlier = Promise.all([db.put('k', 'wait 3000'), call(db, 'undeclared')])
  assert.ok((await timeOf(cluster, db.put('other', 1))) < 1200)
  assert.equal((await earlier)[1], 'wait 3000')
})

test('a pipelined operation without touches follows a write in a tap, but waits for only a second', async (t) => {
  const { cluster, db } = await start(t)
  await call(db, 'pipelined')
  const [put, own] = await Promise.all([db.put('k', 'wait 50'), call(db, 'pipelined')])
  assert.ok(put.revision < Object(own).revision)
  const earlier = [db.put('k', 'wait 3000'), call(db, 'pipelined'), db.put('k', 'last')]
  assert.ok((await timeOf(cluster, db.put('other', 1))) < 1200)
  await Promise.all(earlier)
  assert.equal(await db.get('k'), 'last')
})

test('an operation without declared keys that times out behind a tap does not hold up later calls', async (t) => {
  const tapEnd = Promise.withResolvers<void>()
  const { db } = await start(t, () => tapEnd.promise)
  const tapped = db.txn({
    compare: [{ key: 'a', revision: 0 }],
    success: [{ op: 'put', key: 'b', value: 'tapped' }],
  })
  await assert.rejects(call(db.with({ timeoutMs: 50 }), 'pipelined'), { code: 'TIMEOUT' })
  const later = [db.publish('c', 1), call(db, 'pipelined')]
  tapEnd.resolve()
  await Promise.all([tapped, ...later])
})
