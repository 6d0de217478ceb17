// The sessions that a process occupies on the server while its statements do not end.
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { type TestContext, after, test } from 'node:test'
import pg from 'pg'
import { type Concord, open } from '../../../../runtime/index.ts'
import { systemPorts } from '../../../../runtime/system/system-ports.ts'
import { Database, END_MS } from '../../../../runtime/postgres/connection/database.ts'
import { ManualClock } from '../../../support/clock.ts'
import { atEnd } from '../../../support/node.ts'
import { startPgBouncer, startPostgres, startProxy } from '../../../support/postgres.ts'
import { until } from '../../../support/until.ts'

const server = await startPostgres()
const pooler = await startPgBouncer(server)
after(() => Promise.all([pooler.close(), server.close()]))

const ROUTES = { directly: server, 'through PgBouncer': pooler }

async function node(t: TestContext, url: string, timeoutMs: number, name = 'default'): Promise<Concord> {
  const config = {
    log: { level: 'silent' },
    timeoutMs: 60_000,
    storage: { postgres: { url, timeoutMs, name } },
  } as const
  // On a loaded machine a start may miss a short timeout.
  const db = await until('the store opens', () => open(config).catch(() => undefined))
  atEnd(t, () => db.close())
  return db
}

/** Resolves with the function that releases the lock. */
async function lockTable(t: TestContext, table: string): Promise<() => Promise<void>> {
  const client = new pg.Client({ connectionString: server.adminUrl, ssl: false })
  await client.connect()
  atEnd(t, () => client.end())
  await client.query(`begin; lock table concord.${table}`)
  return async () => void (await client.query('commit'))
}

/** The sessions of Concord that meet a condition. */
const sessions = (condition: string): Promise<{ pid: number; began: string }[]> =>
  server.query(
    `select pid, query_start::text as began from pg_stat_activity where usename = 'app' and ${condition}`,
  )

const waiting = (): ReturnType<typeof sessions> => sessions(`wait_event_type = 'Lock'`)
const sending = (): ReturnType<typeof sessions> => sessions(`wait_event = 'ClientWrite'`)

/** `Database.end` gives the server a second, which a loaded machine may exceed. This makes it a minute. */
function extendEndTimeout(t: TestContext): void {
  const { clock } = systemPorts
  const setTimer = clock.after.bind(clock)
  const end = t.mock.method(Database.prototype, 'end', function (this: Database) {
    end.mock.restore()
    t.mock.method(clock, 'after', (...[ms, ...rest]: Parameters<typeof setTimer>) =>
      setTimer(ms === END_MS ? 60_000 : ms, ...rest),
    )
    return this.end()
  })
}

for (const [route, target] of Object.entries(ROUTES)) {
  // The log is locked inside a function, and the other table before its statement begins.
  for (const table of ['log', 'processes'])
    test(`attempts behind a lock on ${table} leave no sessions, ${route}`, async (t) => {
      const db = await node(t, target.url, 300)
      const release = await lockTable(t, table)
      const attempts = new Set<string>()
      await until('five attempts have waited', async () => {
        const [found] = await Promise.all([
          waiting(),
          db.cluster.members({ timeoutMs: 50 }).catch(() => undefined),
        ])
        assert.ok(found.length <= 3, `${found.length} sessions wait`)
        for (const { began } of found) attempts.add(began)
        return attempts.size >= 5
      })
      await release()
      await db.put('k', route)
    })

  test(`close() ends a statement that waits for a lock, ${route}`, async (t) => {
    const db = await node(t, target.url, 600_000)
    await lockTable(t, 'log')
    await until('a round waits', async () => (await waiting()).length > 0)
    extendEndTimeout(t)
    await db.close()
    await until('no session waits', async () => (await waiting()).length === 0)
  })

  test(`a connection that the network has lost is replaced long before its timeout, ${route}`, async (t) => {
    const proxy = await startProxy(target)
    atEnd(t, () => proxy.close())
    // A store of its own: the others do not have the plugin.
    const storage = { postgres: { url: proxy.url, name: 'locks', timeoutMs: 20_000 } }
    const db = await open({
      storage,
      log: { level: 'silent' },
      timeoutMs: 60_000,
      plugins: { coordination: true },
    })
    atEnd(t, () => db.close())
    const lock = await db.lock(route, { ttl: 40 })
    // A call that ends before the timeout of the connection shows that the timeout has not replaced it.
    const soon = { timeoutMs: 19_900 }
    proxy.silence()
    await db.put('k', route, soon)
    proxy.silence()
    assert.equal(await db.get('k', soon), route)
    assert.equal(lock.signal.aborted, false)
    await until('the other connections are closed', () => proxy.connections === 1)
  })

  test(`the server ends the round of a process that never returns, ${route}`, async (t) => {
    const proxy = await startProxy(target)
    atEnd(t, () => proxy.close())
    await node(t, proxy.url, 1000)
    await lockTable(t, 'log')
    await until(
      'a round waits',
      async () => (await sessions(`wait_event_type = 'Lock' and query like '%read_log%'`)).length > 0,
    )
    proxy.refuse()
    await until(
      'no round waits',
      async () => (await sessions(`wait_event_type = 'Lock' and query like '%read_log%'`)).length === 0,
    )
  })
}

test('a snapshot outlasts the loss of its connection', async (t) => {
  const proxy = await startProxy(server)
  atEnd(t, () => proxy.close())
  const db = await node(t, proxy.url, 5000)
  await db.put('k', 'in the snapshot')
  const { revision } = await db.status()
  proxy.beforeStatement = (text) => {
    if (!text.includes(`set state = 'complete'`)) return undefined
    proxy.beforeStatement = undefined
    proxy.silence()
    return undefined
  }
  assert.ok((await db.cluster.snapshot()).revision >= revision)
  assert.equal(proxy.beforeStatement, undefined)
})

test('a large write that takes longer than its first attempt may gets more time when it is sent again', async (t) => {
  const db = await node(t, server.url, 500, 'narrow')
  // To the process, a server that is silent for 2 s looks like an upload of 2 s.
  await server.query(`create function concord.slow() returns trigger language plpgsql as
    $$ begin perform pg_sleep(2); return new; end $$`)
  atEnd(t, async () => void (await server.query('drop function concord.slow cascade')))
  await server.query(`create trigger slow before insert on concord.log
    for each row when (length(new.data) > 500000) execute function concord.slow()`)
  await db.put('large', randomBytes(1_000_000))
})

test('a statement at which the server works keeps its connection, and the server is seldom asked', async (t) => {
  const proxy = await startProxy(server)
  atEnd(t, () => proxy.close())
  const clock = new ManualClock()
  const db = await Database.create({ url: proxy.url, schema: 'concord', timeoutMs: 10_000 }, clock)
  atEnd(t, () => db.close())
  // This node only creates the tables. If it stayed open, its heartbeat would wait for the lock, too.
  await (await node(t, server.url, 60_000)).close()
  const release = await lockTable(t, 'stores')
  const slow = db.query('select from concord.stores')
  await until('the statement waits', async () => (await waiting()).length > 0)
  for (let second = 1; second <= 9; second++) {
    await clock.advance(1000)
    await until(
      `the check of second ${second} has ended`,
      () => proxy.connections === 1 && proxy.accepted > 1,
    )
  }
  await release()
  await slow
  assert.ok(proxy.accepted <= 4, `${proxy.accepted} connections`)
})

test('a login with SET role waits for a lock on one connection, and ends the sessions that it leaves', async (t) => {
  await server.query(`create role login login password '${server.password}' in role app`)
  await server.query('alter role login set role = app')
  const proxy = await startProxy(server)
  atEnd(t, () => proxy.close())
  await (await node(t, server.url, 60_000)).close()
  const url = Object.assign(new URL(proxy.url), { username: 'login' }).href
  const ofLogin = (): Promise<{ pid: number }[]> =>
    server.query(`select pid from pg_stat_activity where usename = 'login' and wait_event_type = 'Lock'`)

  const release = await lockTable(t, 'log')
  const opening = open({ log: { level: 'silent' }, storage: { postgres: { url, timeoutMs: 20_000 } } })
  opening.catch(() => undefined)
  const first = await until('the start waits', async () => (await ofLogin())[0])
  const { accepted } = proxy
  await until('a second check has begun', () => proxy.accepted >= accepted + 2)
  assert.deepEqual(await ofLogin(), [first])
  await release()
  const db = await opening
  atEnd(t, () => db.close())

  // Only the check can replace the connection before its timeout.
  proxy.silence()
  await db.put('k', 'by a login', { timeoutMs: 19_000 })
  await until('the lost session has ended', async () => {
    const left = await server.query('select from pg_stat_activity where pid = $1', [first.pid])
    return left.length === 0
  })
})

test('a process ends the transaction of one that is frozen', async (t) => {
  const proxy = await startProxy(server)
  atEnd(t, () => proxy.close())
  // A store of its own: the server needs longer to send this log than a process with a short timeout waits.
  const frozen = await node(t, proxy.url, 600_000, 'large')
  const writer = await node(t, server.url, 60_000, 'large')
  proxy.refuse()
  // More than the buffers of the sockets hold.
  for (let count = 0; count < 6; count++) await writer.put('large', randomBytes(1_000_000))
  proxy.beforeStatement = (text) => void (text.includes('read_log') && proxy.freeze())
  proxy.restore()
  await until('the server cannot send', async () => (await sending()).length > 0)
  // A frozen process cannot end its own session by a second connection.
  proxy.blackhole()
  await node(t, server.url, 300)
  await until('the transaction has ended', async () => (await sending()).length === 0)
  proxy.beforeStatement = undefined
  proxy.restore()
  proxy.reset()
  await writer.put('large', 'last')
  assert.equal(await frozen.get('large'), 'last')
})

test('the server ends the transaction of a frozen process, if no other one runs', async (t) => {
  const proxy = await startProxy(server)
  atEnd(t, () => proxy.close())
  const db = await Database.create({ url: proxy.url, schema: 'concord', timeoutMs: 500 }, new ManualClock())
  atEnd(t, () => db.close())
  const [{ pid }] = (await db.query('select pg_backend_pid() as pid')) as [{ pid: number }]
  proxy.freeze()
  db.query(`select repeat('x', 20000000)`).catch(() => undefined)
  await until('the session has ended', async () => (await sessions(`pid = ${pid}`)).length === 0)
})

test('the idle session of a connection that the network has lost is ended', async (t) => {
  const proxy = await startProxy(server)
  atEnd(t, () => proxy.close())
  const db = await node(t, `${proxy.url}?application_name=lost`, 300)
  const own = (): ReturnType<typeof sessions> => sessions(`application_name = 'lost'`)
  const first = await until('it has a session', async () => (await own())[0])
  proxy.blackhole()
  await assert.rejects(db.get('k', { timeoutMs: 50 }))
  proxy.restore()
  await db.get('k')
  await until('the session has ended', async () => (await own()).every(({ pid }) => pid !== first.pid))
})

test('commits that wait for a standby are not ended, and their number is bounded', async (t) => {
  const clock = new ManualClock()
  const options = { url: server.url, schema: 'concord', timeoutMs: 1 }
  const db = await Database.create(options, clock)
  const other = await Database.create({ ...options, timeoutMs: 60_000 }, systemPorts.clock)
  atEnd(t, () => Promise.all([db.close(), other.close()]))
  await other.query('create table public.commits (n int4)')
  await server.configure({ synchronous_standby_names: 'absent' })
  atEnd(t, () => server.configure({ synchronous_standby_names: null }))
  // The checkpointer tells the sessions that they have to wait.
  await server.query('checkpoint')
  for (const count of [1, 2, 3]) {
    let code: string | undefined
    db.query('insert into public.commits values (1)').catch((error: { code: string }) => (code = error.code))
    await until('the commit waits', async () => (await sessions(`wait_event = 'SyncRep'`)).length === count)
    await clock.advanceUntil('the timeout', () => code !== undefined, 1)
    assert.equal(code, 'CONNECTION_LOST')
  }
  await assert.rejects(db.query('select 1'), { code: 'CANNOT_CONNECT', message: /3 earlier sessions/ })
  assert.deepEqual(await other.query('select from public.commits'), [])
  await server.configure({ synchronous_standby_names: null })
  await until('the connection works again', () => db.query('select 1').catch(() => undefined))
})
