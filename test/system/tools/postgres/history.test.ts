// The changes that processes on PostgreSQL share through their table: across restores and compactions.
import assert from 'node:assert/strict'
import { type TestContext, after, test } from 'node:test'
import { type Concord, open } from '../../../../runtime/index.ts'
import { decompress } from '../../../../runtime/postgres/snapshot-table.ts'
import { displace, keeping, untilKept } from '../../../plugins/event-stream/keeping.ts'
import { untilEnd } from '../../../plugins/event-stream/store.ts'
import { atEnd, temporary } from '../../../support/node.ts'
import { startPostgres } from '../../../support/postgres.ts'
import { until } from '../../../support/until.ts'

const server = await startPostgres()
after(() => server.close())

async function storeIn(t: TestContext, schema: string, more: object = {}): Promise<() => Promise<Concord>> {
  const plugins = { backup: { dir: await temporary(t) }, 'event-stream': true, ...more }
  const storage = { postgres: { url: server.url, schema, pollMs: 20 } }
  return async () => {
    const db = await open({ log: { level: 'silent' }, timeoutMs: 60_000, storage, plugins })
    atEnd(t, () => db.close())
    return db
  }
}

const watched = async (db: Concord, keys: string[], from = 0): Promise<unknown[]> =>
  (await untilEnd(db, { keys: [...keys, 'end'], after: from })).flatMap(({ changes }) =>
    changes.map(({ value }) => value),
  )

test('the restore of a prefix ends only its own watches, also on a process that starts later', async (t) => {
  const join = await storeIn(t, 'restored')
  const [a, b] = [await join(), await join()]
  const live = watched(b, ['order'])
  const { name } = await a.backup.create()
  await a.put('config/pool', 2000)
  await a.put('order', 'before')
  const { revision } = await a.backup.restore({ name, prefix: 'config/' })
  await a.put('order', 'after')
  await a.put('end', 'end')
  await a.cluster.snapshot()
  assert.deepEqual(await live, ['before', 'after', 'end'])
  for (const db of [b, await join()]) {
    assert.deepEqual(await watched(db, ['order']), ['before', 'after', 'end'])
    await assert.rejects(watched(db, ['config/pool']), { code: 'COMPACTED', message: /a restore/ })
  }

  // 0.1.4 stores the block of the restore as if it began after the restore. That is no hole, which a snapshot would prune.
  const moved = await server.query(
    `update restored.changes set after = ${revision} where after = ${revision! - 1} returning after`,
  )
  assert.equal(moved.length, 1)
  await a.put('other', 1)
  await a.cluster.snapshot()
  assert.deepEqual(await watched(await join(), ['order']), ['before', 'after', 'end'])
})

test('compactHistory reaches running and later processes, and the table of changes', async (t) => {
  const join = await storeIn(t, 'compacted')
  const isInTable = async (text: string): Promise<boolean> => {
    const rows = await server.query<{ data: Buffer }>('select data from compacted.changes')
    const blocks = await Promise.all(rows.map(({ data }) => decompress(data, 'a block')))
    return blocks.some((bytes) => Buffer.from(bytes).includes(text))
  }
  const [a, b] = [await join(), await join()]
  const live = watched(b, ['password'])
  await a.put('password', 'hunter2')
  const { revision } = await a.put('password', 'see the vault')
  await a.put('kept', 'later')
  await a.cluster.snapshot()
  assert.equal(await isInTable('hunter2'), true)
  const loaded = await join()
  await b.get('kept')

  assert.deepEqual(await a.compactHistory({ revision }), { revision, unreached: [] })
  await a.put('end', 'end')
  assert.deepEqual(await live, ['hunter2', 'see the vault', 'end'])
  await until('the table has lost the value', async () => !(await isInTable('hunter2')))
  const replayed = await join()
  await a.cluster.snapshot()
  for (const db of [a, b, loaded, replayed, await join()]) {
    await assert.rejects(watched(db, ['password'], revision - 1), { code: 'COMPACTED' })
    const { changes, earliest } = await db.history({ key: 'password' })
    assert.deepEqual([changes, earliest?.value], [[], 'see the vault'])
    assert.deepEqual(await watched(db, ['kept'], revision), ['later', 'end'])
  }
})

test('kept versions outlast all processes, until the history is compacted', async (t) => {
  const join = await storeIn(t, 'kept', keeping())
  const [a, b] = [await join(), await join()]
  const key = 'flags/a'
  const { revision } = await a.put(key, 'good')
  await b.put(key, 'bad')
  await displace(a)
  await untilKept(b, key, ['bad', 'good'])
  await a.cluster.snapshot()
  await Promise.all([a.close(), b.close()])
  const c = await join()
  await c.revert({ key, revision })
  await untilKept(c, key, ['good', 'bad', 'good'])
  await c.compactHistory()
  await assert.rejects(c.revert({ key, revision }), { code: 'COMPACTED' })
})
