// Equal calls of a plugin's operation at once do not each repeat the work of the others.

import assert from 'node:assert/strict'
import fs from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import { test, type TestContext } from 'node:test'
import { definePlugin } from '../../engine/plugin.ts'
import { memoryNode, temporary } from '../support/node.ts'

const times = <T>(count: number, call: (at: number) => Promise<T>): Promise<T[]> =>
  Promise.all(Array.from({ length: count }, (_, at) => call(at)))

/** How often a directory is listed during `work`. */
async function listingsIn(t: TestContext, work: () => Promise<unknown>): Promise<number> {
  const { mock } = t.mock.method(fs.promises, 'readdir')
  syncBuiltinESMExports()
  try {
    await work()
    return mock.callCount()
  } finally {
    mock.restore()
    syncBuiltinESMExports()
  }
}

/** A plugin that counts the permissions that commands and calls need. */
function counting() {
  const seen = { count: 0 }
  const plugin = definePlugin({
    name: 'counting',
    version: '1.0.0',
    apiVersion: 1,
    setup: ({ hooks }) => hooks.authorize.tap(({ access }) => void (seen.count += access.length)),
  })
  return { seen, plugin }
}

test('20 resets of one prefix at once reset each counter once', async (t) => {
  const { seen, plugin } = counting()
  const db = await memoryNode(t, { use: [plugin], plugins: { counting: true, coordination: true } } as never)
  await times(100, (at) => db.limit(`ip/${at}`, { limit: 1, window: 600 }))
  seen.count = 0
  const results = await times(20, () => db.limits.resetPrefix({ prefix: 'ip/' }))
  assert.equal(results[0]!.count, 100)
  assert.ok(seen.count >= 100 && seen.count < 300, `${seen.count} permissions were checked`)
})

test('of 20 equal calls of deleteWhere at once, the first deletes all keys, and the others find none', async (t) => {
  const { seen, plugin } = counting()
  const db = await memoryNode(t, { use: [plugin], plugins: { counting: true, query: true } } as never)
  await times(100, (at) => db.put(`old/${at}`, at))
  seen.count = 0
  const [first, ...others] = await times(20, () => db.deleteWhere({ prefix: 'old/' }))
  const none = await db.deleteWhere({ prefix: 'old/' })
  assert.equal(first!.deleted, 100)
  for (const other of others) assert.deepEqual(other, none)
  assert.ok(seen.count >= 100 && seen.count < 400, `${seen.count} permissions were checked`)
})

test('restores at once all succeed, and listings and cleanups at once share their work', async (t) => {
  const db = await memoryNode(t, { plugins: { backup: { dir: await temporary(t) } } })
  await db.put('a', 1)
  await db.backup.create()
  const { name } = await db.backup.create()
  const reports = await times(12, () => db.backup.restore({ name }))
  assert.equal(new Set(reports.map(({ revision }) => revision)).size, 12)
  const one = await listingsIn(t, () => db.backup.list())
  const many = await listingsIn(t, () => times(20, () => db.backup.list()))
  assert.ok(one > 0 && many <= 2 * one, `${many} listings, and ${one} for one call`)
  const cleaned = await times(5, () => db.backup.cleanup({ keepCount: 1, keepDays: 0 }))
  assert.equal(cleaned.flatMap(({ removed }) => removed).length, 1)
})

test('verifications of the audit log at once share their reading', async (t) => {
  const db = await memoryNode(t, { plugins: { 'audit-log': { dir: await temporary(t) } } })
  await db.put('a', 1)
  const one = await listingsIn(t, () => db.audit.verify())
  const many = await listingsIn(t, () => times(20, () => db.audit.verify()))
  assert.ok(one > 0 && many <= 4 * one, `${many} listings, and ${one} for one call`)
})

test('a page of locks does not read the locks behind it, and is in the order of the names', async (t) => {
  const reads = { count: 0 }
  const plugin = definePlugin({
    name: 'reading',
    version: '1.0.0',
    apiVersion: 1,
    setup: ({ hooks }) => hooks.authorize.tap((request) => void (request.visible = () => ++reads.count > 0)),
  })
  const db = await memoryNode(t, { use: [plugin], plugins: { reading: true, coordination: true } } as never)
  const hold = (prefix: string) =>
    db.putMany(
      Array.from({ length: 500 }, (_, at) => ({ key: `locks/${prefix}${at}/id`, value: { permits: 1 } })),
    )
  await Promise.all(['a-', 'a.', 'b', 'c', 'd', 'e', 'f', 'g', 'h', 'i'].map(hold))
  await db.put('locks/a/id', { permits: 1 })
  const names = (await db.locks.list({ limit: 2 })).map(({ name }) => name)
  assert.deepEqual(names, ['a', 'a-0'])
  assert.ok(reads.count > 1000 && reads.count < 4000, `${reads.count} of 5001 tickets were read`)
})
