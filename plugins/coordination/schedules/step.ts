/** What a process changes in the record of a schedule when it looks at it. Pure: `runner.ts` reads, and writes the result. */
import type { Timetable } from '../../../core/plugin.ts'
import { THIS_PROCESS } from '../locks/process.ts'
import {
  counted,
  isNoted,
  joined,
  type ScheduleRecord,
  type Span,
  type Stored,
  type StoredRun,
  withLoss,
} from './record.ts'

/** Limits the work after a long sleep or a jump of the clock: each planned time costs a computation in its time zone. */
const MAX_COUNTED = 100
/** If the record's next time is overdue by this much, no process has its expression any more. */
const ABANDONED_MS = 60_000

export interface Plan {
  readonly cron: string
  readonly timeZone: string
  readonly timetable: Timetable
  readonly catchUp: boolean
  readonly backlog: number
}

/** What a process knows when it looks at the record. */
export interface ProcessState {
  readonly nowMs: number
  /** The process has handled its planned times until this one. */
  readonly handledMs: number
  /** It has not yet completed a step. */
  readonly isNew: boolean
  /** `noted` as it last saw it. */
  readonly noted: readonly Span[]
  /** Planned times whose job it has called, or whose end it has seen in the record. */
  readonly ran: ReadonlySet<number>
  /** The id for its next run. No job has been called under it, but a claim with it may have been applied. */
  readonly nextId: string
  readonly mayStart: boolean
  /** A run of its own whose end is not yet recorded. */
  readonly ended: StoredRun | undefined
}

export interface Step {
  readonly record: ScheduleRecord
  /** The run that this step claims. */
  readonly claimed: StoredRun | undefined
  /** The run's key belongs to this process, which has no further use for it. */
  readonly releases: boolean
  /** The number of planned times that this step drops. */
  readonly skipped: number
}

export function stepOf(plan: Plan, own: ProcessState, { state, run }: Stored): Step {
  const releases = run !== undefined && (run.value.id === own.nextId || run.value.id === own.ended?.id)
  const isBusy = run !== undefined && !releases
  let record = withoutClaim(withLoss(recordIn(plan, own, state), isBusy), own.nextId)
  if (own.ended !== undefined) record = withEnd(record, own.ended)
  const skippedBefore = record.counts.skipped
  record = withoutRepeats(withDueTimes(record, plan, own), own)
  const skipped = record.counts.skipped - skippedBefore
  const [plannedMs, ...waiting] = record.waiting
  if (isBusy || !own.mayStart || plannedMs === undefined)
    return { record, claimed: undefined, releases, skipped }
  const claimed: StoredRun = {
    id: own.nextId,
    plannedMs,
    startedMs: own.nowMs,
    host: THIS_PROCESS.host,
    pid: THIS_PROCESS.pid,
    outcome: 'running',
  }
  return { record: { ...record, waiting, last: claimed, previous: record.last }, claimed, releases, skipped }
}

function recordIn(plan: Plan, own: ProcessState, state: Stored['state']): ScheduleRecord {
  const { cron, timeZone, timetable } = plan
  const planned = { cron, timeZone, nextMs: timetable.next(own.nowMs) ?? null }
  if (state === undefined) {
    const counts = { ok: 0, failed: 0, lost: 0, skipped: 0 }
    const empty = { waiting: [], last: null, previous: null, lost: [], lastOkMs: null, counts }
    return { scheduleFormat: 1, origin: 0, ...planned, noted: own.noted, ...empty }
  }
  const { value, createRevision: origin } = state
  if (value.origin === origin) return value
  if (value.origin === 0) return { ...value, origin }
  // The record is a copy from the past. What it has as waiting or as missed may have run since then.
  const noted = joined([...value.noted, ...own.noted], own.nowMs)
  return { ...value, origin, ...planned, noted, waiting: [] }
}

/** In a store that has lost its latest writes, times that have run may be waiting again, or be unknown. */
function withoutRepeats(record: ScheduleRecord, { ran, nowMs }: ProcessState): ScheduleRecord {
  const unknown = [...ran].filter((time) => !isNoted(record.noted, time)).map((time): Span => [time, time])
  const noted = unknown.length === 0 ? record.noted : joined([...record.noted, ...unknown], nowMs)
  return { ...record, noted, waiting: record.waiting.filter((time) => !ran.has(time)) }
}

/** Undoes a claim under which no job was called. `withLoss` has already added it to `lost`. */
function withoutClaim(record: ScheduleRecord, id: string): ScheduleRecord {
  const unused = record.lost.find((run) => run.id === id)
  if (unused === undefined) return record
  return {
    ...withoutLoss(record, id),
    waiting: [unused.plannedMs, ...record.waiting],
    last: record.last?.id === id ? record.previous : record.last,
  }
}

function withoutLoss(record: ScheduleRecord, id: string): ScheduleRecord {
  const lost = record.lost.filter((run) => run.id !== id)
  return { ...record, lost, counts: counted(record, 'lost', lost.length - record.lost.length) }
}

/** The run is in `lost` until its end is recorded, so a repetition changes nothing. */
function withEnd(record: ScheduleRecord, ended: StoredRun): ScheduleRecord {
  const { id, outcome, endedMs = null } = ended
  if (outcome === 'running' || !record.lost.some((run) => run.id === id)) return record
  const rest = withoutLoss(record, id)
  return {
    ...rest,
    last: record.last?.id === id ? ended : record.last,
    lastOkMs: outcome === 'ok' ? endedMs : record.lastOkMs,
    counts: counted(rest, outcome),
  }
}

/** Adds the planned times that have passed on this process's clock, and that no other process has added. */
function withDueTimes(record: ScheduleRecord, plan: Plan, own: ProcessState): ScheduleRecord {
  const { cron, timeZone, timetable, backlog } = plan
  const { nowMs, handledMs } = own
  const due = latestTimes(timetable, handledMs, nowMs, backlog + MAX_COUNTED)
  if (own.isNew && plan.catchUp && record.nextMs !== null) {
    const missed = timetable.last(record.nextMs - 1, handledMs)
    if (missed !== undefined) due.unshift(missed)
  }
  const added = due.filter((time) => !isNoted(record.noted, time))
  const { nextMs } = record
  const isSame = cron === record.cron && timeZone === record.timeZone
  const hasPassed = (byMs: number): boolean => nextMs === null || nextMs <= nowMs - byMs
  // The expression of the process that started last stays while it is in use: in a deploy that is the new release's.
  const mayPlan = own.isNew || (isSame ? added.length > 0 || hasPassed(0) : hasPassed(ABANDONED_MS))
  const planned = mayPlan ? { cron, timeZone, nextMs: timetable.next(nowMs) ?? null } : {}
  if (added.length === 0) return { ...record, ...planned }
  const first = added[0]!
  const before = record.noted.findLast(([, to]) => to < first)?.[1]
  const fromMs = before !== undefined && timetable.next(before) === first ? before : first
  const all = [...record.waiting, ...added].sort((a, b) => a - b)
  return {
    ...record,
    ...planned,
    noted: joined([...record.noted, [fromMs, added.at(-1)!]], nowMs),
    waiting: all.slice(-backlog),
    counts: counted(record, 'skipped', Math.max(0, all.length - backlog)),
  }
}

/** The last `limit` planned times after `afterMs` and until `untilMs`, oldest first. */
function latestTimes(timetable: Timetable, afterMs: number, untilMs: number, limit: number): number[] {
  let times: number[] = []
  // In stretches of growing length, backwards from the end.
  for (let toMs = untilMs, spanMs = 60_000; toMs > afterMs && times.length < limit; spanMs *= 2) {
    const fromMs = Math.max(afterMs, toMs - spanMs)
    const found = timetable.between(fromMs, toMs, limit + 1)
    if (found.length > limit) spanMs /= 8
    else [times, toMs] = [[...found, ...times], fromMs]
  }
  return times.slice(-limit)
}
