// A search skips the blocks that earlier searches have shown to lack the key, and still finds every change.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ChangeLog } from '../../../engine/plugin.ts'
import type { Store } from '../../../runtime/index.ts'
import { CrashDisk } from '../../../runtime/testing/disk.ts'
import { memoryNode, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { entriesOf, keptOn } from './kept.ts'
import { keeper } from './node.ts'

const MB = 1_000_000
const ON = { 'event-stream': true }

const closeBlock = (db: Store): Promise<unknown> => db.put('other', 'x'.repeat(140_000))

/** Searches the whole log for a key, and returns how many bytes of it were read. */
async function searchedBytes(log: Pick<ChangeLog, 'search' | 'range'>, key: string): Promise<number> {
  let bytes = 0
  for (let through = log.range.newest; through > 0;) {
    const found = (await log.search({ key, through }))!
    bytes += found.searchedBytes
    through = found.after
  }
  return bytes
}

test('after one history, that of a new or absent key reads only the newest block', async (t) => {
  const kept = keeper()
  const db = await memoryNode(t, { use: [kept.plugin], plugins: { ...ON, keeper: true } as never })
  for (let blocks = 0; blocks < 8; blocks++) await closeBlock(db)
  await db.put('new', 1)
  await db.history({ key: 'first' })
  for (const key of ['new', 'absent']) assert.ok((await searchedBytes(kept.log, key)) < 1000, key)
})

test('every kind of change is found in a block that has a filter, also in an earlier life of the key', async (t) => {
  const db = await memoryNode(t, { plugins: ON })
  const keys = ['a', 'clé/😀', 'long/'.repeat(60)]
  const each = (write: (key: string) => Promise<unknown>) => () => Promise.all(keys.map(write))
  const writes = [
    each((key) => db.put(key, { first: true })),
    each((key) => db.put(key, 'x'.repeat(5000), { ttl: 600, requestId: `put/${key.length}` })),
    each((key) => db.touch(key, 900)),
    each((key) => db.delete(key)),
    each((key) => db.increment(key)),
    () => db.putMany(keys.map((key) => ({ key, value: 'in a batch' }))),
    async () => {
      await each((key) => db.put(key, 'brief', { ttl: 1 }))()
      await closeBlock(db)
      await until('the keys expire', async () => (await db.status()).keys === 2)
    },
  ]
  for (const write of writes) {
    // The block is searched while it is open too, when it has none of these changes yet.
    await db.put('before', 1)
    await db.history({ key: 'absent' })
    await write()
    await closeBlock(db)
  }
  await db.history({ key: 'absent' })
  for (const key of keys) {
    const types = (await db.history({ key })).changes.map(({ type }) => type)
    assert.deepEqual(types.toReversed(), ['put', 'put', 'touch', 'delete', 'put', 'put', 'put', 'expire'])
  }
})

test('a repeated history still ends at a restore and at a compaction', async (t) => {
  const db = await memoryNode(t, { plugins: { ...ON, backup: { dir: await temporary(t) } } })
  await db.put('b/1', 1)
  await closeBlock(db)
  const { name } = await db.backup.create()
  const { revision } = await db.backup.restore({ name, prefix: 'a/' })
  const compacted = await db.put('inside a block', 1)
  for (let blocks = 0; blocks < 2; blocks++) await closeBlock(db)
  for (let call = 0; call < 2; call++) {
    assert.equal((await db.history({ key: 'b/1' })).changes.length, 1)
    assert.equal((await db.history({ key: 'a/absent' })).beforeGap, revision)
  }
  await db.compactHistory({ revision: compacted.revision })
  const { changes, next, oldest } = await db.history({ key: 'b/1' })
  assert.deepEqual([changes, next, oldest], [[], null, compacted.revision])
})

test('only the newest blocks keep filters when memory is short', async (t) => {
  // In the smallest container, the filters may take 512 KiB, which covers 16 MiB of blocks.
  const memory = t.mock.method(process, 'constrainedMemory', () => 128 * MB)
  const kept = await keptOn(new CrashDisk(), [])
  memory.mock.restore()
  for (const [after, count, unfilteredMB] of [
    [0, 16, 0],
    [16, 3, 3],
  ] as const) {
    kept.apply(entriesOf(count, MB, 1, after))
    await kept.saved()
    await searchedBytes(kept.log, 'first')
    assert.equal(Math.round((await searchedBytes(kept.log, 'absent')) / MB), unfilteredMB)
  }
})
