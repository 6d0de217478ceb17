/**
 * Lets the processes that share a store in PostgreSQL (the "server") know of each other. They have no connections to
 * each other, so each process keeps one row in a table, with a JSON "report" about itself. It rewrites the row every
 * 5 s or sooner (a "heartbeat"). This file has the table's SQL, and processes.ts decides when to run it.
 *
 * A process that crashes leaves its row behind, so each heartbeat also removes the rows of dead processes. A process is
 * `live` until its last heartbeat is 12 s old, and `silent` after that. After 20 s it can become `overdue`, which means
 * that its row is about to be removed.
 *
 * The difficulty is that an outage of the database makes all processes look dead. So a heartbeat removes a silent row
 * only if its sender's heartbeats have got through for 20 s, or after a "notice". A notice is a deadline that is
 * written into the silent row, and that the row's owner withdraws with its next heartbeat. `heartbeatOf` has the exact
 * rules. Apart from heartbeats, processes.ts removes a row if it is very old, or if its process is known to have ended.
 *
 * The times in the table come from the server's clock. In the functions that build SQL, `s` is the quoted schema, and
 * `$1` is the store's id.
 */
import type { MemberState } from '../../core/api/status.ts'
import { memberStateOf } from '../../engine/node/member-checks/member-data.ts'
import type { Support, SupportQuestion } from '../../engine/node/member-checks/support-check.ts'
import type { Database } from './connection/database.ts'
import {
  type ListedProcess,
  type Liveness,
  SUMMARY,
  Summaries,
  type SummaryRow,
  checkedBrief,
} from './process-summary.ts'
import type { StoreRow } from './schema.ts'

export const HEARTBEAT_MS = 5000
/** A process is silent when its last heartbeat is older than this. It has then missed two heartbeats. */
export const SILENT_MS = 12_000
/** A process is removed after this silence, at the earliest. */
export const REMOVE_MS = 20_000
/**
 * The least time from marking a row for removal (the "notice", see `heartbeatOf`) until that removal. After an outage,
 * this gives a living process time to send a heartbeat.
 */
export const NOTICE_MS = 2500

/**
 * The SQL that creates the table. It has three times:
 * - `started_ms` is when the row was inserted.
 * - `seen_ms` is the time of the last heartbeat.
 * - `since_ms` has two meanings. Normally it is when the process's unbroken series of heartbeats began. If it is
 *   later than `seen_ms`, it is a "notice" that another process has set: the time from which the row may be removed.
 *
 * No index covers a column that a heartbeat changes, and `fillfactor` leaves free space in each page. So the server can
 * reuse the space of old versions of a row without a vacuum.
 */
export const processTables = (schema: string): string => `
  create table ${schema}.processes (
    store int8 not null,
    id text not null,
    started_ms float8 not null,
    since_ms float8 not null,
    seen_ms float8 not null,
    report text not null,
    primary key (store, id)
  ) with (fillfactor = 30)`

/** A hash of a process's copy of the store, with the index of the last log entry that the copy had applied. */
export type IndexedHash = readonly [index: number, hash: string]

/** Where a process runs. */
export interface Place {
  readonly host: string
  readonly pid: number
  /**
   * Identifies the machine, and `boot` identifies one start of its operating system. Processes for which both match can
   * see each other's pids.
   */
  readonly machine: string
  readonly boot: string
}

/**
 * What a process says about itself. Keep the fields in this order, and keep `memory` as the last field of `state`. The
 * server summarizes reports by cutting their JSON text at these names (process-summary.ts).
 */
export interface Report {
  readonly place: Place
  /** The settings and plugins that the process supports. Each plugin's own settings are replaced by a digest. */
  readonly support: Support
  readonly state: MemberState
  readonly hashes: readonly IndexedHash[]
  /** The settings and plugins that the process is about to activate. It does so only if the others support them. */
  readonly announced: readonly SupportQuestion[]
}

export interface ProcessRow extends ListedProcess {
  /** Time since its last heartbeat. */
  readonly ageMs: number
  /** The time of that heartbeat, by the server's clock. */
  readonly seenMs: number
  /** Undefined if this version of Concord cannot read the report. */
  readonly report: Report | undefined
}

interface StoredRow {
  readonly id: string
  readonly liveness: Liveness
  readonly age_ms: number
  readonly seen_ms: number
  readonly report: string
}

/** Lets a commit return without waiting for the disk or a replica. If a heartbeat is lost, the next one replaces it. */
const ASYNCHRONOUS = `set_config('synchronous_commit', 'off', true)`
/** These statements do not keep the process alive. */
const BACKGROUND = { background: true }

/**
 * A query for the server's time (`ms`), and for `is_settled`. That is true if this server has served the store for more
 * than `REMOVE_MS`, so that every living process has had time to send it a heartbeat.
 *
 * The store's log is divided into "epochs": a new one begins after the server has restarted, failed over, or been
 * restored from a dump. The query first checks that none of these has happened since the last epoch began. That is the
 * condition on `current_epoch`, which `epochIsCurrent` in log-functions.ts explains.
 *
 * It then checks that this epoch is older than `REMOVE_MS`. The table `epochs` holds no time. But the epoch began no
 * later than either of these times, so the query uses the earlier one:
 * - The time of the epoch's oldest entry that is still in the log.
 * - The store's creation plus the epoch's number in seconds, because an epoch is numbered by the store's age.
 */
const serverOf = (s: string): string => `
  select ms, exists (
    select from ${s}.stores s, ${s}.current_epoch c,
      (select epoch, idx from ${s}.epochs where store = $1 order by epoch desc limit 1) e
    where s.id = $1 and c.store = $1 and c.writer = c.xmin and c.server_start = pg_postmaster_start_time()
      and ms - ${REMOVE_MS} > least(s.created_ms + 1000 * e.epoch,
        (select wall_ms from ${s}.log l where l.store = $1 and l.idx >= e.idx order by l.idx limit 1))) as is_settled
  from ${s}.now_ms() ms`

/**
 * An SQL expression for the `Liveness` of the row `p`. It needs `ms` and `is_settled` from `serverOf`. A silent row is
 * overdue if all of these hold:
 * - Its last heartbeat is older than `REMOVE_MS`.
 * - The server has served the store for longer than `REMOVE_MS` (`is_settled`).
 * - It has no notice, or its notice runs out within `NOTICE_MS`.
 */
const LIVENESS = `case
  when ms - p.seen_ms <= ${SILENT_MS} then 'live'
  when ms - p.seen_ms > ${REMOVE_MS} and is_settled and p.since_ms <= ms + ${NOTICE_MS} then 'overdue'
  else 'silent' end`

/**
 * The statement for a heartbeat. It writes the report `$4` into this process's row `$3`, and removes the rows of dead
 * processes. It returns a summary (process-summary.ts) of the remaining rows, as they were before the statement. `$2`
 * is the digest of the previous summary. `$5` is `isAfterOutage`: this process has just seen an outage, in which it
 * could not reach the database for longer than `HEARTBEAT_MS`.
 *
 * After an outage all rows are old, and the first process to return must not take the others for dead. So silence
 * counts only while the database is known to have been within reach. A row that has been silent for `REMOVE_MS` is
 * removed in either of two cases:
 *
 * - This process has itself sent heartbeats without a break for `REMOVE_MS`, as its own `since_ms` shows.
 * - The row is overdue, its notice has run out, and this process has not just seen an outage.
 *
 * A notice gives a silent process a last chance: its next heartbeat resets `since_ms`, and so withdraws the notice. A
 * heartbeat sets the notices of other rows as follows:
 *
 * - Normally, each silent row without a notice gets one that runs out in `NOTICE_MS`.
 * - After an outage, every silent row gets a new notice that runs out in `REMOVE_MS`.
 *
 * For example, a process starts, and finds the row of a process that crashed a minute ago. Its first heartbeat gives
 * notice. If the server has been running all that time, any heartbeat at least 2.5 s later removes the row.
 */
const heartbeatOf = (s: string): string => `
  with server as materialized (${serverOf(s)}
  ), own as (
    insert into ${s}.processes as p
    select $1::int8, $3::text, ms, ms, ms, $4::text from server, ${ASYNCHRONOUS}
    on conflict (store, id) do update set seen_ms = excluded.seen_ms, report = excluded.report, since_ms =
      case when excluded.seen_ms - p.seen_ms between 0 and ${SILENT_MS} then p.since_ms else excluded.seen_ms end
    returning since_ms
  ), silent as materialized (
    select id, least(ms - own.since_ms, abs(ms - p.seen_ms)) > ${REMOVE_MS}
        or (not $5 and p.since_ms > p.seen_ms and p.since_ms <= ms and ${LIVENESS} = 'overdue') as is_dead,
      ms - p.seen_ms > ${SILENT_MS} and ($5 or p.since_ms <= p.seen_ms) as needs_notice
    from ${s}.processes p, own, server where store = $1 and id <> $3 and abs(ms - p.seen_ms) > ${SILENT_MS}
    for update of p skip locked
  ), dead as (
    delete from ${s}.processes where store = $1 and id in (select id from silent where is_dead) returning id
  ), notified as (
    update ${s}.processes set since_ms = ms + case when $5 then ${REMOVE_MS} else ${NOTICE_MS} end from server
    where store = $1 and id in (select id from silent where needs_notice and is_dead is not true)
  ), listed as (
    select id, started_ms, case when id = $3 then 'live' else ${LIVENESS} end as liveness, report
    from ${s}.processes p, server where store = $1 and id not in (select id from dead)
  ), ${SUMMARY}`

export class ProcessTable {
  readonly #database: Database
  readonly #store: number
  readonly #summaries = new Summaries()

  constructor(database: Database, store: StoreRow) {
    this.#database = database
    this.#store = store.id
  }

  /** All rows with their whole reports, the oldest process first. */
  async read(): Promise<ProcessRow[]> {
    const { schema } = this.#database
    const rows = await this.#database.query<StoredRow>(
      `with server as materialized (${serverOf(schema)})
       select id, ${LIVENESS} as liveness, ms - seen_ms as age_ms, seen_ms, report from ${schema}.processes p, server
       where store = $1 order by started_ms, id`,
      [this.#store],
      BACKGROUND,
    )
    return rows.map(({ id, liveness, age_ms, seen_ms, report }) => ({
      id,
      liveness,
      ageMs: Math.max(0, age_ms),
      seenMs: seen_ms,
      ...parseReport(report),
    }))
  }

  /**
   * Returns all processes with the short form of their reports, oldest first. Must not overlap with another call of
   * `list` or `beat`, because the server leaves out what has not changed since the previous call.
   */
  list(): Promise<ListedProcess[]> {
    const { schema } = this.#database
    return this.#summary(
      `with server as materialized (${serverOf(schema)}), listed as (
         select id, started_ms, ${LIVENESS} as liveness, report from ${schema}.processes p, server where store = $1
       ), ${SUMMARY}`,
      [],
    )
  }

  /**
   * Sends a heartbeat, and resolves like `list`, without the processes that it has removed.
   *
   * @param isAfterOutage this process has tried in vain to reach the database since its last heartbeat.
   */
  beat(id: string, report: Report, isAfterOutage: boolean): Promise<ListedProcess[]> {
    return this.#summary(heartbeatOf(this.#database.schema), [id, JSON.stringify(report), isAfterOutage])
  }

  /** Deletes rows, except those with a later heartbeat than `seenMs`: their processes are alive after all. */
  async remove(rows: readonly Pick<ProcessRow, 'id' | 'seenMs'>[]): Promise<void> {
    await this.#database.query(
      `delete from ${this.#database.schema}.processes p
       using ${ASYNCHRONOUS}, unnest($2::text[], $3::float8[]) as found (id, seen_ms)
       where store = $1 and p.id = found.id and p.seen_ms <= found.seen_ms`,
      [this.#store, rows.map(({ id }) => id), rows.map(({ seenMs }) => seenMs)],
      BACKGROUND,
    )
  }

  async #summary(text: string, values: readonly unknown[]): Promise<ListedProcess[]> {
    const all = [this.#store, this.#summaries.digest, ...values]
    const [row] = await this.#database.query<SummaryRow>(text, all, BACKGROUND)
    return this.#summaries.expand(row!)
  }
}

function parseReport(text: string): Pick<ProcessRow, 'report' | 'brief'> {
  const unreadable = { report: undefined, brief: undefined }
  try {
    const report = JSON.parse(text) as Report
    const brief = checkedBrief({ ...report, memory: memberStateOf(report.state).memory })
    return Array.isArray(report.announced) ? { report, brief } : unreadable
  } catch {
    return unreadable
  }
}
