/** Three processes on one store in PostgreSQL: this one, and two children that it calls over HTTP. */
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import { after, before } from 'node:test'
import { type Config, type Store, connect, open } from '../../../../runtime/index.ts'
import {
  type PgBouncer,
  type PostgresServer,
  startPgBouncer,
  startPostgres,
} from '../../../support/postgres.ts'
import { until } from '../../../support/until.ts'

const SCRIPT = join(import.meta.dirname, 'fleet-process.ts')
/** Of an admin. */
export const TOKEN = `sk_concord_${'p'.repeat(32)}`

export interface FleetProcess {
  readonly id: string
  /** Its calls have the token. */
  readonly db: Store
  /** Of its HTTP API. */
  readonly url: string
}

/** The first is this process. */
export type Fleet = readonly [FleetProcess, FleetProcess, FleetProcess]

/** Registers what has to be closed afterwards, latest first. */
type End = (close: () => Promise<unknown>) => void

export interface Route {
  readonly name: string
  /** A store of its own, once the tests run. */
  readonly storage: () => NonNullable<Config['storage']>
}

/** The two ways to a server that runs for all tests of the calling file. */
export function routesToServer(): readonly Route[] {
  let server: PostgresServer
  let bouncer: PgBouncer
  before(async () => {
    server = await startPostgres()
    // Fewer sessions than processes, so that they must share them.
    bouncer = await startPgBouncer(server, { poolSize: 2 })
  })
  after(() => Promise.all([bouncer?.close(), server?.close()]))
  return [
    { name: 'directly', storage: () => ({ postgres: { url: server.url, name: 'direct' } }) },
    { name: 'through PgBouncer', storage: () => ({ postgres: { url: bouncer.url, name: 'pooled' } }) },
  ]
}

/** Starts all three at the same time, with the plugins `auth` and `http` added to the config of each. */
export async function startFleet(configOf: (id: string) => Config, end: End): Promise<Fleet> {
  const start = async (
    id: string,
    run: (config: Config) => Promise<[Store, string]>,
  ): Promise<FleetProcess> => {
    const config = configOf(id)
    // On an overloaded machine a process may be out of contact for longer than the default allows.
    const auth = { bootstrapToken: TOKEN, staleMs: 60_000 }
    const plugins = { ...config.plugins, auth, http: { port: 0 } }
    const [db, url] = await run({ pluginTimeoutMs: 60_000, ...config, node: { id }, plugins })
    return { id, db, url }
  }
  const inChild = (config: Config): Promise<[Store, string]> => startChild(config, end)
  const starts = [
    start('p1', (config) => openHere(config, end)),
    start('p2', inChild),
    start('p3', inChild),
  ] as const
  // Everything that has started is registered before a failure ends the test.
  await Promise.allSettled(starts)
  return Promise.all(starts)
}

async function openHere(config: Config, end: End): Promise<[Store, string]> {
  const node = await open(config)
  end(() => node.close())
  const db = node.with({ token: TOKEN })
  await until('the token exists', () => db.status().catch(notYetAuthorized))
  return [db, node.plugin('http').url!]
}

async function startChild(config: Config, end: End): Promise<[Store, string]> {
  const child = spawn(process.execPath, [SCRIPT, JSON.stringify(config)], {
    stdio: ['ignore', 'ignore', 'inherit', 'ipc'],
  })
  const exited = once(child, 'exit')
  end(async () => {
    child.kill('SIGTERM')
    assert.deepEqual(await exited, [0, null])
  })
  const failed = exited.then(() => assert.fail(`${config.node!.id} has ended during its start`))
  const [url] = (await Promise.race([once(child, 'message'), failed])) as [string]
  const db = await until('the token exists', () =>
    connect(url, { token: TOKEN, timeoutMs: 60_000 }).catch(notYetAuthorized),
  )
  end(() => db.close())
  await until('the token exists', () => db.status().catch(notYetAuthorized))
  return [db, url]
}

function notYetAuthorized(error: Error & { readonly code?: string }): undefined {
  if (error.code !== 'UNAUTHORIZED' && error.code !== 'NOT_READY') throw error
  return undefined
}

/** A store whose calls go to each of these in turn. */
export function inTurn(stores: readonly Store[], turn = { next: 0 }): Store {
  const withDefaults: Store['with'] = (defaults) =>
    inTurn(
      stores.map((store) => store.with(defaults)),
      turn,
    )
  return new Proxy({} as Store, {
    get(_, name) {
      if (name === 'with') return withDefaults
      if (!(name in stores[0]!)) return undefined
      const store = stores[turn.next++ % stores.length]!
      const member: unknown = Reflect.get(store, name)
      return typeof member === 'function' ? member.bind(store) : member
    },
  })
}
