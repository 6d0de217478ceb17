/** The table of live processes: one row for each, with what it reports about itself. */
import type { MemberState } from '../../core/api/types.ts'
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
/** A process has missed two heartbeats. */
export const SILENT_MS = 12_000
/** A process is removed after this silence, at the earliest. */
export const REMOVE_MS = 20_000
/** The least time from the notice that a process is silent until its removal. After an outage, the living return in it. */
export const NOTICE_MS = 2500

/** No index covers a column that a heartbeat changes, and pages have free space: the server reuses it without a vacuum. */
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

export type IndexedHash = readonly [index: number, hash: string]

/** Where a process runs. */
export interface Place {
  readonly host: string
  readonly pid: number
  /** With `boot`: equal for processes that see each other's pids. */
  readonly machine: string
  readonly boot: string
}

/** The summary (process-summary.ts) relies on the order of the fields in its text, and on `memory` ending the state. */
export interface Report {
  readonly place: Place
  /** The settings of its slices are digests. */
  readonly support: Support
  readonly state: MemberState
  readonly hashes: readonly IndexedHash[]
  /** What it is about to write to the log, if no process objects. */
  readonly announced: readonly SupportQuestion[]
}

export interface ProcessRow extends ListedProcess {
  /** Time since its last heartbeat. */
  readonly ageMs: number
  /** The time of that heartbeat, by the server's clock. */
  readonly seenMs: number
  /** Undefined if this version cannot read it. */
  readonly report: Report | undefined
}

interface StoredRow {
  readonly id: string
  readonly liveness: Liveness
  readonly age_ms: number
  readonly seen_ms: number
  readonly report: string
}

/** A heartbeat does not wait for a disk or a standby: if it is lost, the next one replaces it. */
const ASYNCHRONOUS = `set_config('synchronous_commit', 'off', true)`
const BACKGROUND = { background: true }

/**
 * A query for the time, and for whether this server has served the store for long enough that every living process has
 * sent it a heartbeat. A restart, a promotion and a restore each begin an epoch. It has begun by the time of its oldest
 * entry, and by the time at which the store's age in seconds was its number.
 */
const serverOf = (s: string): string => `
  select ms, exists (
    select from ${s}.stores s, ${s}.current_epoch c,
      (select epoch, idx from ${s}.epochs where store = $1 order by epoch desc limit 1) e
    where s.id = $1 and c.store = $1 and c.writer = c.xmin and c.server_start = pg_postmaster_start_time()
      and ms - ${REMOVE_MS} > least(s.created_ms + 1000 * e.epoch,
        (select wall_ms from ${s}.log l where l.store = $1 and l.idx >= e.idx order by l.idx limit 1))) as is_settled
  from ${s}.now_ms() ms`

/** Of the row `p`, by `server`. */
const LIVENESS = `case
  when ms - p.seen_ms <= ${SILENT_MS} then 'live'
  when ms - p.seen_ms > ${REMOVE_MS} and is_settled and p.since_ms <= ms + ${NOTICE_MS} then 'overdue'
  else 'silent' end`

/**
 * Writes the row `$3`, removes those of dead processes, and summarizes the rest as they were before.
 *
 * After an outage all rows are old, and the first process to return must not take the others for dead. So silence counts
 * only while the database is known to have been within reach, in one of two ways:
 *
 * - This process has had an unbroken series of heartbeats, which began at its `since_ms`.
 * - Some process has given notice: it has set `since_ms` of the silent row to the time from which any process may remove
 *   it. The next heartbeat of that row begins a new series, and so withdraws the notice. A process that has seen the
 *   outage (`$5`) gives the others the full time.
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

  /** All processes, the oldest first. Must not overlap with another call of `list` or `beat`. */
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
