/**
 * Lets the processes that share a store in PostgreSQL know of each other. They have no connections to each other, so
 * each process keeps one row in a table, with a "report" about itself (process-report.ts). It rewrites the row every
 * 5 s or sooner (a "heartbeat").
 *
 * This class runs the table's statements, and decodes their results. process-sql.ts has the statements, and the rules
 * by which a heartbeat removes the rows of dead processes.
 */
import type { Database } from './connection/database.ts'
import type { Position } from './log-table.ts'
import { type Report, decodeReport, encodeReport } from './process-report.ts'
import { heartbeatStatement, listStatement, readStatement, removeStatement } from './process-sql.ts'
import { type ListedProcess, type Liveness, Summaries } from './process-summary.ts'
import type { StoreRow } from './schema.ts'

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
    const rows = await this.#query<StoredRow>(readStatement(this.#database.schema))
    return rows.map(decodeRow)
  }

  /** Returns all processes with the short form of their reports, oldest first. */
  list(): Promise<ListedProcess[]> {
    const statement = listStatement(this.#database.schema)
    return this.#summaries.fetch((digest) => this.#query(statement, digest))
  }

  /**
   * Sends a heartbeat, and resolves like `list`, without the processes that it has removed. `isAfterOutage` means that
   * this process has tried in vain to reach the database for longer than `HEARTBEAT_MS` since its last heartbeat.
   * The report is stored only if the server has not lost `position`, the last entry that this process has received.
   */
  beat(
    id: string,
    report: Report,
    { isAfterOutage, position }: { isAfterOutage: boolean; position: Position },
  ): Promise<ListedProcess[]> {
    const { index, origin, epoch } = position
    const statement = heartbeatStatement(this.#database.schema)
    return this.#summaries.fetch((digest) =>
      this.#query(statement, digest, id, encodeReport(report), isAfterOutage, index, origin, epoch),
    )
  }

  /** Deletes rows, except those with a later heartbeat than `seenMs`: their processes are alive after all. */
  async remove(rows: readonly Pick<ProcessRow, 'id' | 'seenMs'>[]): Promise<void> {
    const ids = rows.map(({ id }) => id)
    const seenTimes = rows.map(({ seenMs }) => seenMs)
    await this.#query(removeStatement(this.#database.schema), ids, seenTimes)
  }

  /** Runs a statement with the store's id as `$1`, and `values` from `$2` on. It does not keep the process alive. */
  #query<Row>(statement: string, ...values: unknown[]): Promise<Row[]> {
    return this.#database.query<Row>(statement, [this.#store, ...values], { background: true })
  }
}

function decodeRow({ id, liveness, age_ms: ageMs, seen_ms: seenMs, report: text }: StoredRow): ProcessRow {
  const { report, brief } = decodeReport(text) ?? {}
  return { id, liveness, ageMs: Math.max(0, ageMs), seenMs, report, brief }
}
