// `db.compactHistory`. test/system/contract and test/system/rights run it on every surface.
import assert from 'node:assert/strict'
import { readdir, readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { inspect } from 'node:util'
import { definePlugin } from '../../../engine/plugin.ts'
import type { Config, Store } from '../../../runtime/index.ts'
import { type TestCluster, testCluster } from '../../../runtime/testing/index.ts'
import { keeper, plainOf, readTo } from '../../engine/change-log/node.ts'
import { fileNode, memoryNode, temporary } from '../../support/node.ts'
import { holdTimeDuringRealWork } from '../../support/real-work.ts'
import { memoryPlace } from '../backup/memory-place.ts'
import { untilEnd } from './store.ts'

holdTimeDuringRealWork()

const key = 'config/database'
const SECRET = 'hunter2'
const plugins = { 'event-stream': true }

/** Returns the revisions at which the secret was stored and replaced. */
async function storeByMistake(db: Store): Promise<[stored: number, replaced: number]> {
  return [(await db.put(key, SECRET)).revision, (await db.put(key, 'see the vault')).revision]
}

async function assertForgotten(db: Store, [stored, replaced]: [number, number]): Promise<void> {
  for (const after of [0, stored])
    await assert.rejects(untilEnd(db, { after, previous: true }), { code: 'COMPACTED' })
  for (const before of [undefined, replaced + 1, replaced]) {
    const page = await db.history({ key, before, consistency: 'eventual' })
    assert.doesNotMatch(inspect(page, { depth: null }), /hunter2/)
  }
  await assert.rejects(db.revert({ key, revision: stored }), { code: 'COMPACTED' })
}

async function threeNodes(t: TestContext, config: Config = {}) {
  const cluster: TestCluster = await testCluster({
    config: { plugins, snapshot: { keepBytes: 0 }, ...config },
  })
  t.after(() => cluster.close())
  const leader = await cluster.leader()
  const [follower, other] = cluster.nodes.filter(({ name }) => name !== leader.name)
  return { cluster, db: leader.db, follower: follower!, other: other! }
}

test('the change at the revision goes with its previous value, and later changes stay as they were', async (t) => {
  const kept = keeper()
  const db = await memoryNode(t, { use: [kept.plugin], plugins: { ...plugins, keeper: true } as never })
  // One entry, which the compaction has to divide.
  const [stored, { revision }] = await Promise.all([
    db.put(key, SECRET),
    db.put(key, 'see the vault'),
    db.put(key, { later: 1n }, { ttl: 60, requestId: 'later' }),
    db.putMany(['ü', 'b'].map((each) => ({ key: each, value: Buffer.from(each) }))),
  ])
  await db.touch('b', 30)
  await db.increment('count')
  await db.delete('b', { requestId: 'gone' })
  const end = await db.put('end', 1)
  const later = async () => (await readTo(kept.log, revision, end.revision)).map(plainOf)
  const before = await later()

  assert.deepEqual(await db.compactHistory({ revision }), { revision, unreached: [] })
  await assertForgotten(db, [stored.revision, revision])
  assert.deepEqual(await later(), before)
  const { oldest, earliest } = await db.history({ key })
  assert.deepEqual([oldest, earliest], [revision, { revision, value: 'see the vault' }])
  await db.compactHistory({ revision: 1 })
  assert.equal((await db.history({ key })).oldest, revision)
})

test('a revision that the store has not reached, or that is undefined, deletes nothing', async (t) => {
  const db = await memoryNode(t, { plugins })
  const [, revision] = await storeByMistake(db)
  const message = /revision: found 3, expected a revision up to that of the store, 2/
  await assert.rejects(db.compactHistory({ revision: revision + 1 }), { code: 'INVALID_ARGUMENT', message })
  await assert.rejects(db.compactHistory({ revision: undefined as never }), { code: 'INVALID_ARGUMENT' })
  assert.equal((await db.history({ key })).changes.length, 2)
})

test('the files of the change log lose the bytes, also after a replay', async (t) => {
  const dir = await temporary(t)
  const changes = join(dir, 'data', 'changes')
  const hasSecret = async (): Promise<boolean> => {
    const files = await Promise.all((await readdir(changes)).map((name) => readFile(join(changes, name))))
    return files.some((bytes) => bytes.includes(SECRET))
  }
  const first = await fileNode(t, dir, { plugins })
  await first.put(key, SECRET)
  await first.cluster.snapshot()
  assert.equal(await hasSecret(), true)
  const revisions = await storeByMistake(first)
  for (const value of [1, 'x'.repeat(140_000), 3]) await first.put('kept', value)
  await first.compactHistory({ revision: revisions[1] })
  assert.equal(await hasSecret(), false)
  await first.close()

  for (let start = 0; start < 2; start++) {
    const db = await fileNode(t, dir, { plugins })
    await assertForgotten(db, revisions)
    assert.equal((await db.history({ key: 'kept' })).changes.length, 3)
    await db.cluster.snapshot()
    assert.equal(await hasSecret(), false)
    await db.close()
  }
})

test('watches and mirrors that keep up continue on every member, and one that has stopped reading ends', async (t) => {
  const { cluster, db, follower } = await threeNodes(t)
  const stalled = follower.db.watch({ after: 0 })
  await stalled.next()
  await db.put('first', 1)
  await stalled.next()
  for (const node of cluster.nodes) await node.db.get('first')
  const selections = [{}, { prefix: 'e' }]
  const watches = cluster.nodes.flatMap((node) => selections.map((options) => untilEnd(node.db, options)))
  const mirror = await follower.db.mirror({ prefix: 'n' })
  await storeByMistake(db)
  let count = 0
  let isOver = false
  const writing = (async () => {
    // A bound, because a compaction waits a second for the stalled watch.
    while (!isOver && count < 150) await db.put('n', ++count)
  })()
  for (let round = 0; round < 3; round++) await cluster.nodes[round]!.db.compactHistory()
  isOver = true
  await writing
  await mirror.reached((await db.put('end', 1)).revision)
  const lengths = (await cluster.settle(Promise.all(watches))).map(
    (all) => all.flatMap((one) => one.changes).length,
  )
  assert.deepEqual(lengths, [count + 3, 1, count + 3, 1, count + 3, 1])
  assert.equal(mirror.get('n'), count)
  await assert.rejects(stalled.next(), { code: 'COMPACTED' })
})

test('a watch resumes after the last change that it has seen, however often the history is compacted', async (t) => {
  const db = await memoryNode(t, { plugins })
  const [, after] = await storeByMistake(db)
  await db.compactHistory()
  await db.compactHistory()
  await db.put('end', 1)
  assert.equal((await untilEnd(db, { after })).flatMap(({ changes }) => changes).length, 1)
})

for (const way of ['the log', 'a snapshot', 'a snapshot after a restore']) {
  test(`a member that was down serves nothing of it, and catches up by ${way}`, async (t) => {
    const place = memoryPlace()
    const config = { plugins: { ...plugins, backup: { place: () => place } } }
    const { cluster, db, follower, other } = await threeNodes(t, config)
    await db.put('first', 1)
    await db.compactHistory()
    const { name } = await db.backup.create()
    // The first restore of a cluster needs all members.
    await db.backup.restore({ name, prefix: 'none/' })
    const revisions = await storeByMistake(db)
    await other.db.get(key)
    await other.db.cluster.snapshot()
    await cluster.stop(other.name)
    await db.put('missed', 1)
    assert.deepEqual((await db.compactHistory()).unreached, [other.name])
    await cluster.settle(assertForgotten(follower.db, revisions))
    if (way.endsWith('restore')) await db.backup.restore({ name })
    await cluster.advance(5000)
    if (way !== 'the log') await db.cluster.snapshot()

    cluster.partition([other.name])
    await cluster.start(other.name)
    const early = [
      untilEnd(other.db, { after: revisions[0] - 1, previous: true }).catch(({ code }) => code as string),
      other.db.history({ key, consistency: 'eventual' }).then(({ changes }) => changes),
    ]
    await cluster.advance(1000)
    cluster.heal()
    assert.deepEqual(await cluster.settle(Promise.all(early)), ['COMPACTED', []])
    await cluster.settle(assertForgotten(other.db, revisions))
    assert.deepEqual((await db.compactHistory({ revision: revisions[1] })).unreached, [])
  })
}

test('a retry is not applied again, and does not get a value that was replaced', async (t) => {
  const db = await memoryNode(t, { plugins })
  await db.putMany([key, 'same'].map((each) => ({ key: each, value: SECRET })))
  const count = { op: 'increment', key: 'count' } as const
  const calls = [
    () => db.txn({ success: [{ op: 'get', key }, count] }, { requestId: 'read' }),
    () =>
      db.txn({ compare: [{ key, revision: 0 }], success: [], failure: [count] }, { requestId: 'conflict' }),
    () => db.txn({ success: [{ op: 'get', key: 'same' }, count] }, { requestId: 'current' }),
    () => db.increment('count', { requestId: 'sum' }),
  ]
  const first: unknown[] = []
  for (const call of calls) first.push(await call())
  await db.put(key, 'see the vault')
  await db.compactHistory()
  for (const call of calls.slice(0, 2))
    await assert.rejects(call(), {
      code: 'COMPACTED',
      outcome: 'unknown',
      message: /took effect at revision/,
    })
  assert.deepEqual([await calls[2]!(), await calls[3]!(), await db.get('count')], [...first.slice(2), 4])
})

test('a retry that a hook refuses does not get a value that was replaced', async (t) => {
  let isFrozen = false
  const freezing = definePlugin({
    name: 'freezing',
    version: '1.0.0',
    apiVersion: 1,
    setup: ({ hooks }) =>
      hooks.write.tap(() => {
        if (isFrozen) throw new Error('frozen')
      }),
  })
  const db = await memoryNode(t, { use: [freezing], plugins: { ...plugins, freezing: true } as never })
  await db.put(key, SECRET)
  const count = { op: 'increment', key: 'count' } as const
  const call = () => db.txn({ success: [{ op: 'get', key }, count] }, { requestId: 'read' })
  await call()
  await db.put(key, 'see the vault')
  await db.compactHistory()
  isFrozen = true
  await assert.rejects(call(), { code: 'COMPACTED', outcome: 'unknown' })
})

test('a member that restarts without a leader does not serve the deleted value from its snapshot', async (t) => {
  const { cluster, db, follower } = await threeNodes(t)
  await db.put(key, SECRET)
  await follower.db.get(key)
  await follower.db.cluster.snapshot()
  await db.put(key, 'see the vault')
  await db.compactHistory()
  await cluster.advance(1000)
  for (const { name } of cluster.nodes) cluster.crash(name)
  assert.equal((await cluster.start(follower.name)).db.local.get(key), 'see the vault')
})
