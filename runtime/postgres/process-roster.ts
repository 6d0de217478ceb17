/**
 * This process's copy of the table of processes, and the readings that renew it (processes.ts).
 *
 * Invariants:
 * - Readings run one at a time, so the copy never goes back to an older state of the table.
 * - `refresh` resolves only after a reading that began after the call. Calls that wait together share that reading.
 * - A reading sends a heartbeat only in the phases `joining` and `joined`, so none brings back a row after `left`.
 */
import type { Member } from '../../core/api/status.ts'
import type { Clock } from '../../core/base/time.ts'
import { type HeartbeatSchedule, SOON_MS } from './heartbeat-schedule.ts'
import type { Position } from './log-table.ts'
import { hasEnded, placeOfThisProcess } from './process-place.ts'
import type { Place, Report } from './process-report.ts'
import type { ListedProcess } from './process-summary.ts'
import type { ProcessRow, ProcessTable } from './process-table.ts'

/** A starting process at once removes the rows whose last heartbeat is older than this. */
const ABANDONED_MS = 600_000

/** The phases of a process, in their order. It may leave from any phase. */
export type Phase = 'new' | 'joining' | 'joined' | 'left'

export const hasRow = (phase: Phase): boolean => phase === 'joining' || phase === 'joined'

/**
 * What a caller needs of a reading:
 * - `members`: every reading renews them. It sends a heartbeat with that if the last one is `SOON_MS` old.
 * - `heartbeat`: the reading writes this process's row in any case.
 * - `reports`: the reading also renews `reports`, whose size grows with the number of processes.
 */
export type Need = 'members' | 'heartbeat' | 'reports'

interface OwnProcess {
  readonly id: string
  phase(): Phase
  position(): Position
  report(place: Place, nowMs: number): Report
  /** Called whenever a reading has renewed the roster. */
  onRead(others: readonly ListedProcess[]): void
}

export class ProcessRoster {
  // The results of the last reading. Only this class writes them.
  /** All processes, including this one. */
  members: readonly Member[]
  others: readonly ListedProcess[] = []
  /** Whether this is the oldest live process. Only a hint: for some seconds, it may be true in two, or in none. */
  isFirst = false
  /** The other processes' rows, from the last reading that fetched whole reports. */
  reports = { rows: [] as readonly ProcessRow[], readAtMs: 0 }

  readonly #process: OwnProcess
  readonly #clock: Clock
  readonly #table: ProcessTable
  readonly #schedule: HeartbeatSchedule
  readonly #place: Place
  /** The reading that has not begun yet, with what its callers need. */
  #queuedReading: { readonly needs: Set<Need>; readonly done: Promise<void> } | undefined
  #allReadingsEnded: Promise<unknown> = Promise.resolve()
  #lastHeartbeatMs: number | undefined

  constructor(process: OwnProcess, clock: Clock, table: ProcessTable, schedule: HeartbeatSchedule) {
    this.#process = process
    this.#clock = clock
    this.#table = table
    this.#schedule = schedule
    this.#place = placeOfThisProcess(clock)
    this.members = [memberOf(process.id, this.#place)]
  }

  refresh(need: Need): Promise<void> {
    if (this.#queuedReading === undefined) {
      const needs = new Set<Need>()
      const done = this.#allReadingsEnded.then(() => this.#read(needs))
      this.#queuedReading = { needs, done }
      this.#allReadingsEnded = done.catch(() => undefined)
    }
    this.#queuedReading.needs.add(need)
    return this.#queuedReading.done
  }

  async #read(needs: ReadonlySet<Need>): Promise<void> {
    this.#queuedReading = undefined
    const nowMs = this.#clock.monotonicMs()
    const isRowFresh = this.#lastHeartbeatMs !== undefined && nowMs - this.#lastHeartbeatMs < SOON_MS
    const sendsHeartbeat = hasRow(this.#process.phase()) && (needs.has('heartbeat') || !isRowFresh)
    if (needs.has('reports')) {
      if (sendsHeartbeat) await this.#beat(nowMs)
      return this.#readRows()
    }
    const listed = await (sendsHeartbeat ? this.#beat(nowMs) : this.#table.list())
    // The summary is not enough if a report in it is unreadable, or if a row must be removed.
    const others = listed.filter(({ id }) => id !== this.#process.id)
    if (others.some((entry) => entry.brief === undefined || this.#hasEnded(entry))) return this.#readRows()
    this.#update(listed)
  }

  async #beat(nowMs: number): Promise<ListedProcess[]> {
    const { isAfterOutage } = this.#schedule
    this.#lastHeartbeatMs = nowMs
    const report = this.#process.report(this.#place, nowMs)
    const position = this.#process.position()
    const listed = await this.#table.beat(this.#process.id, report, { isAfterOutage, position })
    if (isAfterOutage) this.#schedule.outageReported()
    return listed
  }

  /** Fetches the whole rows, and removes the rows of ended processes. While joining, it also removes very old rows. */
  async #readRows(): Promise<void> {
    const { id } = this.#process
    const all = await this.#table.read()
    const isJoining = this.#process.phase() === 'joining'
    const isGone = (row: ProcessRow): boolean =>
      (isJoining && row.ageMs > ABANDONED_MS) || this.#hasEnded(row)
    const ended = all.filter((row) => row.id !== id && isGone(row))
    const rows = all.filter((row) => !ended.includes(row))
    this.reports = { rows: rows.filter((row) => row.id !== id), readAtMs: this.#clock.monotonicMs() }
    this.#update(rows)
    if (ended.length > 0) await this.#table.remove(ended)
  }

  /** The row of an ended process is removed at once, so a restarted process need not wait until it times out. */
  #hasEnded({ brief }: ListedProcess): boolean {
    return brief !== undefined && hasEnded(brief.place, this.#place, this.#clock)
  }

  /** @param listed the rows of the table, oldest first. This process's own row may be missing. */
  #update(listed: readonly ListedProcess[]): void {
    const ownId = this.#process.id
    this.others = listed.filter(({ id }) => id !== ownId)
    const members = listed.map(({ id, brief }) => memberOf(id, brief?.place))
    if (this.others.length === listed.length) members.push(memberOf(ownId, this.#place))
    this.members = members
    const oldest = listed.find(({ id, liveness }) => id === ownId || liveness === 'live')
    this.isFirst = oldest === undefined || oldest.id === ownId
    this.#process.onRead(this.others)
  }
}

/** The configured `node.id` of a process. Several processes may share it. */
export const nameOf = (id: string): string => id.split('/')[0]!

function memberOf(id: string, place: Place | undefined): Member {
  return { id, name: nameOf(id), address: place?.host ?? '', role: 'process', leader: false }
}
