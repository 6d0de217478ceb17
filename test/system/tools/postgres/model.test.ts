// The random program of test/system/model/ on a store in PostgreSQL, whose log another node shares.

import { after, before } from 'node:test'
import { open } from '../../../../runtime/index.ts'
import { type PostgresServer, startPostgres } from '../../../support/postgres.ts'
import { seeds } from '../../../support/seeds.ts'
import { CONFIG, type Kind, reopened, restartable } from '../../model/kinds.ts'
import { modelTests } from '../../model/program.ts'

let server: PostgresServer
let stores = 0
before(async () => (server = await startPostgres({ settings: { fsync: 'off' } })))
after(() => server?.close())

const POSTGRES: Kind = {
  name: 'PostgreSQL',
  access: 'node',
  async start(t) {
    const storage = { postgres: { url: server.url, name: `model${++stores}` } }
    const start = (id: string) => () => open({ ...CONFIG, node: { id }, storage })
    const other = await restartable(t, start('other'))
    return reopened(t, start('own'), [
      { name: 'a restart of the other node', replacesStore: false, interrupts: [], run: other.restart },
    ])
  },
}

modelTests([POSTGRES], seeds(2, 2))
