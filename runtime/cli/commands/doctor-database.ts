/**
 * The checks of `concord doctor` for a store that keeps its data in PostgreSQL. They help an operator to find out
 * whether the database is why a process cannot open the store, or is slow. So they connect to the database themselves
 * and need no running node. They create nothing in the database.
 *
 * Each check returns a row for the command's output, which says what was found, what was expected, and what to do
 * (`next`). The result `failed` makes the command fail, and a `warning` does not. "The role" is the PostgreSQL user as
 * which Concord connects.
 */
import { messageOf } from '../../../core/errors.ts'
import type { CheckResult } from '../../../engine/plugin.ts'
import type { PostgresConfig } from '../../config/index.ts'
import { systemPorts } from '../../system/system-ports.ts'
import { Database } from '../../postgres/connection/database.ts'
import { IS_READ_ONLY } from '../../postgres/call-guards.ts'
import { findStore, isRenamed } from '../../postgres/schema.ts'
import { unsafeSettings } from '../../postgres/unsafe-settings.ts'

/** How many queries are timed to measure the round trip. */
const ROUND_TRIPS = 9
/** The longest round trip that gives no warning. If it takes longer, the server is probably in another region. */
const SLOW_MS = 20
/**
 * The share of `max_connections` that may be in use without a warning. Some must stay free, because the old and the new
 * processes are connected at the same time during a rolling deployment.
 */
const BUSY_SHARE = 0.8

interface Server {
  readonly isReadOnly: boolean
  /** True if the role may create Concord's tables, or if the tables exist already. */
  readonly mayCreate: boolean
}

const CONNECTIONS = `select
  (select sum(numbackends)::int4 from pg_catalog.pg_stat_database) as used,
  current_setting('max_connections')::int4 as max`

/**
 * Returns one row of the type `Server`. `$1` is the name of the schema for Concord's tables.
 *
 * If the schema exists, the role needs the right to create tables in it. Otherwise the role needs the right to create
 * the schema in the database. It needs neither right if the table `concord_format` exists. Concord creates all its
 * tables in one transaction, so the others then exist too.
 */
const SERVER = `select
  ${IS_READ_ONLY} as "isReadOnly",
  coalesce(
    (select has_schema_privilege(oid, 'create') from pg_catalog.pg_namespace where nspname = $1),
    has_database_privilege(current_database(), 'create')
  ) or exists (select from pg_catalog.pg_tables where schemaname = $1 and tablename = 'concord_format') as "mayCreate"`

/** Runs all checks. If the connection fails or a check throws, the result is a single failed row with that error. */
export async function checkDatabase(postgres: PostgresConfig): Promise<CheckResult[]> {
  const reachable = {
    check: 'database',
    expected: 'a primary server that accepts the role',
    next: 'check storage.postgres, the server, and the network to it',
  }
  let database: Database | undefined
  try {
    database = await Database.create(postgres, systemPorts.clock)
    const [server] = (await database.query<Server>(SERVER, [postgres.schema])) as [Server]
    const name = `PostgreSQL ${database.serverVersion} at ${database.address}`
    return [
      server.isReadOnly ? readOnly(name) : { ...reachable, result: 'ok', found: name },
      await checkStore(database, postgres, server),
      await checkConnections(database),
      await checkRoundTrip(database),
      ...(await unsafeSettings(database)).map((finding) => ({
        check: 'safety',
        result: 'warning' as const,
        found: finding,
        expected: 'nothing that may lose data or secrets',
        next: 'change the setting that it names',
      })),
    ]
  } catch (error) {
    return [{ ...reachable, result: 'failed', found: messageOf(error) }]
  } finally {
    await database?.end()
  }
}

const readOnly = (server: string): CheckResult => ({
  check: 'database',
  result: 'failed',
  found: `${server} is read-only: writes fail, and no process can open the store`,
  expected: 'a server that accepts writes',
  next: 'check whether its disk is full, whether another server is the primary now, and default_transaction_read_only',
})

/**
 * Checks that the store exists, or that the first node will be able to create it. Also warns if the schema has been
 * renamed. Concord keeps stored functions in the schema, and their bodies then still name the old schema.
 */
async function checkStore(
  database: Database,
  { schema, name }: PostgresConfig,
  { mayCreate }: Server,
): Promise<CheckResult> {
  const about = {
    check: 'store',
    expected: 'it exists, or the role may create it',
    next: `as an administrator: CREATE SCHEMA ${database.schema} AUTHORIZATION the_role`,
  }
  const store = `${name} in schema ${schema}`
  if ((await findStore(database, name)) !== undefined) {
    if (!(await isRenamed(database))) return { ...about, result: 'ok', found: store }
    return {
      check: 'store',
      result: 'warning',
      found: `${store}; the schema has been renamed, and its functions still use the tables under the old name`,
      expected: 'functions that use the tables of their own schema',
      next: 'open the store once as the role that owns them',
    }
  }
  if (mayCreate)
    return { ...about, result: 'ok', found: `${store} does not exist yet; the first node creates it` }
  return {
    ...about,
    result: 'failed',
    found: `${store} does not exist, and the role may not create its tables`,
  }
}

async function checkConnections(database: Database): Promise<CheckResult> {
  const about = { check: 'connections', expected: `at most ${BUSY_SHARE * 100} % of max_connections` }
  try {
    const { used, max } = (await database.query<{ used: number; max: number }>(CONNECTIONS))[0]!
    return {
      ...about,
      result: used <= max * BUSY_SHARE ? 'ok' : 'warning',
      found: `${used} of ${max} in use`,
      next: 'raise max_connections, or connect through a pooler',
    }
  } catch (error) {
    const finding = `cannot count them: ${messageOf(error)}`
    return { ...about, result: 'warning', found: finding, next: 'let the role read pg_stat_database' }
  }
}

async function checkRoundTrip(database: Database): Promise<CheckResult> {
  const { clock } = systemPorts
  const times: number[] = []
  for (let count = 0; count < ROUND_TRIPS; count++) {
    const fromMs = clock.monotonicMs()
    await database.query('select 1')
    times.push(clock.monotonicMs() - fromMs)
  }
  const medianMs = times.sort((a, b) => a - b)[ROUND_TRIPS >> 1]!
  return {
    check: 'round trip',
    result: medianMs <= SLOW_MS ? 'ok' : 'warning',
    found: `median ${medianMs.toFixed(1)} ms of ${ROUND_TRIPS}`,
    expected: `at most ${SLOW_MS} ms`,
    next: 'every write and every default read waits for it: run the processes near the database',
  }
}
