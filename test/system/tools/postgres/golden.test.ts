// The tables in their first format keep opening. test/golden/README.md describes how the dumps were made.
import assert from 'node:assert/strict'
import { globSync, readFileSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { gunzipSync } from 'node:zlib'
import { open } from '../../../../runtime/index.ts'
import { assertHistory, assertSchedulesGoOn, assertSeats } from '../../../golden/autopilot-checks.ts'
import { configWith } from '../../../golden/autopilot-workload.ts'
import { unpack } from '../../../golden/files.ts'
import { LONG_TEXT } from '../../../golden/plugins-workload.ts'
import { assertPermitsCount, assertRetryWaitsForResume } from '../../../golden/reserves-checks.ts'
import { PARTS } from '../../../golden/reserves-workload.ts'
import { puts, writerFor } from '../../../plugins/audit-log/written.ts'
import { atEnd, temporary } from '../../../support/node.ts'
import { type PostgresServer, startPostgres } from '../../../support/postgres.ts'

async function serverWith(t: TestContext, file: string): Promise<PostgresServer> {
  const server = await startPostgres()
  atEnd(t, () => server.close())
  const dump = gunzipSync(readFileSync(new URL(`../../../golden/${file}`, import.meta.url)))
  await server.query(`set role app; ${dump.toString()}`)
  return server
}

test('a store in format 1 has its snapshot, log, indexes and history, and takes writes', async (t) => {
  const server = await serverWith(t, 'postgres.sql.gz')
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

test('a store of a02cb9ec has its locks, counters and history', async (t) => {
  const server = await serverWith(t, 'postgres-coordination.sql.gz')
  // Cluster time continues from the last entry by the wall clock, and a lock lasts one day at most.
  await server.query(
    'update concord.log set wall_ms = concord.now_ms() where idx = (select max(idx) from concord.log)',
  )
  const db = await open({
    log: { level: 'silent' },
    timeoutMs: 60_000,
    storage: { postgres: { url: server.url } },
    plugins: { coordination: true, 'event-stream': true },
  })
  atEnd(t, () => db.close())

  const locks = await db.locks.list()
  assert.deepEqual(
    locks.flatMap(({ name, holders }) => holders.map(({ token, value }) => [name, token, value])),
    [
      ['lock/log', 16, 'log'],
      ['lock/snapshot', 4, 'snapshot'],
      ['semaphore', 5, 'snapshot'],
      ['semaphore', 17, 'log'],
    ],
  )
  await assert.rejects(db.lock('lock/snapshot', { waitMs: 0 }), { code: 'LOCK_HELD' })
  await assert.rejects(db.lock('semaphore', { permits: 2, waitMs: 0 }), { code: 'LOCK_HELD' })
  await db.locks.release({ name: 'lock/log', id: locks[0]!.holders[0]!.id })
  assert.ok((await db.lock('lock/log', { waitMs: 0 }, ({ token }) => token)) > 27)

  for (const algorithm of ['fixed-window', 'sliding-window', 'token-bucket'] as const) {
    const remaining = async (key: string): Promise<number> =>
      (await db.limit(key, { limit: 10, window: 3e9, algorithm })).remaining
    assert.deepEqual(await Promise.all(['snapshot', 'log', 'both'].map(remaining)), [6, 6, 3], algorithm)
  }
  assert.equal(await db.get('count'), 4)

  const { changes } = await db.history({ key: 'price' })
  assert.deepEqual(
    changes.map(({ revision, type, value }) => [revision, type, value]),
    [
      [27, 'delete', undefined],
      [26, 'put', 'second in the log'],
      [25, 'put', 'first in the log'],
      [15, 'delete', undefined],
      [14, 'put', 'second in the snapshot'],
      [13, 'put', 'first in the snapshot'],
    ],
  )
  await db.cluster.snapshot()
})

test('a store of e996b295 has its schedules, the settings of its slice and its compacted history', async (t) => {
  const server = await serverWith(t, 'postgres-schedules.sql.gz')
  // The row of the killed process would object to other settings until its notice has run out.
  await server.query('delete from concord.processes')
  const db = await open({
    log: { level: 'silent' },
    timeoutMs: 60_000,
    storage: { postgres: { url: server.url } },
    ...configWith(20),
  })
  atEnd(t, () => db.close())
  await db.ready()

  await assertSeats(db, 15)
  await assertHistory(db, 9)
  await assertSchedulesGoOn(db, 1_798_450_580_000)
  await db.cluster.snapshot()
})

test('a store of e3792eb9 has its reserved permits, and its paused schedules with their retries', async (t) => {
  const server = await serverWith(t, 'postgres-reserves.sql.gz')
  // Cluster time continues from the last entry by the wall clock, and the buckets would refill.
  await server.query(
    'update concord.log set wall_ms = concord.now_ms() where idx = (select max(idx) from concord.log)',
  )
  const db = await open({
    log: { level: 'silent' },
    storage: { postgres: { url: server.url } },
    plugins: { coordination: true },
  })
  atEnd(t, () => db.close())
  await db.ready()

  for (const part of PARTS) {
    await assertPermitsCount(db, part)
    await assertRetryWaitsForResume(db, part)
  }
  await db.cluster.snapshot()
})

test('audit logs of ca9d9f96 that share a node.id verify, and each is held to its own record of keys', async (t) => {
  const server = await serverWith(t, 'postgres-audit-ids.sql.gz')
  const [oldKey, key] = ['the signing key of last year', 'the signing key of this year']
  const problemsOf = async (log: string, tamper?: (dir: string) => void): Promise<string[]> => {
    // Each copy has a new path, so only its file `log.id` leads to its record.
    const dir = await temporary(t)
    unpack(`postgres-audit-ids/${log}`, dir)
    tamper?.(dir)
    const db = await open({
      node: { id: 'n1' },
      log: { level: 'silent' },
      timeoutMs: 60_000,
      storage: { postgres: { url: server.url } },
      plugins: { 'audit-log': { dir, key, oldKeys: [oldKey], retentionDays: 36_500, deadlineMs: 60_000 } },
    })
    atEnd(t, () => db.close())
    const { problems } = await db.audit.verify()
    await db.close()
    return [...new Set(problems.map(({ kind }) => kind))]
  }
  const forgeWithOldKey = (dir: string): void => {
    for (const file of globSync('*.jsonl', { cwd: dir })) rmSync(join(dir, file))
    const writer = writerFor(dir, { key: oldKey })
    writer.append(puts(Array.from({ length: 9 }, () => 'forged')))
    writer.close()
  }
  // The forgery comes first, while the store has only the records of the dump.
  assert.deepEqual(await problemsOf('quiet', forgeWithOldKey), ['old-key'])
  assert.deepEqual(await problemsOf('quiet'), [])
  assert.deepEqual(await problemsOf('busy'), [])
})
