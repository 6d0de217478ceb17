/** What the application's instrumentation of `pg` and of sockets sees of a store on PostgreSQL. */
import assert from 'node:assert/strict'
import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { after, test } from 'node:test'
import { context, createContextKey } from '@opentelemetry/api'
import { AsyncLocalStorageContextManager } from '@opentelemetry/context-async-hooks'
import pg from 'pg'
import { open } from '../../../../runtime/index.ts'
import { connectUntraced, queryUntraced } from '../../../../runtime/postgres/connection/untraced-client.ts'
import { atEnd } from '../../../support/node.ts'
import { startPostgres } from '../../../support/postgres.ts'
import { until } from '../../../support/until.ts'

const server = await startPostgres({ settings: { fsync: 'off' } })
after(() => server.close())

const SUPPRESSED = createContextKey('OpenTelemetry SDK Context Key SUPPRESS_TRACING')
const REQUEST = createContextKey('request')
const storage = { postgres: { url: server.url } }

test('the patched methods of pg see the statements of the application, and none of a store', async (t) => {
  const query = t.mock.method(pg.Client.prototype, 'query')
  const connect = t.mock.method(pg.Client.prototype, 'connect')
  const db = await open({ storage, log: { level: 'silent' }, timeoutMs: 60_000 })
  await db.put('k', 1)
  assert.equal(await db.get('k'), 1)
  await db.cluster.status()
  await db.cluster.snapshot()
  await db.close()
  assert.deepEqual([connect.mock.callCount(), query.mock.callCount()], [0, 0])

  const client = new pg.Client({ connectionString: server.url, ssl: false })
  await client.connect()
  await client.query('select 1')
  await client.end()
  assert.deepEqual([connect.mock.callCount(), query.mock.callCount()], [1, 1])
})

test('a connection is opened without tracing, and outside of the request that needs it', async (t) => {
  context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable())
  atEnd(t, async () => context.disable())
  // After a reset, the call below reconnects before a poll does.
  const postgres = { ...storage.postgres, pollMs: 10_000 }
  const db = await open({ storage: { postgres }, log: { level: 'silent' }, timeoutMs: 60_000 })
  atEnd(t, () => db.close())
  // Its own socket is opened at once. The subscription must precede the reset: a heartbeat reconnects, too.
  const reset = server.resetConnections()

  const seen: unknown[] = []
  const onSocket = (): void =>
    void seen.push([SUPPRESSED, REQUEST].map((key) => context.active().getValue(key)))
  subscribe('net.client.socket', onSocket)
  atEnd(t, async () => void unsubscribe('net.client.socket', onSocket))
  await reset
  await context.with(context.active().setValue(REQUEST, 1), async () => {
    await until('it has reconnected', async () => (await db.cluster.members()) && seen.length > 0)
    await db.cluster.snapshot()
  })
  assert.deepEqual(
    seen,
    Array.from(seen, () => [true, undefined]),
  )
})

test('a version of pg with other internals is used through its public methods', async (t) => {
  const client = new pg.Client({ connectionString: server.url, ssl: false })
  atEnd(t, () => client.end())
  const publicPart = {
    connect: () => client.connect(),
    query: (config: pg.QueryConfig) => client.query(config),
  }
  await connectUntraced(publicPart as pg.Client)
  const { rows } = await queryUntraced(publicPart as pg.Client, { text: 'select 1 as n' })
  assert.deepEqual(rows, [{ n: 1 }])
})
