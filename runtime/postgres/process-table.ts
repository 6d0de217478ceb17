/**
 * Lets the processes that share a store in PostgreSQL know of each other. They have no connections to each other, so
 * each process keeps one row in a table, with a "report" about itself (process-report.ts). It rewrites the row every
 * 5 s or sooner (a "heartbeat").
 *
 * This class runs the table's statements, and decodes their results. process-sql.ts has the statements, and the rules
 * by which a heartbeat removes the rows of dead processes.
 */
import type { Database } from './connection/database.ts'
import { type Report, decodeReport, encodeReport } from './process-report.ts'
import { heartbeatStatement, listStatement, readStatement, removeStatement } from './process-sql.ts'
import { type ListedProcess, type Liveness, Summaries, type SummaryRow } from './process-summary.ts'
import type { StoreRow } from './schema.ts'

/** These statements do not keep the process alive. */
const BACKGROUND = { background: true }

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
    const statement = readStatement(this.#database.schema)
    const rows = await this.#database.query<StoredRow>(statement, [this.#store], BACKGROUND)
    return rows.map(decodeRow)
  }

  /**
   * Returns all processes with the short form of their reports, oldest first. Must not overlap with another call of
   * `list` or `beat`, because the server leaves out what has not changed since the previous call.
   */
  list(): Promise<ListedProcess[]> {
    return this.#querySummary(listStatement(this.#database.schema), [])
  }

  /**
   * Sends a heartbeat, and resolves like `list`, without the processes that it has removed. `isAfterOutage` means that
   * this process has tried in vain to reach the database for longer than `HEARTBEAT_MS` since its last heartbeat.
   */
  beat(id: string, report: Report, { isAfterOutage }: { isAfterOutage: boolean }): Promise<ListedProcess[]> {
    const statement = heartbeatStatement(this.#database.schema)
    return this.#querySummary(statement, [id, encodeReport(report), isAfterOutage])
  }

  /** Deletes rows, except those with a later heartbeat than `seenMs`: their processes are alive after all. */
  async remove(rows: readonly Pick<ProcessRow, 'id' | 'seenMs'>[]): Promise<void> {
    const values = [this.#store, rows.map(({ id }) => id), rows.map(({ seenMs }) => seenMs)]
    await this.#database.query(removeStatement(this.#database.schema), values, BACKGROUND)
  }

  async #querySummary(statement: string, furtherValues: readonly unknown[]): Promise<ListedProcess[]> {
    const values = [this.#store, this.#summaries.digest, ...furtherValues]
    const [row] = await this.#database.query<SummaryRow>(statement, values, BACKGROUND)
    return this.#summaries.expand(row!)
  }
}

function decodeRow(row: StoredRow): ProcessRow {
  const { report, brief } = decodeReport(row.report) ?? {}
  return {
    id: row.id,
    liveness: row.liveness,
    ageMs: Math.max(0, row.age_ms),
    seenMs: row.seen_ms,
    report,
    brief,
  }
}
