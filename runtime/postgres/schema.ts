/** Creates the schema and its stores, and checks their format. docs/internals/postgres-format.md describes the tables. */
import { ConcordError } from '../../core/errors.ts'
import type { Database } from './database.ts'
import { logTables } from './log-functions.ts'
import { processTables } from './process-table.ts'
import { body } from './quoting.ts'
import { snapshotTables } from './snapshot-table.ts'

export interface StoreRow {
  /** The column `store` of all tables, and the key of the advisory lock that orders appends. Random, below 2^53. */
  readonly id: number
  readonly clusterId: string
  /** By the server's clock, in ms since 1970. */
  readonly createdMs: number
}

const FORMAT = 1
/** The two keys of the advisory lock under which schemas are created: "conc" and "ord" in ASCII. */
const CREATION_LOCK = [0x636f6e63, 0x6f7264].join(', ')
const INSUFFICIENT_PRIVILEGE = '42501'
const NAME_IN_USE = new Set<unknown>(['42P07', '42723', '42710'])

/** The definitions of all tables and functions, for a quoted schema. */
const PARTS: readonly ((schema: string) => string)[] = [logTables, snapshotTables, processTables]

/**
 * The store of this name. Creates it, the tables and the schema, if they are missing; many processes may do so at once.
 *
 * @throws like `Database.query`. `UNSUPPORTED` - the tables need a newer version of Concord.
 */
export async function openStore(db: Database, name: string): Promise<StoreRow> {
  if (!(await hasTables(db))) await createTables(db)
  await checkFormat(db)
  await db.query(`call ${db.schema}.open_store($1)`, [name])
  const store = await readStore(db, name)
  if (store !== undefined) return store
  throw new ConcordError(
    'STORAGE_FAILED',
    `the store ${JSON.stringify(name)} was deleted while it was opened`,
  )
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

/** Reads the catalog's tables: `to_regclass` uses a cache, which may be stale after a wait for an advisory lock. */
const findFormatTable = (schemaName: string): string =>
  `select from pg_class c join pg_namespace n on n.oid = c.relnamespace
    where n.nspname = ${schemaName} and c.relname = 'concord_format'`

async function hasTables(db: Database): Promise<boolean> {
  return (await db.query(findFormatTable('$1'), [db.schemaName])).length > 0
}

async function checkFormat(db: Database): Promise<void> {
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
  const where = `the schema ${db.schema} at ${db.address}`
  if (row === undefined) throw new ConcordError('CORRUPTED', `${where} has an empty table concord_format`)
  if (row.oldest_reader <= FORMAT) return
  const text = `${where} has format ${row.version}, and this version of Concord supports format ${FORMAT}: upgrade Concord`
  throw new ConcordError('UNSUPPORTED', text, { details: { found: row.version, expected: FORMAT } })
}

/** One message and one transaction: all tables exist or none, and the lock is never held while the server waits for us. */
async function createTables(db: Database): Promise<void> {
  const { schema } = db
  const name = body(db.schemaName)
  const definitions = `
    create table ${schema}.concord_format (version int4 primary key, oldest_reader int4 not null);
    insert into ${schema}.concord_format values (${FORMAT}, ${FORMAT});
    ${PARTS.map((part) => part(schema)).join(';\n')}`
  // `create schema if not exists` needs the privilege CREATE on the database even if the schema exists.
  const creation = `begin
    perform pg_advisory_xact_lock(${CREATION_LOCK});
    if exists (${findFormatTable(name)}) then return; end if;
    if not exists (select from pg_namespace where nspname = ${name}) then create schema ${schema}; end if;
    execute ${body(definitions)};
  end`
  try {
    await db.query(`set transaction isolation level read committed; do ${body(creation)}`)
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
