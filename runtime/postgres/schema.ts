/**
 * Prepares PostgreSQL for a store when a process opens it, so that users need not run a migration.
 *
 * Concord keeps its tables and stored functions in one schema. Several stores can share these tables, and each store
 * has a row in the table `stores`. `openStore` creates whatever is missing. Many processes may start at once, so the
 * tables are created under an advisory lock, which is a lock on a number that the application chooses.
 *
 * `openStore` also deals with two problems of an existing schema:
 * - A newer version of Concord may have created it. The table `concord_format` holds two format numbers. `version` is
 *   the format of the tables. A process may use them only if its own `FORMAT` is at least `oldest_reader`.
 * - An administrator may have renamed it. The bodies of its functions then still name the old schema, and are
 *   rewritten.
 *
 * docs/internals/postgres-format.md describes the tables.
 */
import { ConcordError } from '../../core/errors.ts'
import { hasOwnFunctions, withWriteGuards } from './call-guards.ts'
import type { Database } from './connection/database.ts'
import { DURABLE } from './log-sql.ts'
import { logFunctions, logTables } from './log-functions.ts'
import { processTables } from './process-sql.ts'
import { body } from './quoting.ts'
import { snapshotTables } from './snapshot-table.ts'

export interface StoreRow {
  /**
   * A random number below 2^53. It marks the store's rows in the column `store` of the other tables. It is also the key
   * of the advisory lock that orders the appends to the store's log.
   */
  readonly id: number
  readonly clusterId: string
  /** By the server's clock, in ms since 1970. */
  readonly createdMs: number
}

/** The format of the tables that this version of Concord creates and supports. */
const FORMAT = 1
/** The two keys of the advisory lock under which schemas are created: "conc" and "ord" in ASCII. */
const CREATION_LOCK = [0x636f6e63, 0x6f7264].join(', ')
const INSUFFICIENT_PRIVILEGE = '42501'
/** PostgreSQL's error codes for a table, a function or another object that already exists. */
const NAME_IN_USE = new Set<unknown>(['42P07', '42723', '42710'])

/** Each of these returns the SQL for some of the tables and functions, given the quoted name of the schema. */
const PARTS: readonly ((schema: string) => string)[] = [logTables, snapshotTables, processTables]

/**
 * Returns the store of this name. Creates the schema, the tables and the store if they are missing. Many processes may
 * do so at once.
 *
 * @throws like `Database.query`. `UNSUPPORTED` - the tables need a newer version of Concord. `STORAGE_FAILED` - the
 *   schema has been renamed, and this role does not own its functions.
 */
export async function openStore(db: Database, name: string): Promise<StoreRow> {
  if (!(await hasTables(db))) await createTables(db)
  const format = await checkFormat(db)
  if (await isRenamed(db)) await adoptNewName(db, format)
  await registerStore(db, name)
  const store = await readStore(db, name)
  if (store !== undefined) return store
  throw new ConcordError(
    'STORAGE_FAILED',
    `the store ${JSON.stringify(name)} was deleted while it was opened`,
  )
}

/** Creates the store if it is missing. */
async function registerStore(db: Database, name: string): Promise<void> {
  const call = (): Promise<unknown> =>
    db.query(`call ${db.schema}.open_store(${withWriteGuards(db, '$1::text')})`, [name])
  try {
    await call()
  } catch (error) {
    // COMPAT(data, a02cb9ec): in a schema that an earlier version of Concord created, `open_store` calls `md5()`. A
    // server in FIPS mode, which allows only approved algorithms, refuses that. If this is the cause, replace the
    // functions and try again. A role that may not replace them can still open a store that already exists.
    if ((error as ConcordError).code !== 'STORAGE_FAILED' || (await hasMd5(db))) throw error
    if (await replaceFunctions(db)) await call()
    else if ((await readStore(db, name)) === undefined) {
      const text = `${placeOf(db)} creates stores with md5(), which this server refuses. Open a store once as the role that owns its functions`
      throw new ConcordError('STORAGE_FAILED', text, { outcome: 'not-applied', cause: error })
    }
  }
}

async function hasMd5(db: Database): Promise<boolean> {
  try {
    await db.query(`select pg_catalog.md5('')`)
    return true
  } catch (error) {
    if ((error as ConcordError).code === 'STORAGE_FAILED') return false
    throw error
  }
}

/** Like `openStore`, but creates nothing. */
export async function findStore(db: Database, name: string): Promise<StoreRow | undefined> {
  if (!(await hasTables(db))) return undefined
  await checkFormat(db)
  return readStore(db, name)
}

async function readStore(db: Database, name: string): Promise<StoreRow | undefined> {
  const text = `select id, cluster_id as "clusterId", created_ms as "createdMs" from ${db.schema}.stores where name = $1`
  return (await db.query<StoreRow>(text, [name]))[0]
}

/**
 * A query that returns a row if the schema has the table `concord_format`. `schemaName` is an SQL expression. The query
 * reads the system tables instead of calling `to_regclass`. That function uses a cache, which may not show tables that
 * another process created while this one waited for the advisory lock.
 */
const findFormatTable = (schemaName: string): string =>
  `select from pg_class c join pg_namespace n on n.oid = c.relnamespace
    where n.nspname = ${schemaName} and c.relname = 'concord_format'`

async function hasTables(db: Database): Promise<boolean> {
  return (await db.query(findFormatTable('$1'), [db.schemaName])).length > 0
}

/** Throws if this version of Concord may not use the tables. Otherwise resolves with the version of their format. */
async function checkFormat(db: Database): Promise<number> {
  const [row] = await db
    .query<{ version: number; oldest_reader: number }>(
      `select version, oldest_reader from ${db.schema}.concord_format`,
    )
    .catch((error: ConcordError) => {
      const { code, message, details } = error
      if (details?.['sqlState'] !== INSUFFICIENT_PRIVILEGE) throw error
      const advice =
        'Another role owns the tables: connect as that role or as a member of it, or set another storage.postgres.schema'
      throw new ConcordError(code, `${message}. ${advice}`, { outcome: 'not-applied', details })
    })
  if (row === undefined)
    throw new ConcordError('CORRUPTED', `${placeOf(db)} has an empty table concord_format`)
  if (row.oldest_reader <= FORMAT) return row.version
  throw newerFormatError(placeOf(db), row.version)
}

const placeOf = ({ schema, address }: Database): string => `the schema ${schema} at ${address}`

function newerFormatError(subject: string, format: number): ConcordError {
  const text = `${subject} has format ${format}, and this version of Concord supports format ${FORMAT}: upgrade Concord`
  return new ConcordError('UNSUPPORTED', text, { details: { found: format, expected: FORMAT } })
}

/** Whether an existing schema has been renamed, so that its functions still refer to the tables under another name. */
export async function isRenamed(db: Database): Promise<boolean> {
  const [row] = await db.query<{ own: boolean }>(`select ${hasOwnFunctions(db.schema)} as own`)
  return !row!.own
}

/**
 * Rewrites the functions of a renamed schema. Refuses if the format is newer, because this version's functions would
 * then replace newer ones.
 */
async function adoptNewName(db: Database, format: number): Promise<void> {
  if (format > FORMAT) throw newerFormatError(`${placeOf(db)} has been renamed, and`, format)
  if (await replaceFunctions(db)) return
  const text = `${placeOf(db)} has been renamed, and its functions still use the tables under the old name: this role may not replace them. Open the store once as the role that owns them`
  const details = { sqlState: INSUFFICIENT_PRIVILEGE }
  throw new ConcordError('STORAGE_FAILED', text, { outcome: 'not-applied', details })
}

/**
 * Replaces the log's functions with this version's, written for the schema's present name. Their owner and grants stay,
 * and other versions of Concord call them as before. Does nothing if the schema has a newer format. Resolves with false
 * if the role may not replace them.
 */
async function replaceFunctions(db: Database): Promise<boolean> {
  const { schema } = db
  const replacement = `begin
    perform pg_advisory_xact_lock(${CREATION_LOCK});
    if exists (select from ${schema}.concord_format where version > ${FORMAT}) then return; end if;
    ${DURABLE}
    execute ${body(logFunctions(schema, 'create or replace'))};
  end`
  try {
    await runBlock(db, replacement)
    return true
  } catch (error) {
    if ((error as ConcordError).details?.['sqlState'] === INSUFFICIENT_PRIVILEGE) return false
    throw error
  }
}

/** Runs PL/pgSQL as one transaction, whose statements see what was committed while it waited for a lock. */
const runBlock = (db: Database, block: string): Promise<unknown> =>
  db.query(
    `set transaction isolation level read committed; set local lock_timeout = ${db.lockTimeoutMs}; do ${body(block)}`,
  )

/**
 * Creates the schema if it is missing, and the tables unless another process has done so first. This is one
 * transaction, so either all tables exist or none. It is also sent as one message, so the server never holds the lock
 * while it waits for this process.
 */
async function createTables(db: Database): Promise<void> {
  const { schema } = db
  const name = body(db.schemaName)
  const definitions = `
    create table ${schema}.concord_format (version int4 primary key, oldest_reader int4 not null);
    insert into ${schema}.concord_format values (${FORMAT}, ${FORMAT});
    ${PARTS.map((part) => part(schema)).join(';\n')}`
  // Look the schema up before creating it. `create schema if not exists` would need the privilege CREATE on the
  // database even if the schema exists.
  const creation = `begin
    perform pg_advisory_xact_lock(${CREATION_LOCK});
    if exists (${findFormatTable(name)}) then return; end if;
    if not exists (select from pg_namespace where nspname = ${name}) then create schema ${schema}; end if;
    execute ${body(definitions)};
  end`
  try {
    await runBlock(db, creation)
  } catch (error) {
    throw withAdvice(error as ConcordError, schema)
  }
}

function withAdvice(error: ConcordError, schema: string): ConcordError {
  const { code, message, details } = error
  const advise = (advice: string): ConcordError =>
    new ConcordError(code, `cannot create the tables: ${message}. ${advice}`, {
      outcome: 'not-applied',
      details,
    })
  if (details?.['sqlState'] === INSUFFICIENT_PRIVILEGE)
    return advise(`Have an administrator run: create schema ${schema} authorization <the user in the URL>`)
  if (NAME_IN_USE.has(details?.['sqlState']))
    return advise('Set storage.postgres.schema to a schema that only Concord uses')
  return error
}
