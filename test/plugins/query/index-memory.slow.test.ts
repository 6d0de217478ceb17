// The entries of indexes count towards the memory quota, and an index that is too large does not end the process.
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { promisify } from 'node:util'
import type { Store } from '../../../runtime/index.ts'
import { stopSystemClock } from '../../support/clock.ts'
import { fileNode, memoryNode, temporary } from '../../support/node.ts'

const MiB = 1024 * 1024
const plugins = { query: true } as const
const QUOTA = { plugins, limits: { memoryBytes: 4 * MiB } }
const TAGS = { name: 'tags', prefix: 'item/', path: 'tags', multi: true }

/** Each entry of this key takes about 1 KiB. */
const longKey = (n: number): string => `item/long/${n}/`.padEnd(1000, 'k')
const tagged = (length: number, from = 0) => ({ tags: Array.from({ length }, (_, at) => from + at) })
const usedBy = async (db: Store): Promise<number> => (await db.status()).memory.usedBytes
const countTag = (db: Store, has: number): Promise<number> =>
  db.count({ prefix: 'item/', where: { path: 'tags', has } })

test('entries count from their write on, and no longer after their delete', async (t) => {
  const db = await memoryNode(t, { plugins })
  await db.indexes.create(TAGS)
  const empty = await usedBy(db)
  for (const length of [500, 3000, 1000]) {
    for (const n of [1, 2, 3]) await db.put(longKey(n), tagged(length, length))
    const pending = await usedBy(db)
    assert.ok(pending > 3000 * length && pending < 3300 * length, `${pending} bytes`)
    assert.deepEqual([await countTag(db, length), await countTag(db, 2 * length)], [3, 0])
    await db.indexes.rebuild({ name: 'tags' })
    assert.equal(await usedBy(db), pending)
  }
  await db.deleteMany([1, 2, 3].map(longKey))
  assert.equal(await usedBy(db), empty)
})

test('a burst of small writes with large entries stays within the quota', async (t) => {
  const db = await memoryNode(t, QUOTA)
  await db.indexes.create(TAGS)
  await assert.rejects(db.put(longKey(0), tagged(5000)), { code: 'MEMORY_FULL' })
  await Promise.allSettled(Array.from({ length: 50 }, (_, n) => db.put(longKey(n), tagged(300))))
  const used = await usedBy(db)
  assert.ok(used > 3.5 * MiB && used <= 4 * MiB, `${used} bytes`)
})

test('a new index is refused even if only its last key has many entries', async (t) => {
  const db = await memoryNode(t, QUOTA)
  await Promise.all(Array.from({ length: 1000 }, (_, n) => db.put(`item/${n}`, tagged(1))))
  await db.put(longKey(0), tagged(5000))
  await assert.rejects(db.indexes.create(TAGS), { code: 'MEMORY_FULL', message: /with this index/ })
  assert.deepEqual(await db.indexes.list(), [])
  await db.delete(longKey(0))
  assert.deepEqual(await db.indexes.create(TAGS), { created: true })
})

test('an index that was created before its count ended is dropped again if it does not fit', async (t) => {
  const clock = stopSystemClock(t)
  const db = await memoryNode(t, QUOTA)
  await Promise.all(Array.from({ length: 5000 }, (_, n) => db.put(`item/${n}`, tagged(1))))
  const { revision } = await db.put(longKey(0), tagged(5000))
  const refused = assert.rejects(db.indexes.create(TAGS), { code: 'MEMORY_FULL' })
  // The count takes about ten turns of the event loop, and `create` waits for it at most 500 ms.
  await setImmediate()
  await clock.advance(500)
  await refused
  assert.ok((await db.status()).revision > revision, 'the index existed for a while')
  assert.deepEqual(await db.indexes.list(), [])
})

test('a process that cannot hold an index runs without it, until deletes make room', async (t) => {
  const dir = await temporary(t)
  const large = await fileNode(t, dir, { plugins })
  await large.indexes.create({ ...TAGS, unique: true })
  for (let n = 0; n < 100; n++) await large.put(longKey(n), tagged(1000, 1000 * n))
  await large.close()

  const program = `
    import { open } from 'concord-kv'
    const config = { storage: { dir: process.argv[1] }, plugins: { query: true }, log: { level: 'silent' } }
    const db = await open({ ...config, timeoutMs: 60_000 })
    const index = ${JSON.stringify({ ...TAGS, unique: true })}
    const codeOf = (call) => call.then(() => 'ok', (error) => error.code)
    const find = async () => {
      const { index, matches } = await db.explain({ prefix: 'item/', where: { path: 'tags', has: 7 } })
      return { index, matches }
    }
    while (!(await db.status()).reports.query.missingIndexes.tags) await new Promise((go) => setTimeout(go, 20))
    const seen = [await codeOf(db.indexes.create(index)), await find(), await codeOf(db.put('item/x', { tags: [7] }))]
    await db.deleteWhere({ prefix: 'item/', offset: 5 })
    seen.push(await codeOf(db.indexes.create(index)), await find())
    await db.close()
    console.log(JSON.stringify(seen))`
  const flags = ['--max-old-space-size=80', '--input-type=module', '-e', program, join(dir, 'data')]
  const { stdout } = await promisify(execFile)(process.execPath, flags, {
    cwd: import.meta.dirname,
    signal: t.signal,
  })
  assert.deepEqual(JSON.parse(stdout), [
    'MEMORY_FULL',
    { index: null, matches: 1 },
    'NOT_UNIQUE',
    'ok',
    { index: 'tags', matches: 1 },
  ])
})

test('long arrays are not searched once for each of their items', async (t) => {
  const db = await memoryNode(t, { plugins })
  await db.putMany(Array.from({ length: 50 }, (_, n) => ({ key: `item/${n}`, value: tagged(0) })))
  await db.put('item/a', tagged(1000))
  await db.put('item/b', tagged(1000))
  await db.indexes.create(TAGS)
  const { includes } = Array.prototype
  let searches = 0
  function counting(this: unknown[], item: unknown, from?: number): boolean {
    if (this.length >= 1000) searches++
    return includes.call(this, item, from)
  }
  Object.assign(Array.prototype, { includes: counting })
  t.after(() => Object.assign(Array.prototype, { includes }))
  await db.put('item/a', tagged(1001))
  assert.equal(await countTag(db, 1000), 1)
  await assert.rejects(db.indexes.create({ ...TAGS, name: 'unique', unique: true }), { code: 'NOT_UNIQUE' })
  assert.ok(searches < 10, `${searches} searches`)
})

test('a unique index does not decode two arrays for each item that a third shares with them', async (t) => {
  const db = await memoryNode(t, { plugins })
  const { tags } = tagged(1000)
  await db.put('item/even', { tags: tags.filter((tag) => tag % 2 === 0) })
  await db.put('item/odd', { tags: tags.filter((tag) => tag % 2 === 1) })
  await db.put('item/whole', { tags })
  // Each decoded array is filtered once.
  const { filter } = Array.prototype
  let decodings = 0
  function counting(this: unknown[], isWanted: (item: unknown) => boolean): unknown[] {
    if (this.length === 500) decodings++
    return filter.call(this, isWanted)
  }
  Object.assign(Array.prototype, { filter: counting })
  t.after(() => Object.assign(Array.prototype, { filter }))
  await assert.rejects(db.indexes.create({ ...TAGS, unique: true }), { code: 'NOT_UNIQUE' })
  assert.ok(decodings > 0 && decodings < 50, `${decodings} decodings`)
})
