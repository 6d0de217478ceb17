// `publish` and `subscribe` between processes on PostgreSQL.
import { after, test } from 'node:test'
import { type Concord, open } from '../../../../runtime/index.ts'
import { publishThrough } from '../../../plugins/event-stream/message-traffic.ts'
import { atEnd } from '../../../support/node.ts'
import { startPostgres } from '../../../support/postgres.ts'

const server = await startPostgres()
after(() => server.close())

test('messages arrive once and in one order while the server ends all connections', async (t) => {
  const join = async (): Promise<Concord> => {
    const storage = { postgres: { url: server.url, schema: 'messages', pollMs: 20 } }
    const plugins = { 'event-stream': true }
    const db = await open({ log: { level: 'silent' }, timeoutMs: 60_000, storage, plugins })
    atEnd(t, () => db.close())
    return db
  }
  await publishThrough([await join(), await join()], () =>
    server.query(
      "select pg_terminate_backend(pid) from pg_stat_activity where backend_type = 'client backend' and pid <> pg_backend_pid()",
    ),
  )
})
