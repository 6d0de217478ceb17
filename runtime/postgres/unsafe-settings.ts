/**
 * Warns operators of a PostgreSQL setup that can lose acknowledged writes, or show the data to others. A store on
 * PostgreSQL is only as safe as its database. For example, with `fsync` off, the server confirms a commit that a power
 * failure can still undo.
 *
 * The checks cover the server's durability settings, its standbys (the replicas that can take over in a failover), the
 * encryption of the connection, and other roles that can read the tables. They only report, and change nothing.
 */
import { ConcordError } from '../../core/errors.ts'
import type { Database, QueryOptions } from './connection/database.ts'
import { OTHER_READERS, type OtherReader, describeReaders } from './other-readers.ts'

interface ServerFacts {
  readonly fsync: boolean
  readonly fullPageWrites: boolean
  readonly standbyNames: string
  readonly hasStatementTimeout: boolean
  readonly hasNeonTimeline: boolean
}

const SETTINGS = `select
  current_setting('fsync')::bool as fsync,
  current_setting('full_page_writes')::bool as "fullPageWrites",
  current_setting('synchronous_standby_names') as "standbyNames",
  current_setting('statement_timeout') <> '0' as "hasStatementTimeout",
  coalesce(current_setting('neon.timeline_id', true), '') <> '' as "hasNeonTimeline"`

/**
 * Counts the standbys in two ways, and takes the higher number.
 *
 * The first count is of the connected standbys. By default every role sees the rows of `pg_stat_replication`, though
 * not their details. The view also lists logical replication and base backups, which must not count. Logical
 * replication is connected to one database, so `datid is null` excludes it.
 *
 * The second count is of the physical replication slots. A slot reveals a standby even while it is disconnected.
 */
const STANDBYS = `select greatest(
  (select count(*) from pg_stat_replication r join pg_stat_activity a using (pid)
    where a.datid is null and r.application_name <> 'pg_basebackup'),
  (select count(*) from pg_replication_slots where slot_type = 'physical' and not temporary)) as standbys`

const READERS = `select (${OTHER_READERS}) as readers`

/**
 * Runs the checks, and returns one warning for each finding. `status().unsafe` and `concord doctor` show them.
 * `synchronous_commit` is not checked, because Concord overrides that setting when it appends to its log.
 *
 * A hardened server may refuse a query. A warning then says so, and the other checks still run.
 *
 * @throws like `Database.query`, except for errors that the server reports.
 */
export async function unsafeSettings(db: Database, options?: QueryOptions): Promise<string[]> {
  const refusals: string[] = []
  const ask = async <Row>(subject: string, text: string, values: string[] = []): Promise<Row | undefined> => {
    try {
      return (await db.query<Row>(text, values, options))[0]
    } catch (error) {
      if (!ConcordError.is(error) || error.code !== 'STORAGE_FAILED') throw error
      refusals.push(`cannot check ${subject}: ${error.message}`)
      return undefined
    }
  }
  const facts = await ask<ServerFacts>("the server's settings", SETTINGS)
  const replication = await ask<{ standbys: number }>(
    'whether the server has asynchronous standbys',
    STANDBYS,
  )
  const access = await ask<{ readers: OtherReader[] | null }>('which roles can read the tables', READERS, [
    db.schemaName,
  ])
  return [
    ...(facts === undefined ? [] : ofServer(facts, replication?.standbys ?? 0)),
    ...ofConnection(db),
    ...describeReaders(access?.readers ?? [], db.schema),
    ...refusals,
  ].map((text) => `storage.postgres: ${text}`)
}

function* ofServer(facts: ServerFacts, standbys: number): Generator<string> {
  const awaited = awaitedStandbys(facts.standbyNames)
  if (!isNeon(facts)) yield* ofStorage(facts, awaited, standbys)
  if (awaited > 0 && facts.hasStatementTimeout)
    yield 'statement_timeout can end the wait for a synchronous standby, and processes then read a write that a failover can lose: set it to 0 for this role'
}

/**
 * Whether the server belongs to the hosting service Neon, where the checks in `ofStorage` do not apply. Such a server
 * keeps nothing on its own disk, and no standby replaces it. A commit waits for `walproposer`, which looks like a
 * standby but stands for a quorum of Neon's storage nodes.
 */
const isNeon = (facts: ServerFacts): boolean => facts.hasNeonTimeline && facts.standbyNames === 'walproposer'

/** Yields the warnings about disks and failovers. A commit waits for `awaited` of the server's `standbys`. */
function* ofStorage(facts: ServerFacts, awaited: number, standbys: number): Generator<string> {
  if (!facts.fsync) yield 'the server has fsync off: a power failure can lose acknowledged writes'
  if (!facts.fullPageWrites)
    yield 'the server has full_page_writes off: a power failure can corrupt the tables, unless its storage writes pages atomically'
  if (awaited === 0 && standbys > 0)
    yield 'the server replicates asynchronously (synchronous_standby_names is empty): a failover can lose acknowledged writes'
  if (awaited > 0 && standbys > awaited)
    yield `commits wait for ${awaited} of ${standbys} standbys (synchronous_standby_names): a failover can lose acknowledged writes, unless it promotes the most advanced one`
}

function* ofConnection({ isLocal, encryption, address }: Database): Generator<string> {
  if (isLocal) return
  if (encryption === 'none') yield `the connection to ${address} is not encrypted: set storage.postgres.tls`
  if (encryption === 'unverified') yield `the certificate of ${address} is not verified`
}

/**
 * Parses `synchronous_standby_names`, and returns the number of standbys for which a commit waits. `a, b` means one.
 * `ANY 2 (a, b, c)` and `2 (a, b)` both mean two.
 */
function awaitedStandbys(names: string): number {
  if (names.trim() === '') return 0
  return Number(/^\s*(?:(?:any|first)\s+)?(\d+)\s*\(/i.exec(names)?.[1] ?? 1)
}
