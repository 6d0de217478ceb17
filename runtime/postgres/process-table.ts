/** The table of live processes: one row for each, with what it reports about itself. */
import type { MemberState } from '../../core/api/types.ts'
import { memberStateOf } from '../../core/node/agreement/member-data.ts'
import type { Support, SupportQuestion } from '../../core/node/agreement/support-check.ts'
import type { Database } from './connection/database.ts'
import type { StoreRow } from './schema.ts'

export const HEARTBEAT_MS = 5000
/** A process has missed two heartbeats. */
export const SILENT_MS = 12_000
/** A process is removed by another one that has reached the database for this long, while it has not. */
export const REMOVE_MS = 20_000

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

export interface Report {
  readonly place: Place
  /** The settings of its slices are digests. */
  readonly support: Support
  readonly state: MemberState
  readonly hashes: readonly IndexedHash[]
  /** What it is about to write to the log, if no process objects. */
  readonly announced: readonly SupportQuestion[]
}

export interface ProcessRow {
  readonly id: string
  /** Time since its last heartbeat. */
  readonly ageMs: number
  /** The time of that heartbeat, by the server's clock. */
  readonly seenMs: number
  /** Undefined if this version cannot read it. */
  readonly report: Report | undefined
}

interface StoredRow {
  readonly id: string
  readonly age_ms: number
  readonly seen_ms: number
  readonly report: string
}

/** A heartbeat does not wait for a disk or a standby: if it is lost, the next one replaces it. */
const ASYNCHRONOUS = `set_config('synchronous_commit', 'off', true)`
const BACKGROUND = { background: true }

export class ProcessTable {
  readonly #database: Database
  readonly #store: number

  constructor(database: Database, store: StoreRow) {
    this.#database = database
    this.#store = store.id
  }

  /** All rows, the oldest process first. */
  read(): Promise<ProcessRow[]> {
    const { schema } = this.#database
    return this.#rows(
      `select id, ${schema}.now_ms() - seen_ms as age_ms, seen_ms, report from ${schema}.processes
       where store = $1 order by started_ms, id`,
      [],
    )
  }

  /**
   * Writes the row of a process, removes those of dead ones, and returns the rest as they were before.
   *
   * `since_ms` is the start of an unbroken series of heartbeats. Silence counts only from then on: after an outage all
   * rows are old, and the first process to return must not take the others for dead.
   */
  beat(id: string, report: Report): Promise<ProcessRow[]> {
    const { schema } = this.#database
    return this.#rows(
      `with own as (
         insert into ${schema}.processes as p
         select $1::int8, $2::text, ms, ms, ms, $3::text from ${schema}.now_ms() ms, ${ASYNCHRONOUS}
         on conflict (store, id) do update set seen_ms = excluded.seen_ms, report = excluded.report, since_ms =
           case when excluded.seen_ms - p.seen_ms between 0 and ${SILENT_MS} then p.since_ms else excluded.seen_ms end
         returning since_ms, seen_ms
       ), dead as (
         delete from ${schema}.processes where store = $1 and id in (
           select id from ${schema}.processes p, own
           where store = $1 and id <> $2 and least(own.seen_ms - own.since_ms, abs(own.seen_ms - p.seen_ms)) > ${REMOVE_MS}
           for update of p skip locked)
         returning id
       )
       select id, case when id = $2 then 0 else own.seen_ms - p.seen_ms end as age_ms, p.seen_ms, report
       from ${schema}.processes p, own where store = $1 and id not in (select id from dead) order by started_ms, id`,
      [id, JSON.stringify(report)],
    )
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

  async #rows(text: string, values: readonly unknown[]): Promise<ProcessRow[]> {
    const rows = await this.#database.query<StoredRow>(text, [this.#store, ...values], BACKGROUND)
    return rows.map(({ id, age_ms, seen_ms, report }) => ({
      id,
      ageMs: Math.max(0, age_ms),
      seenMs: seen_ms,
      report: reportOf(report),
    }))
  }
}

function reportOf(text: string): Report | undefined {
  try {
    const report = JSON.parse(text) as Report
    const { place, support, state, hashes, announced } = report
    memberStateOf(state)
    const isReport =
      typeof place.host === 'string' &&
      [support.bounds, support.settings].every((record) => typeof record === 'object') &&
      [support.slices, hashes, announced, ...hashes].every((list) => Array.isArray(list))
    return isReport ? report : undefined
  } catch {
    return undefined
  }
}
