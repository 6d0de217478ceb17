// Which calls wait for a write that is in a tap, and which pass it.

import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { type OperationCall, definePlugin } from '../../../engine/plugin.ts'
import type { Concord, Store } from '../../../runtime/index.ts'
import { type TestCluster, testCluster } from '../../../runtime/testing/index.ts'
import { slowTap } from '../../support/slow-tap.ts'
import { call, declared, pluginOf } from '../plugin-host/surfaces.ts'

const RULE = { limit: 5, window: 600 }

const writing = (more: object, run: (call: OperationCall) => unknown) =>
  declared({ effect: 'write', run, ...more })
const sample = pluginOf({
  pipelined: writing({ touches: 'all', order: 'pipelined' }, ({ space }) => space.put('own', 1)),
  afterWrites: writing({ touches: () => [], order: 'afterWrites' }, ({ space }) => space.put('own', 1)),
  everything: writing({ touches: 'all' }, ({ store }) => store.get('k')),
  tapped: writing({ touches: () => [{ key: 'k' }] }, async ({ store }) => store.put('k', 'wait 3000')),
})

/** @param inTap awaited by a tap for each put of the value `tapped`. It gets the plugin's store. */
async function start(
  t: TestContext,
  inTap?: (own: Store) => Promise<unknown>,
): Promise<{ cluster: TestCluster; db: Concord }> {
  const calling = definePlugin({
    name: 'calling',
    version: '1.0.0',
    apiVersion: 1,
    setup({ hooks, store }) {
      hooks.write.tap(({ writes: [write] }) =>
        write?.op === 'put' && write.value === 'tapped'
          ? Promise.resolve().then(async () => void (await inTap!(store)))
          : undefined,
      )
      return store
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
  const { db } = await cluster.leader()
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

test('a tap that never answers delays messages and calls on its key until its write fails, and no others', async (t) => {
  const { cluster, db } = await start(t, () => new Promise(() => undefined))
  const stuck = assert.rejects(db.put('k', 'tapped', { timeoutMs: 4000 }), {
    code: 'TIMEOUT',
    outcome: 'not-applied',
  })
  const next = db.put('k', 'next')
  const message = db.publish('c', 1)
  const removal = db.deleteWhere({ prefix: 'k' })
  assert.ok((await timeOf(cluster, db.put('other', 1))) < 20)
  await stuck
  assert.ok((await next).revision < (await message).revision)
  assert.equal((await removal).deleted, 1)
})

test('a message that cannot follow a write in a tap by its deadline is not sent', async (t) => {
  const { db } = await start(t)
  const put = db.put('k', 'wait 3000')
  const message = call(db, 'pubsub.publish', { channel: 'c', message: 1, timeoutMs: 2000 })
  await assert.rejects(message, { code: 'TIMEOUT' })
  assert.equal((await put).revision, (await db.put('other', 1)).revision - 1)
})

test('a tap writes and publishes through the store of its plugin without a delay', async (t) => {
  const { cluster, db } = await start(t, (own) => Promise.all([own.put('k', 1), own.publish('c', 1)]))
  assert.ok((await timeOf(cluster, db.put('k', 'tapped'))) < 100)
})

test("a tap may use its plugin's store while a message, an operation and a release wait for it", async (t) => {
  const { cluster, db } = await start(t, async (own) => {
    await own.put('u/k', 0)
    await own.put('u/own', { n: 1 })
    await own.putIf('u/own', { n: 2 }, { expected: { n: 1 } })
    await own.deleteWhere({ prefix: 'u/' })
    await (await own.lock('own')).release()
  })
  await db.indexes.create({ name: 'n', prefix: 'u/', path: 'n', unique: true })
  const lock = await db.lock('l')
  const calls = [
    db.put('u/k', 'tapped'),
    db.publish('c', 2),
    db.deleteWhere({ prefix: 'u/' }),
    lock.release(),
  ]
  assert.ok((await timeOf(cluster, Promise.all(calls))) < 100)
})

test("a tap may use its plugin's store for a write that came through that store", async (t) => {
  const { cluster, db } = await start(t, (own) =>
    Promise.all([own.put('u/own', { n: 1 }), own.publish('c', 1)]),
  )
  await db.indexes.create({ name: 'n', prefix: 'u/', path: 'n', unique: true })
  assert.ok((await timeOf(cluster, (db.plugin('calling' as never) as Store).put('u/k', 'tapped'))) < 100)
})

test('an operation that reads first waits for no unrelated write in a tap', async (t) => {
  const { cluster, db } = await start(t)
  const earlier = [db.put('a/1', 1), db.put('k', 'wait 3000'), db.put('a/2', 'wait 50')]
  const removal = db.deleteWhere({ prefix: 'a/' })
  assert.ok((await timeOf(cluster, removal)) < 100)
  assert.equal((await removal).deleted, 2)
  await Promise.all(earlier)
})

test('an operation whose own write is in a tap delays no unrelated write', async (t) => {
  const { cluster, db } = await start(t)
  const earlier = [call(db, 'tapped'), db.put('k', 'last')]
  assert.ok((await timeOf(cluster, db.put('other', 1))) < 20)
  await Promise.all(earlier)
  assert.equal(await db.get('k'), 'last')
})

test('an operation on all keys sees a write in a tap, and not a later one', async (t) => {
  const { db } = await start(t)
  const [, seen] = await Promise.all([db.put('k', 'wait 3000'), call(db, 'everything'), db.put('k', 'last')])
  assert.equal(seen, 'wait 3000')
})

test('a pipelined operation on all keys follows a write in a tap, and later writes follow it', async (t) => {
  const { db } = await start(t)
  await call(db, 'pipelined')
  const [put, own, later] = await Promise.all([
    db.put('k', 'wait 3000'),
    call(db, 'pipelined'),
    db.put('other', 1),
  ])
  assert.ok(put.revision < Object(own).revision && Object(own).revision < later.revision)
})

test('an operation with afterWrites follows a write in a tap, and unrelated writes pass both', async (t) => {
  const { db } = await start(t)
  await call(db, 'afterWrites')
  const [put, own, later] = await Promise.all([
    db.put('k', 'wait 3000'),
    call(db, 'afterWrites'),
    db.put('other', 1),
  ])
  assert.ok(later.revision < put.revision && put.revision < Object(own).revision)
})

test('an operation on all keys that times out behind a tap does not hold up later calls', async (t) => {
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
