// The tables in their first format keep opening. test/golden/README.md describes how the dump was made.
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { gunzipSync } from 'node:zlib'
import { open } from '../../../../runtime/index.ts'
import { LONG_TEXT } from '../../../golden/plugins-workload.ts'
import { atEnd } from '../../../support/node.ts'
import { startPostgres } from '../../../support/postgres.ts'

test('a store in format 1 has its snapshot, log, indexes and history, and takes writes', async (t) => {
  const server = await startPostgres()
  atEnd(t, () => server.close())
  const dump = gunzipSync(readFileSync(new URL('../../../golden/postgres.sql.gz', import.meta.url)))
  await server.query(`set role app; ${dump.toString()}`)
  const db = await open({
    log: { level: 'silent' },
    timeoutMs: 60_000,
    storage: { postgres: { url: server.url } },
    plugins: { compression: true, 'event-stream': true, query: true },
  })
  atEnd(t, () => db.close())

  assert.deepEqual(await db.getMany(['compressed/snapshot', 'compressed/log', 'user/2']), [
    LONG_TEXT,
    { text: LONG_TEXT },
    undefined,
  ])
  const { changes } = await db.history({ key: 'buffer' })
  assert.deepEqual(
    changes.map(({ value }) => value),
    [Buffer.from('in the log'), { file: Buffer.from('in the snapshot'), bytes: new Uint8Array([1, 2]) }],
  )
  await assert.rejects(db.put('user/4', { email: 'ada@example.com' }), { code: 'NOT_UNIQUE' })
  await db.put('user/4', { email: 'grace@example.com' })
  assert.equal(await db.count({ prefix: 'user/' }), 3)
  await db.cluster.snapshot()
})
