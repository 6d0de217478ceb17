// The four promises of every call, on PostgreSQL.

import { after, before } from 'node:test'
import { open } from '../../../../runtime/index.ts'
import { type PostgresServer, startPostgres } from '../../../support/postgres.ts'
import { promiseTests } from '../../contract/promises.ts'

let server: PostgresServer
let stores = 0
before(async () => (server = await startPostgres()))
after(() => server?.close())

promiseTests([
  {
    name: 'PostgreSQL',
    isExternal: true,
    open: (configIn) =>
      open({ ...configIn('node'), storage: { postgres: { url: server.url, name: `promises_${++stores}` } } }),
  },
])
