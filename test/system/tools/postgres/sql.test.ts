// The layer below a node on PostgreSQL, against a real server: the connection, the schema, and the log's functions.

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { after, describe, type TestContext, test } from 'node:test'
import { inspect } from 'node:util'
import pg from 'pg'
import { systemPorts } from '../../../../runtime/system/system-ports.ts'
import type { DatabaseOptions } from '../../../../runtime/postgres/connection/options.ts'
import { Database } from '../../../../runtime/postgres/connection/database.ts'
import { LogTable, type Position, type Round, START } from '../../../../runtime/postgres/log-table.ts'
import { findStore, openStore } from '../../../../runtime/postgres/schema.ts'
import { SnapshotTable } from '../../../../runtime/postgres/snapshot-table.ts'
import { unsafeSettings } from '../../../../runtime/postgres/unsafe-settings.ts'
import { ManualClock } from '../../../support/clock.ts'
import { startPgBouncer, startPostgres, startProxy } from '../../../support/postgres.ts'
import { until } from '../../../support/until.ts'

const server = await startPostgres({ tls: true })
after(() => server.close())

async function database(t: TestContext, options: Partial<DatabaseOptions> = {}, clock = systemPorts.clock) {
  const db = await Database.create(
    { url: server.url, schema: 'concord', timeoutMs: 60_000, ...options },
    clock,
  )
  t.after(() => db.close())
  return db
}

/** A connection to the store that is named after the test. */
async function logOf(t: TestContext, options?: Partial<DatabaseOptions>) {
  const db = await database(t, options)
  const store = await openStore(db, t.name)
  return { db, store, log: new LogTable(db, store) }
}

const entry = (origin: string, isResent = false) => ({ origin, data: Buffer.from(origin), isResent })

function rowsOf(round: Round) {
  assert.ok(round.status === 'ok', round.status)
  return round.rows
}

const textsOf = (round: Round) => rowsOf(round).map(({ data }) => Buffer.from(data).toString())
const lastOf = (round: Round): Position => rowsOf(round).at(-1)!

const sessionsWaitingFor = async (event: string) =>
  (await server.query('select from pg_stat_activity where wait_event = $1', [event])).length

/** Holds the lock of a store, as a slow commit does. Returns the function that releases it. */
async function holdLock(t: TestContext, id: number) {
  const holder = await database(t)
  await holder.query('select pg_advisory_lock($1)', [id])
  return () => holder.close()
}

/** A schema in which a session waits for the lock of a store for a minute instead of 3 s. */
async function patientSchema(t: TestContext) {
  const options = { schema: 'patient' }
  const { db } = await logOf(t, options)
  await db.query(`alter function patient.wait_for_lock(int8) set lock_timeout = '60s'`)
  return options
}

/** Makes every durable commit wait. */
async function requireAbsentStandby(t: TestContext) {
  await server.configure({ synchronous_standby_names: 'absent' })
  t.after(() => server.configure({ synchronous_standby_names: null }))
  // The checkpointer tells the sessions that they have to wait.
  await server.query('checkpoint')
}

describe('connection', () => {
  test('errors name the server and the cause, and contain no password', async (t) => {
    const db = await database(t, { url: server.url.replace(server.password, 'wrong-secret') })
    await assert.rejects(db.query('select 1'), (error: Error) => {
      assert.match(error.message, /PostgreSQL at 127\.0\.0\.1:\d+\/app: password authentication failed/)
      assert.doesNotMatch(inspect([error, db], { depth: 9, showHidden: true }), /wrong-secret/)
      return true
    })
    await assert.rejects(db.connect(), { code: 'CANNOT_CONNECT', outcome: 'not-applied' })
    const readOnly = await database(t, {
      url: `${server.url}?options=-c%20default_transaction_read_only%3Don`,
    })
    await assert.rejects(openStore(readOnly, 'a'), /cannot write to PostgreSQL.*read-only/)
    const anonymous = await database(t, { url: server.url.replace(`:${server.password}`, '') })
    await assert.rejects(anonymous.connect(), /asks for a password/)
    const echo = (await database(t)).query('select $1::text::int', [server.password])
    await assert.rejects(echo, { code: 'STORAGE_FAILED', message: /integer: "\*\*\*"$/ })
  })

  test('a statement that directly follows a failed attempt to connect runs once', async (t) => {
    let attempts = 0
    const password = () => (++attempts === 1 ? 'wrong' : server.password)
    const db = await database(t, { url: server.url.replace(`:${server.password}`, ''), password })
    const count = `select set_config('test.runs', concat(current_setting('test.runs', true), 'x'), false) as runs`
    assert.deepEqual(await db.query('select 1').catch(() => db.query(count)), [{ runs: 'x' }])
    for (let n = 2; n <= 10; n++) assert.deepEqual(await db.query(count), [{ runs: 'x'.repeat(n) }])
    assert.equal(attempts, 2)
  })

  test('TLS verifies the authority and the name', async (t) => {
    const url = server.url.replace('127.0.0.1', 'localhost')
    const ca = server.caFile!
    const isEncrypted = async (options: Partial<DatabaseOptions>) => {
      const db = await database(t, options)
      return (
        await db.query<{ ssl: boolean }>('select ssl from pg_stat_ssl where pid = pg_backend_pid()')
      )[0]!.ssl
    }
    assert.equal(await isEncrypted({ url, tls: { ca } }), true)
    assert.equal(await isEncrypted({ url: `${url}?sslmode=verify-full&sslrootcert=${ca}` }), true)
    assert.equal(await isEncrypted({ url: `${server.url}?sslmode=verify-ca&sslrootcert=${ca}` }), true)
    assert.equal(await isEncrypted({ tls: { ca, servername: 'localhost' } }), true)
    assert.equal(await isEncrypted({ tls: { verify: false } }), true)
    assert.equal(await isEncrypted({ url: `${url}?sslmode=require`, tls: false }), false)
    await assert.rejects(isEncrypted({ url: `${url}?sslmode=require` }), /certificate.*postgres\.tls\.ca/)
    await assert.rejects(isEncrypted({ url: `${url}?sslmode=disable`, tls: true }), /certificate/)
    await assert.rejects(
      isEncrypted({ tls: { ca } }),
      /IP: 127\.0\.0\.1 is not in the cert's list.*servername/,
    )
  })

  test('a silent server ends the statement, and those behind it are not sent', async (t) => {
    const proxy = await startProxy(server)
    t.after(() => proxy.close())
    const clock = new ManualClock()
    const db = await database(t, { url: proxy.url, timeoutMs: 1000 }, clock)
    await db.connect()
    proxy.blackhole()
    const codes: unknown[] = []
    for (let i = 0; i < 3; i++) db.query('select 1').catch(({ code }) => codes.push(code))
    await clock.advanceUntil('the timeouts', () => codes.length === 3, 1000)
    assert.deepEqual(codes, ['CONNECTION_LOST', 'CANNOT_CONNECT', 'CANNOT_CONNECT'])
    proxy.restore()
    assert.deepEqual(await db.query('select 1 as n'), [{ n: 1 }])

    proxy.blackhole()
    const [sent, queued] = [db.query('select 1'), db.query('select 2')]
    await db.close()
    await assert.rejects(sent, { code: 'STOPPED', outcome: 'unknown' })
    await assert.rejects(queued, { code: 'STOPPED', outcome: 'not-applied' })
  })

  test('hints arrive again after a reconnection', async (t) => {
    const { db, log } = await logOf(t)
    const hints: number[] = []
    log.onHint((index) => hints.push(index))
    await log.read(START)
    await server.resetConnections()
    await until('the loss', () => !db.isConnected)
    await db.connect()
    await (await logOf(t)).log.announce(7)
    await until('the hint', () => hints.includes(7))
  })

  test('a pooler gets no session state', async (t) => {
    const pooler = await startPgBouncer(server, { poolSize: 1 })
    t.after(() => pooler.close())
    const { db, log } = await logOf(t, { url: pooler.url })
    log.onHint(() => undefined)
    assert.deepEqual(textsOf(await log.append(START, entry('a'))), ['a'])
    assert.equal(db.isListening, false)
    const state = 'select name from pg_prepared_statements union select pg_listening_channels()'
    assert.deepEqual(await db.query(state), [])
  })

  test("values depend neither on the application's parsers nor on bytea_output", async (t) => {
    const parser = pg.types.getTypeParser(pg.types.builtins.INT8) as (text: string) => unknown
    pg.types.setTypeParser(pg.types.builtins.INT8, BigInt)
    t.after(() => pg.types.setTypeParser(pg.types.builtins.INT8, parser))
    const db = await database(t, { url: `${server.url}?options=-c%20bytea_output%3Descape` })
    const bytes = Buffer.from([92, 120, ...Array(256).keys()])
    assert.deepEqual(await db.query('select 5::int8 as n, $1::bytea as bytes', [bytes]), [{ n: 5, bytes }])
  })
})

describe('schema', () => {
  const serializable = `${server.url}?options=-c%20default_transaction_isolation%3Dserializable`

  test('many processes create it at once, under any name and isolation level', async (t) => {
    const options = { url: serializable, schema: `a "b" 'c' $q$ $q0$ \\ ; é` }
    const all = await Promise.all(Array.from({ length: 8 }, () => database(t, options)))
    assert.equal(await findStore(all[0]!, 'one'), undefined)
    await Promise.all(all.map((db) => db.connect()))
    const stores = await Promise.all(all.map((db, i) => openStore(db, i < 6 ? 'one' : 'two')))
    assert.equal(new Set(stores.map(({ id }) => id)).size, 2)
    assert.deepEqual(await findStore(all[0]!, 'one'), stores[5])
    const logs = all.map((db, i) => new LogTable(db, stores[i]!))
    const rounds = await Promise.all(logs.map((log, i) => log.append(START, entry(`e${i}`))))
    assert.deepEqual(
      rounds.map(({ placedAt }) => placedAt!).toSorted((a, b) => a - b),
      [1, 1, 2, 2, 3, 4, 5, 6],
    )
  })

  test('a role without CREATE on the database uses a schema that was made for it', async (t) => {
    await server.query(`create role narrow login password '${server.password}'`)
    const db = await database(t, { url: server.url.replace('//app:', '//narrow:'), schema: 'given' })
    await assert.rejects(openStore(db, 'a'), /permission denied.*create schema "given" authorization/)
    await server.query('create schema given authorization narrow')
    const log = new LogTable(db, await openStore(db, 'a'))
    assert.deepEqual(textsOf(await log.append(START, entry('a'))), ['a'])
    const other = await database(t, { schema: 'given' })
    await assert.rejects(openStore(other, 'a'), /permission denied.*Another role owns the tables/)
  })

  test("a schema with another program's table of the same name is left unchanged", async (t) => {
    const db = await database(t, { schema: 'taken' })
    await db.query('create schema taken; create table taken.log (line text)')
    await assert.rejects(openStore(db, 'a'), /"log" already exists.*storage\.postgres\.schema/)
    assert.deepEqual(await db.query(`select tablename from pg_tables where schemaname = 'taken'`), [
      { tablename: 'log' },
    ])
  })

  test('functions of other schemas on the search path are not called', async (t) => {
    const pooler = await startPgBouncer(server)
    t.after(() => pooler.close())
    t.after(() => server.query('drop function public.json_agg(json), public.to_json(record)'))
    // They match the arguments more closely than the built-in ones.
    const failing = `returns json language plpgsql as 'begin raise ''shadowed''; end'`
    await server.query(
      `create function public.json_agg(json) ${failing}; create function public.to_json(record) ${failing}`,
    )
    for (const [url, origin] of [
      [server.url, 'a'],
      [pooler.url, 'b'],
    ] as const) {
      const { db, store, log } = await logOf(t, { url })
      await log.append(START, entry(origin))
      assert.equal(textsOf(await log.read(START)).at(-1), origin)
      assert.equal((await new SnapshotTable(db, store.id).overview()).newest, null)
    }
  })

  test('a newer format opens only if it admits this one', async (t) => {
    const { db, store } = await logOf(t, { schema: 'newer' })
    await db.query('update newer.concord_format set version = 2')
    assert.deepEqual(await openStore(db, t.name), store)
    await db.query('update newer.concord_format set oldest_reader = 2')
    await assert.rejects(openStore(db, t.name), { code: 'UNSUPPORTED', message: /has format 2/ })
  })
})

describe('log', () => {
  test('an entry that is sent again is in the log once, with its first data', async (t) => {
    const { log } = await logOf(t)
    await log.append(START, entry('a'))
    assert.deepEqual(textsOf(await log.append(START, entry('b'))), ['a', 'b'])
    const again = await log.append(START, { ...entry('a', true), data: Buffer.alloc(0) })
    assert.deepEqual([again.placedAt, textsOf(again)], [1, ['a', 'b']])
  })

  test('entries that wait for the lock share one commit, without duplicates or unknown positions', async (t) => {
    const origins = ['a', 'b', 'b', 'c', 'forked']
    const options = await patientSchema(t)
    const all = await Promise.all(origins.map(() => logOf(t, options)))
    const { db, store } = all[0]!
    const release = await holdLock(t, store.id)
    const waiting: Promise<Round>[] = []
    for (const [i, { log }] of all.entries()) {
      waiting.push(log.append(i === 4 ? { ...START, origin: 'x' } : START, entry(origins[i]!)))
      await until('the session waits', async () => (await sessionsWaitingFor('advisory')) === i + 1)
    }
    await release()
    const settled = await Promise.allSettled(waiting)
    const placed = settled.map((each) => (each.status === 'fulfilled' ? each.value.placedAt : undefined))
    const texts = textsOf(await all[0]!.log.read(START))
    assert.deepEqual(
      placed.map((index) => index && texts[index - 1]),
      ['a', 'b', 'b', 'c', undefined],
    )
    const commits = await db.query(
      'select distinct xmin::text from patient.log where store = $1 and idx > 0',
      [store.id],
    )
    assert.equal(texts.length, 3)
    assert.equal(commits.length, 1)
    assert.deepEqual(await db.query('select from patient.inbox'), [])
  })

  test('a session stops waiting for a lock that is not released', async (t) => {
    const { db, store, log } = await logOf(t)
    await holdLock(t, store.id)
    await assert.rejects(log.append(START, entry('a')), {
      code: 'STORAGE_FAILED',
      message: /synchronous standby/,
    })
    assert.deepEqual(await db.query('select from concord.inbox'), [])
  })

  test('a response has a bounded size, and at least one row', async (t) => {
    const { log } = await logOf(t)
    const data = randomBytes(5 * 2 ** 20)
    await log.append(lastOf(await log.append(START, { ...entry('large'), data })), entry('small'))
    const first = await log.append(START, entry('last'))
    assert.equal(first.placedAt, 3)
    assert.deepEqual(
      rowsOf(first).map((row) => data.equals(row.data)),
      [true],
    )
    assert.deepEqual(textsOf(await log.read(lastOf(first))), ['small', 'last'])
  })

  test('cluster time continues when the clock steps back', async (t) => {
    const { db, store, log } = await logOf(t)
    await db.query('update concord.log set cluster_ms = 500, wall_ms = wall_ms + 3600000 where store = $1', [
      store.id,
    ])
    assert.equal(rowsOf(await log.append(START, entry('a')))[0]!.clusterTime, 500)
    await until('time passes', async () => {
      const round = await log.read(START)
      return round.status === 'ok' && round.clusterTime > 500
    })
  })

  test('a position that is gone is compacted or forked, and a gap is damage', async (t) => {
    const { db, store, log } = await logOf(t)
    for (const origin of 'abcde') await log.append(START, entry(origin))
    const [a, b] = rowsOf(await log.read(START))
    await db.query('delete from concord.log where store = $1 and (idx < 2 or idx = 4)', [store.id])
    assert.deepEqual(await log.append(a!, entry('f')), {
      status: 'compacted',
      placedAt: undefined,
      isReadOnly: false,
    })
    assert.deepEqual(await log.append(a!, entry('c', true)), {
      status: 'compacted',
      placedAt: 3,
      isReadOnly: false,
    })
    assert.deepEqual(await log.append({ ...b!, origin: 'x' }, entry('f')), {
      status: 'forked',
      placedAt: undefined,
      isReadOnly: false,
    })
    assert.equal((await log.read({ ...b!, index: 6 })).status, 'forked')
    await assert.rejects(log.read(b!), { code: 'CORRUPTED', message: /entry 4 is missing/ })
  })

  test('a copied marker and a restart each begin one epoch', async (t) => {
    const { db, log } = await logOf(t)
    // As the restore of a dump does.
    await db.query('update concord.current_epoch set store = store')
    const copied = await log.append(START, entry('a'))
    assert.deepEqual(textsOf(copied), ['', 'a'])
    await server.stop()
    await server.start()
    const others = await Promise.all([logOf(t), logOf(t)])
    for (const round of await Promise.all(others.map((other) => other.log.read(lastOf(copied))))) {
      assert.deepEqual(textsOf(round), [''])
      assert.ok(lastOf(round).epoch > lastOf(copied).epoch && lastOf(copied).epoch > 0)
    }
  })

  test('a commit whose wait for the standby is canceled is not acknowledged', async (t) => {
    const defaults = encodeURIComponent('-c synchronous_commit=off -c client_min_messages=error')
    const { log } = await logOf(t, { url: `${server.url}?options=${defaults}` })
    await requireAbsentStandby(t)
    for (const isResent of [false, true]) {
      const refused = assert.rejects(log.append(START, entry('a', isResent)), { code: 'CONNECTION_LOST' })
      await until('the commit waits', async () => (await sessionsWaitingFor('SyncRep')) > 0)
      await server.query(`select pg_cancel_backend(pid) from pg_stat_activity where wait_event = 'SyncRep'`)
      await refused
    }
  })

  test('an entry of a group commit waits for the standby, even if the session that committed it does not', async (t) => {
    const options = await patientSchema(t)
    const [first, second] = await Promise.all([logOf(t, options), logOf(t, options)])
    const release = await holdLock(t, first.store.id)
    await requireAbsentStandby(t)
    const refused = assert.rejects(first.log.append(START, entry('a')), { code: 'CONNECTION_LOST' })
    await until('the first session waits', async () => (await sessionsWaitingFor('advisory')) === 1)
    let isSettled = false
    const appended = second.log.append(START, entry('b')).finally(() => (isSettled = true))
    await until('both sessions wait', async () => (await sessionsWaitingFor('advisory')) === 2)
    await release()
    await until('the commit waits', async () => (await sessionsWaitingFor('SyncRep')) > 0)
    await server.query(`select pg_terminate_backend(pid) from pg_stat_activity where wait_event = 'SyncRep'`)
    await refused
    await until(
      'the second session waits',
      async () => isSettled || (await sessionsWaitingFor('SyncRep')) > 0,
    )
    assert.equal(isSettled, false)
    await server.configure({ synchronous_standby_names: null })
    assert.equal((await appended).placedAt, 2)
  })

  test('a stale standby is unsafe, is refused, and forks the log when it is promoted', async (t) => {
    const { db, store, log } = await logOf(t)
    assert.deepEqual(await unsafeSettings(db), [])
    const standby = await server.standby()
    t.after(() => standby.close())
    assert.match(
      (await unsafeSettings(db)).join(),
      /^storage\.postgres: the server replicates asynchronously[^,]*$/,
    )
    await standby.stopReplication()
    const lost = lastOf(await log.append(START, entry('lost')))

    const moved = await database(t, { url: standby.url })
    await assert.rejects(moved.connect(), { code: 'CANNOT_CONNECT', message: /is a standby/ })
    await standby.promote()
    const promoted = new LogTable(moved, store)
    assert.deepEqual(await promoted.append(lost, entry('a')), {
      status: 'forked',
      placedAt: undefined,
      isReadOnly: false,
    })
    assert.ok(lastOf(await promoted.append(START, entry('b'))).epoch > lost.epoch)
    await moved.query('delete from concord.log where store = $1 and idx < 2', [store.id])
    assert.equal((await promoted.read(lost)).status, 'forked')
    assert.equal((await promoted.read(START)).status, 'compacted')
  })
})

test('fsync and full_page_writes are reported when they are off', async (t) => {
  await server.configure({ fsync: 'off', full_page_writes: 'off' })
  assert.match((await unsafeSettings(await database(t))).join(), /fsync off.*full_page_writes off/)
})
