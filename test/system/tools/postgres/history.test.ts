// The changes that processes on PostgreSQL share through their table: across restores and compactions.
import assert from 'node:assert/strict'
import { type TestContext, after, test } from 'node:test'
import { type Concord, open } from '../../../../runtime/index.ts'
import { untilEnd } from '../../../plugins/event-stream/store.ts'
import { atEnd, temporary } from '../../../support/node.ts'
import { startPostgres } from '../../../support/postgres.ts'

const server = await startPostgres()
after(() => server.close())

async function storeIn(t: TestContext, schema: string): Promise<() => Promise<Concord>> {
  const plugins = { backup: { dir: await temporary(t) }, 'event-stream': true }
  const storage = { postgres: { url: server.url, schema, pollMs: 20 } }
  return async () => {
    const db = await open({ log: { level: 'silent' }, timeoutMs: 60_000, storage, plugins })
    atEnd(t, () => db.close())
    return db
  }
}

const watched = async (db: Concord, keys: string[], after = 0): Promise<unknown[]> =>
  (await untilEnd(db, { keys: [...keys, 'end'], after })).flatMap(({ changes }) =>
    changes.map(({ value }) => value),
  )

test('the restore of a prefix ends only its own watches, also on a process that starts later', async (t) => {
  const join = await storeIn(t, 'restored')
  const [a, b] = [await join(), await join()]
  const live = watched(b, ['order'])
  const { name } = await a.backup.create()
  await a.put('config/pool', 2000)
  await a.put('order', 'before')
  await a.backup.restore({ name, prefix: 'config/' })
  await a.put('order', 'after')
  await a.put('end', 'end')
  await a.cluster.snapshot()
  assert.deepEqual(await live, ['before', 'after', 'end'])
  for (const db of [b, await join()]) {
    assert.deepEqual(await watched(db, ['order']), ['before', 'after', 'end'])
    await assert.rejects(watched(db, ['config/pool']), { code: 'COMPACTED', message: /a restore/ })
  }
})
