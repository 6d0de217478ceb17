/** Finds settings of the server, the connection and the tables that can lose acknowledged writes, or expose them. */
import type { Database, QueryOptions } from './connection/database.ts'
import { OTHER_READERS, type OtherReader, describeReaders } from './other-readers.ts'

interface ServerFacts {
  readonly fsync: boolean
  readonly fullPageWrites: boolean
  readonly standbyNames: string
  readonly standbys: number
  readonly hasStatementTimeout: boolean
  readonly readers: readonly OtherReader[] | null
}

/**
 * Needs no privilege: every role sees the rows of `pg_stat_replication`, though not their details. Logical replication
 * is connected to a database, and a standby is not. A slot reveals a standby that is disconnected now.
 */
const FACTS = `select
  current_setting('fsync')::bool as fsync,
  current_setting('full_page_writes')::bool as "fullPageWrites",
  current_setting('synchronous_standby_names') as "standbyNames",
  current_setting('statement_timeout') <> '0' as "hasStatementTimeout",
  greatest(
    (select count(*) from pg_stat_replication r join pg_stat_activity a using (pid)
      where a.datid is null and r.application_name <> 'pg_basebackup'),
    (select count(*) from pg_replication_slots where slot_type = 'physical' and not temporary)) as standbys,
  (${OTHER_READERS}) as readers`

/**
 * Sentences for `status().unsafe` and `concord doctor`. `synchronous_commit` is not among them: appends override it.
 *
 * @throws like `Database.query`.
 */
export async function unsafeSettings(db: Database, options?: QueryOptions): Promise<string[]> {
  const [facts] = await db.query<ServerFacts>(FACTS, [db.schemaName], options)
  return [...ofServer(facts!), ...ofConnection(db), ...describeReaders(facts!.readers ?? [], db.schema)].map(
    (text) => `storage.postgres: ${text}`,
  )
}

function* ofServer(facts: ServerFacts): Generator<string> {
  const { standbys } = facts
  const awaited = awaitedStandbys(facts.standbyNames)
  if (!facts.fsync) yield 'the server has fsync off: a power failure can lose acknowledged writes'
  if (!facts.fullPageWrites)
    yield 'the server has full_page_writes off: a power failure can corrupt the tables, unless its storage writes pages atomically'
  if (awaited === 0 && standbys > 0)
    yield 'the server replicates asynchronously (synchronous_standby_names is empty): a failover can lose acknowledged writes'
  if (awaited > 0 && standbys > awaited)
    yield `commits wait for ${awaited} of ${standbys} standbys (synchronous_standby_names): a failover can lose acknowledged writes, unless it promotes the most advanced one`
  if (awaited > 0 && facts.hasStatementTimeout)
    yield 'statement_timeout can end the wait for a synchronous standby, and processes then read a write that a failover can lose: set it to 0 for this role'
}

function* ofConnection({ isLocal, encryption, address }: Database): Generator<string> {
  if (isLocal) return
  if (encryption === 'none') yield `the connection to ${address} is not encrypted: set storage.postgres.tls`
  if (encryption === 'unverified') yield `the certificate of ${address} is not verified`
}

/** The number of standbys for which a commit waits: `a, b` means one, `ANY 2 (a, b, c)` and `2 (a, b)` two. */
function awaitedStandbys(names: string): number {
  if (names.trim() === '') return 0
  return Number(/^\s*(?:(?:any|first)\s+)?(\d+)\s*\(/i.exec(names)?.[1] ?? 1)
}
