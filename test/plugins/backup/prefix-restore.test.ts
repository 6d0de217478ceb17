// The restore of a prefix ends the readers of that prefix, and nothing else.
import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'
import type { Concord, Config, Store, WatchOptions } from '../../../runtime/index.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { fileNode, memoryNode, temporary } from '../../support/node.ts'
import { holdTimeDuringRealWork } from '../../support/real-work.ts'
import { until } from '../../support/until.ts'
import { untilEnd } from '../event-stream/store.ts'
import { memoryPlace } from './memory-place.ts'

holdTimeDuringRealWork()

async function configOf(t: TestContext): Promise<Config> {
  return { plugins: { backup: { dir: await temporary(t) }, 'event-stream': true, coordination: true } }
}

/** Writes `order` before and after a restore of `config/`, then `end`. Returns the revision of the restore. */
async function restoreBetweenOrders(db: Concord): Promise<number> {
  await db.put('config/pool', 20)
  const { name } = await db.backup.create()
  await db.put('config/pool', 2000)
  await db.put('config/added', 1)
  await db.put('order', 'before')
  const { revision } = await db.backup.restore({ name, prefix: 'config/' })
  await db.put('order', 'after')
  await db.put('end', 'end')
  return revision!
}

const OUTSIDE = { keys: ['order', 'end'] }
const ALL_OUTSIDE = ['before', 'after', 'end']

const watched = async (db: Store, options: WatchOptions): Promise<unknown[]> =>
  (await untilEnd(db, options)).flatMap(({ changes }) => changes.map(({ value }) => value))

const endAt = (oldest: number) => (error: { code: string; message: string; details: { oldest: number } }) => {
  assert.deepEqual([error.code, error.details.oldest], ['COMPACTED', oldest])
  assert.match(error.message, /a restore at revision/)
  return true
}

async function assertOnlyPrefixEnds(db: Store, revision: number): Promise<void> {
  assert.deepEqual(await watched(db, { ...OUTSIDE, after: 0 }), ALL_OUTSIDE)
  await assert.rejects(watched(db, { prefix: 'config/', after: 0 }), endAt(revision))
  const other = await db.history({ key: 'order' })
  assert.deepEqual([other.changes.map(({ value }) => value), other.oldest], [['after', 'before'], 0])
  const { changes, oldest, earliest } = await db.history({ key: 'config/pool' })
  assert.deepEqual([changes, oldest, earliest], [[], revision, { revision, value: 20 }])
}

test('open watches end only if they select a key of the prefix', async (t) => {
  const db = await memoryNode(t, await configOf(t))
  const selections = [
    { name: 'a', prefix: 'order' },
    { name: 'b', glob: 'e*' },
    { name: 'c', key: 'config' },
  ]
  const outside = [OUTSIDE, { selections }].map((options) => watched(db, options))
  const end = watched(db, { prefix: 'e' })
  const overlapping = [{}, { prefix: 'conf' }, { prefix: 'config/p' }, { key: 'config/added' }]
  const ended = overlapping.map((options) => watched(db, options).catch((error: unknown) => error))
  const revision = await restoreBetweenOrders(db)
  assert.deepEqual(await Promise.all([...outside, end]), [ALL_OUTSIDE, ALL_OUTSIDE, ['end']])
  for (const error of await Promise.all(ended)) endAt(revision)(error as never)
})

test('the history of a restored key ends at the restore, and revert accepts both sides of it', async (t) => {
  const db = await memoryNode(t, await configOf(t))
  const revision = await restoreBetweenOrders(db)
  const key = 'config/pool'
  const removed = await db.history({ key: 'config/added' })
  assert.deepEqual(removed, { changes: [], current: 0, next: null, oldest: revision, beforeGap: revision })
  const { changes } = await db.history({ key, before: revision })
  await db.revert({ key, revision: changes[0]!.revision })
  const found = await db.history({ key })
  assert.deepEqual(
    [found.changes.map(({ value }) => value), found.earliest],
    [[2000], { revision, value: 20 }],
  )
  await db.revert({ key, revision })
  assert.equal(await db.get(key), 20)
})

test('locks, guards, transactions, iterators, request ids and mirrors of other keys continue', async (t) => {
  const db = await memoryNode(t, await configOf(t))
  const inside = await db.mirror({ prefix: 'config/' })
  const outside = await db.mirror({ prefix: 'order' })
  const lock = await db.lock('job', { ttl: 600 })
  const waiter = db.lock('job', { ttl: 600 })
  const counted = await db.increment('count', { requestId: 'once' })
  await db.putMany(Array.from({ length: 400 }, (_, at) => ({ key: `rows/${at}`, value: at })))
  const rows = db.entries({ prefix: 'rows/' })
  await rows.next()
  let runs = 0
  await db.txn(async (tx) => {
    tx.put('count', (await tx.get<number>('count'))! + 10)
    if (++runs === 1) await restoreBetweenOrders(db)
  })
  assert.deepEqual([runs, await db.increment('count', { requestId: 'once' })], [1, counted])
  assert.deepEqual([await db.get('count'), (await rows.toArray()).length], [11, 399])
  await db.put('guarded', 1, { guard: lock.guard })
  await lock.release()
  await (await waiter).release()
  await until('the mirrors are current', () => outside.get('order') === 'after' && inside.size === 1)
  assert.equal(inside.get('config/pool'), 20)
})

test('watches resume across the restore after a replay, and after a start from a snapshot', async (t) => {
  const dir = await temporary(t)
  const config = await configOf(t)
  const first = await fileNode(t, dir, config)
  const revision = await restoreBetweenOrders(first)
  await first.close()
  const replayed = await fileNode(t, dir, config)
  await assertOnlyPrefixEnds(replayed, revision)
  await replayed.cluster.snapshot()
  await replayed.close()
  await assertOnlyPrefixEnds(await fileNode(t, dir, config), revision)
})

test('a restore that is larger than the change log, and from another cluster, leaves other keys alone', async (t) => {
  const backup = { dir: await temporary(t) }
  const source = await memoryNode(t, { plugins: { backup } })
  for (let at = 0; at < 10; at++) await source.put(`config/${at}`, 'x'.repeat(100_000))
  const { name } = await source.backup.create()
  const db = await memoryNode(t, { plugins: { backup, 'event-stream': { retainBytes: 65_536 } } })
  await db.put('order', 'before')
  const { revision } = await db.backup.restore({ name, prefix: 'config/' })
  await db.put('order', 'after')
  await db.put('end', 'end')
  assert.ok(revision! > 1e9)
  assert.deepEqual(await watched(db, { ...OUTSIDE, after: 0 }), ALL_OUTSIDE)
  await assert.rejects(watched(db, { prefix: 'config/', after: 0 }), endAt(revision!))
})

test('followers pass the restore, also one that fetches the changes after a snapshot', async (t) => {
  const place = memoryPlace()
  const plugins = { backup: { place: () => place }, 'event-stream': true }
  const cluster = await testCluster({ config: { plugins, snapshot: { keepBytes: 0 } } })
  t.after(() => cluster.close())
  const leader = await cluster.leader()
  const [up, down] = cluster.nodes.filter(({ name }) => name !== leader.name)
  // The first restore of a cluster needs all members.
  await leader.db.backup.restore({ name: (await leader.db.backup.create()).name, prefix: 'none/' })
  await cluster.stop(down!.name)
  await cluster.advance(5000)
  const revision = await restoreBetweenOrders(leader.db)
  const { index } = await leader.db.cluster.snapshot()
  await cluster.start(down!.name)
  await cluster.until(async () => (await down!.db.status()).snapshotIndex >= index)
  const hasFetched = async () => (await down!.db.history({ key: 'order' })).oldest === 0
  await cluster.until(hasFetched)
  for (const { db } of [up!, down!]) await cluster.settle(assertOnlyPrefixEnds(db, revision))
  await cluster.stop(down!.name)
  await cluster.start(down!.name)
  await cluster.until(hasFetched)
  await cluster.settle(assertOnlyPrefixEnds(down!.db, revision))
})
