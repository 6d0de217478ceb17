// Snapshots in PostgreSQL: who takes them, what they let the tables drop, and how processes and watches continue from them.
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { type TestContext, after, test } from 'node:test'
import { type Concord, type Config, open } from '../../../../runtime/index.ts'
import { systemPorts } from '../../../../runtime/system/system-ports.ts'
import { Database } from '../../../../runtime/postgres/connection/database.ts'
import type { Position } from '../../../../runtime/postgres/log-table.ts'
import { type StoreRow, openStore } from '../../../../runtime/postgres/schema.ts'
import { SnapshotLoader } from '../../../../runtime/postgres/snapshot-loader.ts'
import { SnapshotTable } from '../../../../runtime/postgres/snapshot-table.ts'
import { atEnd } from '../../../support/node.ts'
import { startPgBouncer, startPostgres, startProxy } from '../../../support/postgres.ts'
import { until } from '../../../support/until.ts'
import { rejection } from '../../../support/outcome.ts'

const server = await startPostgres()
after(() => server.close())

const MiB = 1024 * 1024
const WATCHES: Config = { plugins: { 'event-stream': true } }
const SLEEPING = `from pg_stat_activity where wait_event = 'PgSleep'`
let stores = 0

/** A store in a schema of its own, whose log is deleted right up to each snapshot. */
function newStore(t: TestContext, common: Config = {}) {
  const schema = `s${++stores}`
  const join = async (config: Config = {}, url = server.url): Promise<Concord> => {
    const db = await open({
      log: { level: 'silent' },
      timeoutMs: 60_000,
      snapshot: { logBytes: MiB, keepBytes: 0 },
      storage: { postgres: { url, schema, pollMs: 20 } },
      ...common,
      ...config,
    })
    atEnd(t, () => db.close())
    return db
  }
  const sql = <Row>(text: string): Promise<Row[]> => server.query<Row>(text.replaceAll('S.', `${schema}.`))
  const number = async (query: string): Promise<number> =>
    (await sql<{ n: number }>(`select (${query})::float8 as n`))[0]!.n
  /** The parts of a process, without a node. */
  const connect = async (): Promise<{ database: Database; store: StoreRow }> => {
    const database = await Database.create({ url: server.url, schema, timeoutMs: 60_000 }, systemPorts.clock)
    atEnd(t, () => database.close())
    return { database, store: await openStore(database, 'default') }
  }
  return { join, sql, number, connect }
}

async function proxied(t: TestContext): ReturnType<typeof startProxy> {
  const proxy = await startProxy(server)
  atEnd(t, () => proxy.close())
  return proxy
}

/** Values that do not compress. */
async function fill(db: Concord, keys: number, bytes = 64 * 1024): Promise<void> {
  for (let i = 0; i < keys; i++) await db.put(`k/${i}`, randomBytes(bytes))
}

async function whole(db: Concord): Promise<unknown[]> {
  const found: unknown[] = []
  for await (const { key, value, revision } of db.entries()) found.push([key, value, revision])
  return found
}

/** The values of the next changes of a watch. */
async function next(
  watch: AsyncIterator<{ changes: readonly { value?: unknown }[] }>,
  count: number,
): Promise<unknown[]> {
  const values: unknown[] = []
  while (values.length < count) {
    const batch = await watch.next()
    assert.ok(batch.done !== true)
    values.push(...batch.value.changes.map(({ value }) => value))
  }
  return values
}

const upTo = (end: number, start = 0): number[] => Array.from({ length: end - start }, (_, at) => start + at)

test('a new process loads a snapshot of several parts and the log after it, through PgBouncer', async (t) => {
  const pooler = await startPgBouncer(server)
  atEnd(t, () => pooler.close())
  const { join, number } = newStore(t, { snapshot: { keepBytes: 0 } })
  const a = await join({}, pooler.url)
  await fill(a, 40)
  const { index, revision } = await a.cluster.snapshot()
  assert.equal(revision, (await a.status()).revision)
  assert.equal(await number('select count(*) from S.snapshot_parts'), 3)
  assert.equal(await number('select min(idx) from S.log'), index)
  await a.put('later', 1, { ttl: 3600 })
  const b = await join({}, pooler.url)
  assert.equal((await b.status()).snapshotIndex, index)
  assert.deepEqual(await whole(b), await whole(a))
})

test('the log keeps snapshot.keepBytes behind the snapshot', async (t) => {
  const { join, number } = newStore(t, { snapshot: { keepBytes: 256 * 1024 } })
  const a = await join()
  await fill(a, 10)
  await a.cluster.snapshot()
  assert.equal(await number('select count(*) from S.log'), 4)
})

test('the tables stay bounded under overwrites by three processes', async (t) => {
  // No process gets further behind than `keepBytes`: one that reloads twice would pin the log.
  const snapshot = { logBytes: MiB, keepBytes: MiB }
  const plugins = { 'event-stream': { retainBytes: MiB } }
  const { join, number } = newStore(t, { snapshot, plugins, shutdownMs: 60_000 })
  const all = await Promise.all([join(), join(), join()])
  for (let round = 0; round < 12; round++) {
    for (const db of all) await fill(db, 6)
    await until('the log is compacted', async () => (await number('select count(*) from S.log')) < 40)
  }
  await Promise.all(all.map((db) => db.close()))
  assert.equal(await number('select count(*) from S.snapshots'), 1)
  assert.ok((await number('select sum(size_bytes) from S.changes')) <= MiB)
  // 13.5 MiB were written, and about twice as much to the table of changes.
  const size = (table: string): Promise<number> => number(`select pg_total_relation_size('S.${table}')`)
  assert.ok((await size('log')) < 8 * MiB, `${await size('log')}`)
  assert.ok((await size('changes')) < 8 * MiB, `${await size('changes')}`)
})

test('a caller that awaits each write is not refused while another process holds the lease of the snapshot', async (t) => {
  const { join, connect } = newStore(t)
  const db = await join()
  const { database, store } = await connect()
  const other = new SnapshotTable(database, store.id)
  assert.ok(await other.begin('other', 0))
  // Writes are refused at 8 MiB of log.
  const filled = fill(db, 20, MiB / 2)
  await until('the log is near its limit', () => db.local.get('k/13') !== undefined)
  await other.abandon('other')
  await filled
})

test('processes that ask for a snapshot at once share one', async (t) => {
  const { join, sql, number } = newStore(t)
  const all = [await join(), await join(), await join()]
  await sql(`create table S.completed (id text);
    create function S.note() returns trigger language plpgsql security definer as 'begin insert into S.completed values (new.id); return new; end';
    create trigger note after update on S.snapshots for each row when (new.state = 'complete') execute function S.note()`)
  await all[0]!.put('k', 1)
  for (const db of all) await db.get('k')
  const taken = await Promise.all(all.map((db) => db.cluster.snapshot()))
  assert.deepEqual(taken, [taken[0], taken[0], taken[0]])
  assert.equal(await number('select count(*) from S.completed'), 1)
})

test('processes that each live for a moment still compact the log', async (t) => {
  const { join, number } = newStore(t)
  for (let run = 0; run < 2; run++) {
    const db = await join({ shutdownMs: 60_000 })
    await db.put('k', randomBytes(600 * 1024))
    await db.close()
  }
  assert.equal(await number(`select count(*) from S.snapshots where state = 'complete'`), 1)
  assert.equal(await number('select count(*) from S.log'), 1)
})

test('the lease of a dead process is respected until it ends, and its parts are deleted', async (t) => {
  const { join, sql, number } = newStore(t)
  const a = await join()
  await sql(`insert into S.snapshots select 'dead', id, 'writing', now() + interval '1 hour' from S.stores;
    insert into S.snapshot_parts values ('dead', 0, 'half')`)
  await a.put('k', 1)
  assert.equal((await rejection(a.cluster.snapshot({ timeoutMs: 50 }))).code, 'TIMEOUT')
  assert.equal(await (await join()).get('k'), 1)
  await sql(`update S.snapshots set held_until = now()`)
  await a.cluster.snapshot()
  assert.equal(await number(`select count(*) from S.snapshot_parts where snapshot = 'dead'`), 0)
})

test('writes continue while a snapshot is stuck, and its failure does not stop the process', async (t) => {
  const { join, sql, number } = newStore(t)
  const a = await join()
  await sql(`create function S.stall() returns trigger language plpgsql as 'begin perform pg_sleep(60); return new; end';
    create trigger stall before insert on S.snapshot_parts for each row execute function S.stall()`)
  await a.put('k', 1)
  const failed = rejection(a.cluster.snapshot())
  await until('the snapshot is stuck', () => number(`select count(*) ${SLEEPING}`))
  await a.put('k', 2)
  await sql(`select pg_terminate_backend(pid) ${SLEEPING}; drop trigger stall on S.snapshot_parts`)
  assert.equal((await failed).code, 'NOT_READY')
  await a.cluster.snapshot()
  assert.equal(await number('select count(*) from S.snapshots'), 1)
  assert.equal(await (await join()).get('k'), 2)
})

test('a process ends the lease of a snapshot that an outage has interrupted', async (t) => {
  const proxy = await proxied(t)
  const { join, sql, number } = newStore(t)
  const a = await join({}, proxy.url)
  await sql(`create function S.stall() returns trigger language plpgsql as 'begin perform pg_sleep(60); return new; end';
    create trigger stall before insert on S.snapshot_parts for each row execute function S.stall()`)
  await a.put('k', 1)
  const failed = assert.rejects(a.cluster.snapshot(), { code: 'NOT_READY' })
  await until('the snapshot is stuck', () => number(`select count(*) ${SLEEPING}`))
  proxy.refuse()
  await failed
  await sql(`select pg_terminate_backend(pid) ${SLEEPING}; drop trigger stall on S.snapshot_parts;
    update S.snapshots set held_until = 'infinity'`)
  proxy.restore()
  await a.get('k')
  await a.cluster.snapshot()
  assert.equal(await number('select count(*) from S.snapshots'), 1)
})

test('a snapshot is taken even if the server has no connection left', async (t) => {
  const { join, sql, number } = newStore(t)
  const a = await join()
  await a.put('k', 1)
  await sql('alter role app connection limit 1')
  atEnd(t, () => sql('alter role app connection limit -1'))
  const { index } = await a.cluster.snapshot()
  assert.equal(await number('select min(idx) from S.log'), index)
})

test('a snapshot is not completed without its lease, or from a history that the log lacks', async (t) => {
  const { join, sql, connect } = newStore(t)
  await (await join()).put('k', 1)
  const { database, store } = await connect()
  const table = new SnapshotTable(database, store.id)
  const [seen] = await sql<Position>(
    'select idx::int4 as index, origin, 0 as epoch from S.log order by idx desc',
  )
  const snapshot = { index: seen!.index, revision: 1, sizeBytes: 0, parts: 0 }
  assert.deepEqual([await table.begin('slow', 0), await table.begin('next', 0)], [true, false])
  await sql('update S.snapshots set held_until = now()')
  assert.equal(await table.begin('next', 0), true)
  assert.equal(await table.complete({ ...snapshot, id: 'slow' }, seen!), false)
  assert.equal(await table.complete({ ...snapshot, id: 'next' }, { ...seen!, origin: 'lost' }), false)
  assert.equal(await table.complete({ ...snapshot, id: 'next' }, seen!), true)
})

test('a load succeeds even if snapshots are replaced faster than it reads them', async (t) => {
  const { join, sql, number, connect } = newStore(t)
  const a = await join()
  const replace = async (): Promise<number> => {
    await a.increment('n')
    return (await a.cluster.snapshot()).index
  }
  const indexes = [await replace()]
  const { database, store } = await connect()
  const query = database.query.bind(database)
  t.mock.method(database, 'query', async (...call: Parameters<typeof query>) => {
    if (call[0].includes('snapshot_parts') && indexes.length < 10) indexes.push(await replace())
    return query(...call)
  })
  const parts = { clock: systemPorts.clock, slices: [], changeLog: undefined }
  const loaded = await new SnapshotLoader({ ...parts, database, store }).load()
  assert.equal(loaded?.machine.appliedIndex, indexes[1])
  assert.equal(await number('select min(idx) from S.log'), indexes[1])
  await sql('update S.snapshots set held_until = now()')
  assert.equal(await replace(), await number('select min(idx) from S.log'))
})

test('a damaged or missing snapshot is refused', async (t) => {
  const { join, sql } = newStore(t)
  const a = await join()
  await fill(a, 1)
  await a.cluster.snapshot()
  await a.close()
  await sql('update S.snapshot_parts set data = set_byte(data, 999, 255 - get_byte(data, 999))')
  await assert.rejects(join(), {
    code: 'CORRUPTED',
    message: /part 0 of the snapshot at index \d+ .* is damaged/,
  })
  await sql('delete from S.snapshot_parts')
  await assert.rejects(join(), { code: 'CORRUPTED', message: /part 0 .* is missing/ })
  await sql('delete from S.snapshots')
  await assert.rejects(join(), { code: 'CORRUPTED', message: /has no snapshot, and its log begins at index/ })
})

test('a running process replaces a snapshot whose log an earlier version has deleted', async (t) => {
  const { join, sql } = newStore(t)
  const a = await join()
  await a.put('k', 1)
  await a.cluster.snapshot()
  await a.put('k', 2)
  await sql('delete from S.log where idx < (select max(idx) from S.log)')
  // An idle process looks at the table every ten seconds.
  const { clock } = systemPorts
  const monotonicMs = clock.monotonicMs.bind(clock)
  t.mock.method(clock, 'monotonicMs', () => monotonicMs() + 10_000)
  const b = await until('the store opens again', () => join().catch(() => undefined))
  assert.equal(await b.get('k'), 2)
})

test('a process that fell behind reloads: its watch and mirror miss nothing, and its waiting write is applied', async (t) => {
  const proxy = await proxied(t)
  const { join, number } = newStore(t, WATCHES)
  const [a, b] = [await join(), await join({}, proxy.url)]
  const mirror = await b.mirror({ prefix: 'n/' })
  const watch = b.watch({ prefix: 'n/' })[Symbol.asyncIterator]()
  await a.put('n/0', 0)
  assert.deepEqual(await next(watch, 1), [0])
  proxy.refuse()
  await until('b has noticed', async () => !(await b.status()).ready)
  const waiting = b.increment('count')
  for (const i of upTo(20, 1)) {
    await a.put(`n/${i}`, i)
    if (i % 8 === 0) await a.cluster.snapshot()
  }
  assert.ok((await number('select count(*) from S.log')) < 6)
  proxy.restore()
  await waiting
  assert.equal(await a.get('count'), 1)
  assert.deepEqual(await next(watch, 19), upTo(20, 1))
  await until('the mirror has all keys', () => mirror.size === 20)
  assert.deepEqual(await whole(b), await whole(a))
})

test('a process is not ready while it takes long to load the snapshot that it needs', async (t) => {
  const proxy = await proxied(t)
  const { join } = newStore(t)
  const [a, b] = [await join(), await join({}, proxy.url)]
  proxy.refuse()
  await until('b has noticed', async () => !(await b.status()).ready)
  for (const i of upTo(20, 1)) {
    await a.put('n', i)
    if (i % 8 === 0) await a.cluster.snapshot()
  }
  const load = Promise.withResolvers<void>()
  // oxlint-disable-next-line typescript/unbound-method -- called with its `this` below
  const { load: original } = SnapshotLoader.prototype
  t.mock.method(SnapshotLoader.prototype, 'load', function (this: SnapshotLoader, position?: Position) {
    return load.promise.then(() => original.call(this, position))
  })
  proxy.restore()
  try {
    await until('b lags', async () => (await b.status()).readiness === 'lagging')
    assert.match((await b.status()).waitsFor!, /^a snapshot from the database/)
  } finally {
    load.resolve()
  }
  await b.ready()
  assert.equal(b.local.get('n'), await a.get('n'))
})

/** A process whose data takes most of its quota, and which is held up before the last part of the snapshot that it needs. */
async function withFreedData(t: TestContext) {
  const proxy = await proxied(t)
  const store = newStore(t, { limits: { memoryBytes: 4 * MiB }, snapshot: { keepBytes: 0 } })
  const [a, b] = [await store.join(), await store.join({}, proxy.url)]
  await fill(a, 50)
  await a.put('mode', 'old')
  await b.get('mode')
  proxy.refuse()
  await until('b has noticed', async () => !(await b.status()).ready)
  await a.put('mode', 'new')
  await a.put('other', 1)
  await store.sql('create table S.uncompacted as select * from S.log')
  await a.cluster.snapshot()
  const [reached, lastPart] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
  t.after(() => lastPart.resolve())
  // oxlint-disable-next-line typescript/unbound-method -- called with its `this` below
  const { readPart } = SnapshotTable.prototype
  t.mock.method(
    SnapshotTable.prototype,
    'readPart',
    async function (this: SnapshotTable, ...[snapshot, part]: Parameters<typeof readPart>) {
      if (part === snapshot.parts - 1) {
        reached.resolve()
        await lastPart.promise
      }
      return readPart.call(this, snapshot, part)
    },
  )
  proxy.restore()
  await reached.promise
  return { a, b, proxy, sql: store.sql, goOn: lastPart.resolve }
}

test('a process frees its data if the snapshot does not fit beside it, and no read sees an empty store', async (t) => {
  const { a, b, goOn } = await withFreedData(t)
  assert.throws(() => b.local.get('mode'), { code: 'NOT_READY' })
  assert.equal((await b.status()).readiness, 'catching-up')
  const eventual = b.get('mode', { consistency: 'eventual' })
  goOn()
  assert.equal(await eventual, 'new')
  await b.ready()
  assert.deepEqual(await whole(b), await whole(a))
})

test('a process that has freed its data loads the snapshot again after an outage', async (t) => {
  const { a, b, proxy, goOn } = await withFreedData(t)
  proxy.refuse()
  goOn()
  await until('b has noticed', async () => (await b.status()).readiness === 'no-leader')
  assert.throws(() => b.local.get('mode'), { code: 'NOT_READY' })
  proxy.restore()
  assert.deepEqual(await whole(b), await whole(a))
})

test('a process that has freed its data starts again if the database loses the snapshot', async (t) => {
  const { a, b, sql, goOn } = await withFreedData(t)
  const restarted = new Promise((resolve) => b.on('restart', ({ reason }) => resolve(reason)))
  await sql('insert into S.log select * from S.uncompacted on conflict do nothing')
  await sql('delete from S.snapshot_parts')
  await sql('delete from S.snapshots')
  goOn()
  assert.equal(await restarted, 'history-lost')
  assert.deepEqual(await whole(b), await whole(a))
})

test('snapshots go on while the erasure of changes keeps failing', async (t) => {
  const { join, sql } = newStore(t, WATCHES)
  const a = await join()
  const { revision } = await a.put('password', 'hunter2')
  await a.cluster.snapshot()
  await sql(`create function S.refuse() returns trigger language plpgsql as $$ begin raise 'refused'; end $$`)
  await sql('create trigger refuse before delete on S.changes for each row execute function S.refuse()')
  await a.compactHistory({ revision })
  const { appliedIndex } = await a.status()
  await fill(a, 20)
  await until('a snapshot is taken', async () => (await a.status()).snapshotIndex > appliedIndex)
})

test('a write whose answer was lost is not applied again after a reload', async (t) => {
  const proxy = await proxied(t)
  const { join, sql, number } = newStore(t)
  const [a, b] = [await join(), await join({}, proxy.url)]
  await sql(`create table S.go ();
    create function S.hold() returns trigger language plpgsql security definer
      as 'begin while not exists (select from S.go) loop perform pg_sleep(0.01); end loop; return new; end';
    create trigger hold before insert on S.log for each row execute function S.hold()`)
  const lost = assert.rejects(b.increment('count', { requestId: 'once' }), {
    code: 'CONNECTION_LOST',
    outcome: 'unknown',
    retryable: true,
  })
  await until('the append has begun', () => number(`select count(*) ${SLEEPING}`))
  proxy.refuse()
  await sql('insert into S.go default values')
  await until('the write is in the log', () => a.get('count'))
  await a.put('later', 1)
  await a.cluster.snapshot()
  proxy.restore()
  await lost
  await b.increment('count', { requestId: 'once' })
  assert.equal(await b.get('count'), 1)
})

test('a watch and the history reach, on a new process, before snapshots that different processes have taken', async (t) => {
  const { join } = newStore(t, WATCHES)
  const revisions: number[] = []
  for (let run = 0; run < 3; run++) {
    const db = await join()
    for (let i = 0; i < 5; i++) {
      revisions.push((await db.put('n', revisions.length)).revision)
      if (i === 2) await db.cluster.snapshot()
    }
    await db.close()
  }
  const last = await join()
  const resumed = (at: number) => last.watch({ after: revisions[at]! })[Symbol.asyncIterator]()
  assert.deepEqual(await next(resumed(10), 4), upTo(15, 11))
  assert.deepEqual(await next(resumed(0), 14), upTo(15, 1))

  const fresh = await join()
  const { changes, oldest } = await fresh.history({ key: 'n' })
  assert.deepEqual([changes.map(({ revision }) => revision), oldest], [revisions.toReversed(), 0])
  const another = await join()
  assert.equal((await another.revert({ key: 'n', revision: revisions[1]! })).ok, true)
  assert.equal(await last.get('n'), 1)
})

test('a watch from changes that are no longer stored, or damaged, gets COMPACTED', async (t) => {
  const { join, sql } = newStore(t, { plugins: { 'event-stream': { retainBytes: 256 * 1024 } } })
  const a = await join()
  const { revision: first } = await a.put('n', 0)
  await fill(a, 10)
  const { revision } = await a.put('n', 1)
  await a.put('n', 2)
  await a.cluster.snapshot()
  const from = (db: Concord, at: number) =>
    next(db.watch({ prefix: 'n', after: at })[Symbol.asyncIterator](), 1)
  const b = await join()
  await assert.rejects(from(b, first), { code: 'COMPACTED' })
  assert.deepEqual(await from(b, revision), [2])
  await sql(`update S.changes set data = 'damaged'`)
  const c = await join()
  await assert.rejects(from(c, revision), { code: 'COMPACTED' })
  assert.equal(await c.get('n'), 2)
})
