/** What a process changes in the record of a schedule when it looks at it. Pure: `runner.ts` reads, and writes the result. */
import type { Timetable } from '../../../core/plugin.ts'
import { THIS_PROCESS } from '../locks/process.ts'
import { startable, waitOf, withSettledAttempts } from './attempts.ts'
import { latestTimes, MAX_COUNTED } from './passed-times.ts'
import {
  type Attempt,
  counted,
  isNoted,
  joined,
  type ScheduleRecord,
  type Span,
  type Stored,
  type StoredRun,
  withLoss,
} from './record.ts'

/** For this long the record lists a missed time, so that a process which was cut off can take it back. */
const LISTED_MS = 3_600_000
/** If the record's next time is overdue by this much, no process has its expression any more. */
const ABANDONED_MS = 60_000
/** A resume that is further in the future was dated by a wrong clock, and must not prolong the pause. */
const MAX_SKEW_MS = 60_000

export interface Plan {
  readonly cron: string
  readonly timeZone: string
  readonly timetable: Timetable
  readonly catchUp: boolean
  readonly backlog: number
  readonly retries: number
  readonly retryDelayMs: number
}

/** What a process knows when it looks at the record. */
export interface ProcessState {
  readonly nowMs: number
  /** The process has handled its planned times until this one. */
  readonly handledMs: number
  /** Its planned times after `handledMs` and until now. */
  readonly due: readonly number[]
  /** Its clock has jumped ahead since its last step. */
  readonly hasJumped: boolean
  /** It has not yet completed a step. */
  readonly isNew: boolean
  /** `noted` as it last saw it. */
  readonly noted: readonly Span[]
  /** Planned times whose job it has called, or whose end it has seen in the record. */
  readonly ran: ReadonlySet<number>
  /** The id for its next run. No job has been called under it, but a claim with it may have been applied. */
  readonly nextId: string
  readonly mayStart: boolean
  /** False if a later schedule of this process has replaced this one, with its expression. */
  readonly mayPlan: boolean
  /** The `id` of the record as it last saw it. */
  readonly recordId: string | undefined
  /** A run of its own whose end is not yet recorded. */
  readonly ended: StoredRun | undefined
}

export interface Step {
  readonly record: ScheduleRecord
  /** The run that this step claims. */
  readonly claimed: StoredRun | undefined
  /** The run's key belongs to this process, which has no further use for it. */
  readonly releases: boolean
  /** The number of planned times and retries that this step drops from a full backlog. */
  readonly skipped: number
  /** The planned times that this step counts as missed. */
  readonly missed: readonly number[]
}

export function stepOf(plan: Plan, own: ProcessState, { state, run }: Stored): Step {
  const releases = run !== undefined && (run.value.id === own.nextId || run.value.id === own.ended?.id)
  const isBusy = run !== undefined && !releases
  let record = withoutClaim(
    withLoss(withoutWrongResume(startingRecord(plan, own, state), own.nowMs), isBusy),
    own.nextId,
  )
  if (own.ended !== undefined) record = withEnd(record, own.ended)
  const skippedBefore = record.counts.skipped
  record = withSettledAttempts(record, { ...plan, ...own, runningId: isBusy ? run.value.id : undefined })
  const passed = own.mayPlan ? withPassedTimes(record, plan, own) : { record, missed: [], inPause: 0 }
  const { missed, inPause } = passed
  record = withoutRepeats(passed.record, own)
  const skipped = record.isPaused === true ? 0 : record.counts.skipped - skippedBefore - inPause
  const next = isBusy || !own.mayStart ? undefined : nextAttempt(record, own.nowMs)
  if (next === undefined) return { record, claimed: undefined, releases, skipped, missed }
  record = withClaim(record, next, plan, own)
  return { record, claimed: record.last!, releases, skipped, missed }
}

/** The oldest of what may start now. */
function nextAttempt(record: ScheduleRecord, nowMs: number): Attempt | undefined {
  const times = record.isPaused === true ? [] : record.waiting.slice(0, 1)
  return [
    ...startable(record).filter((one) => waitOf(one, nowMs) === 0),
    ...times.map((plannedMs) => ({ plannedMs, attempt: 1, retries: 0 })),
  ].sort((a, b) => a.plannedMs - b.plannedMs)[0]
}

function withClaim(record: ScheduleRecord, next: Attempt, plan: Plan, own: ProcessState): ScheduleRecord {
  const { plannedMs, attempt, isManual } = next
  const { attempts = [] } = record
  const isListed = attempts.includes(next)
  const last: StoredRun = {
    id: own.nextId,
    plannedMs,
    ...(attempt > 1 && { attempt }),
    ...(isManual === true && { isManual }),
    startedMs: own.nowMs,
    host: THIS_PROCESS.host,
    pid: THIS_PROCESS.pid,
    outcome: 'running',
  }
  const claimed = { ...next, retries: attempt === 1 ? plan.retries : next.retries, runId: last.id }
  return {
    ...record,
    waiting: isListed ? record.waiting : record.waiting.slice(1),
    ...((isListed || plan.retries > 0) && { attempts: [...attempts.filter((one) => one !== next), claimed] }),
    last,
    previous: record.last,
  }
}

function startingRecord(plan: Plan, own: ProcessState, state: Stored['state']): ScheduleRecord {
  const { cron, timeZone, timetable } = plan
  const planned = { cron, timeZone, nextMs: timetable.next(own.nowMs) ?? null }
  const id = own.recordId ?? own.nextId
  if (state === undefined) {
    const counts = { ok: 0, failed: 0, lost: 0, skipped: 0 }
    const empty = { waiting: [], last: null, previous: null, lost: [], lastOkMs: null, counts }
    return { scheduleFormat: 1, origin: 0, id, ...planned, noted: own.noted, ...empty }
  }
  const [value, origin] = [{ id, ...state.value }, state.createRevision]
  if (value.origin === origin) return value
  if (value.origin === 0) return { ...value, origin }
  // The record is a copy from the past. What it has as waiting or as missed may have run since then.
  const attempts = (value.attempts ?? []).filter((one) => one.origin === origin)
  const noted = joined([...value.noted, ...own.noted], own.nowMs)
  return { ...value, origin, id: own.nextId, ...planned, noted, waiting: [], attempts }
}

function withoutWrongResume(record: ScheduleRecord, nowMs: number): ScheduleRecord {
  const { resumedMs = nowMs, ...rest } = record
  return resumedMs > nowMs + MAX_SKEW_MS ? rest : record
}

/** In a store that has lost its latest writes, times that have run may be waiting again, or be unknown. */
function withoutRepeats(record: ScheduleRecord, { ran, nowMs }: ProcessState): ScheduleRecord {
  const unknown = [...ran].filter((time) => !isNoted(record.noted, time)).map((time): Span => [time, time])
  const noted = unknown.length === 0 ? record.noted : joined([...record.noted, ...unknown], nowMs)
  const attempts = record.attempts?.filter(
    ({ plannedMs, attempt, runId }) => attempt > 1 || runId !== undefined || !ran.has(plannedMs),
  )
  const waiting = record.waiting.filter((time) => !ran.has(time))
  return { ...record, noted, waiting, ...(attempts !== undefined && { attempts }) }
}

/** Undoes a claim under which no job was called. `withLoss` has already added it to `lost`. */
function withoutClaim(record: ScheduleRecord, id: string): ScheduleRecord {
  const unused = record.lost.find((run) => run.id === id)
  if (unused === undefined) return record
  const { attempts = [] } = record
  const unclaimed = (attempt: Attempt): Attempt => {
    const { runId: _, ...rest } = attempt
    return rest
  }
  return {
    ...withoutLoss(record, id),
    ...(attempts.some(({ runId }) => runId === id)
      ? { attempts: attempts.map((one) => (one.runId === id ? unclaimed(one) : one)) }
      : { waiting: [unused.plannedMs, ...record.waiting] }),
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
    ...(ended.isInterrupted === true && { interruptedCount: (record.interruptedCount ?? 0) + 1 }),
  }
}

interface Passed extends Pick<Step, 'record' | 'missed'> {
  /** How many times are skipped, because they were in a pause. */
  readonly inPause: number
}

/** Accounts for the planned times that have passed on this process's clock. */
function withPassedTimes(record: ScheduleRecord, plan: Plan, own: ProcessState): Passed {
  const { cron, timeZone, timetable } = plan
  const { nowMs, handledMs } = own
  const { nextMs, missed: missedBefore = [], missedCount = 0 } = record
  const isSame = cron === record.cron && timeZone === record.timeZone
  const due = [...own.due]
  if (own.isNew && plan.catchUp && nextMs !== null) {
    const late = timetable.last(nextMs - 1, handledMs)
    if (late !== undefined && !isInPause(record, late)) due.unshift(late)
  }
  const added = due.filter((time) => !isNoted(record.noted, time))
  // Only once for each start or jump: a process with a slower clock takes the times back.
  const gap = (own.isNew || (own.hasJumped && isSame) ? gapOf(record, plan, own, isSame) : []).filter(
    (time) => !isNoted(record.noted, time) && !added.includes(time) && !missedBefore.includes(time),
  )
  const missed = gap.filter((time) => !isInPause(record, time))
  const inPause = gap.length - missed.length
  // Times that another process has counted as missed, and that this one runs after all.
  const runsHere = (time: number): boolean =>
    added.includes(time) || (time > nowMs && timetable.next(time - 1) === time)
  const stillMissed = missedBefore.filter((time) => !runsHere(time))
  const takenBack = missedBefore.length - stillMissed.length
  const listed = [...stillMissed, ...missed].sort((a, b) => a - b).slice(-MAX_COUNTED)

  const hasPassed = (byMs: number): boolean => nextMs === null || nextMs <= nowMs - byMs
  // The expression of the process that started last stays while it is in use: in a deploy that is the new release's.
  const setsNext =
    own.isNew || (isSame ? added.length + takenBack > 0 || hasPassed(0) : hasPassed(ABANDONED_MS))
  const result: ScheduleRecord = {
    ...record,
    ...(setsNext && { cron, timeZone, nextMs: timetable.next(nowMs) ?? null }),
    ...(missed.length + missedBefore.length > 0 && {
      missed: listed.filter((time, at) => time > nowMs - LISTED_MS || at === listed.length - 1),
      missedCount: missedCount + missed.length - takenBack,
    }),
    counts: counted(record, 'skipped', inPause),
  }
  if (added.length === 0) return { record: result, missed, inPause }
  const addedInPause = added.filter((time) => isInPause(record, time)).length
  return { record: withWaiting(result, added, plan, nowMs), missed, inPause: inPause + addedInPause }
}

/**
 * The times from the record's next one until this process began, or its clock jumped. If the record has another expression,
 * returns only its next time.
 */
function gapOf(
  { nextMs }: ScheduleRecord,
  plan: Plan,
  { handledMs }: ProcessState,
  isSame: boolean,
): number[] {
  if (nextMs === null || nextMs > handledMs) return []
  return isSame ? latestTimes(plan.timetable, nextMs - 1, handledMs, MAX_COUNTED) : [nextMs]
}

const isInPause = ({ isPaused, resumedMs = -Infinity }: ScheduleRecord, timeMs: number): boolean =>
  isPaused === true || timeMs <= resumedMs

/** Notes the times, and lets them wait, except those of a pause: the process may first see the record after the resume. */
function withWaiting(
  record: ScheduleRecord,
  added: readonly number[],
  { timetable, backlog }: Plan,
  nowMs: number,
): ScheduleRecord {
  const first = added[0]!
  const before = record.noted.findLast(([, to]) => to < first)?.[1]
  const fromMs = before !== undefined && timetable.next(before) === first ? before : first
  const all = [...record.waiting, ...added.filter((time) => !isInPause(record, time))].sort((a, b) => a - b)
  const waiting = record.isPaused === true ? record.waiting : all.slice(-backlog)
  return {
    ...record,
    noted: joined([...record.noted, [fromMs, added.at(-1)!]], nowMs),
    waiting,
    counts: counted(record, 'skipped', record.waiting.length + added.length - waiting.length),
  }
}
