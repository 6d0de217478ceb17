/**
 * Decides what a process does next for a schedule (`db.schedule`). Many processes may open the same schedule, but only
 * one of them should run the job for each "planned time", a time that the cron expression names.
 *
 * The processes agree through two keys in the store. The "record" holds the schedule's state. The "run key" has a TTL,
 * and exists while a job runs. In one "step", a process reads both keys, computes a new record, and writes it if nobody
 * has changed the record meanwhile. This file is the computation, and does no I/O. `runner.ts` reads, calls `stepOf`,
 * and writes.
 *
 * A planned time normally goes through these stages:
 *
 * 1. The first process that sees the time pass adds it to the record's list `waiting`. It also adds the time to
 *    `noted`, so that no other process queues it again.
 * 2. When no job is running, a process "claims" the time. It takes the time out of `waiting`, creates the run key in
 *    the same transaction, and then calls the job.
 * 3. A later step of that process records how the run has ended, and deletes the run key.
 *
 * A time is "missed" if it has passed and no process has queued it, usually because none had the schedule open. It is
 * "skipped" instead if it passed while the schedule was paused, or if more times were waiting than the option `backlog`
 * allows. A run is "lost" if its run key is gone and no end was recorded. An "attempt" is one try to run the job for a
 * time. The record lists in `attempts` the runs that may be retried or were requested by hand.
 *
 * Much of this file deals with wrong clocks, writes whose answer was lost, and stores that have gone back to older
 * data.
 */
import type { Timetable } from '../../../engine/plugin.ts'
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

/**
 * The record lists a missed time for this long. A process that was only cut off from the store can then still run the
 * time, and take it out of the count of missed times. The latest missed time stays listed even if it is older.
 */
const LISTED_MS = 3_600_000
/**
 * If the record's next time is overdue by this much, we assume that no process uses the record's cron expression any
 * more. A process with another expression may then replace it.
 */
const ABANDONED_MS = 60_000
/** If the end of the last pause is dated more than this far in the future, a wrong clock has set the date. */
const MAX_SKEW_MS = 60_000

/** The options with which this process has opened the schedule. Other processes may have different options. */
export interface Plan {
  readonly cron: string
  readonly timeZone: string
  readonly timetable: Timetable
  readonly catchUp: boolean
  readonly backlog: number
  readonly retries: number
  readonly retryDelayMs: number
}

/** What a process knows at the start of a step. The functions below call it `ownState`. */
export interface ProcessState {
  readonly nowMs: number
  /** The process has dealt with its planned times up to and including this moment. */
  readonly handledMs: number
  /** The planned times that have passed since `handledMs`, oldest first. Only the latest, if there are very many. */
  readonly due: readonly number[]
  /** The process's clock has jumped ahead since its last step. */
  readonly hasJumped: boolean
  /** The process has not yet completed a step for this schedule. */
  readonly isNew: boolean
  /** The record's `noted` after the process's last step. It is put back if the record was deleted or restored. */
  readonly noted: readonly Span[]
  /** Recent planned times that the process knows to have run: it has called the job, or seen the end in the record. */
  readonly ran: ReadonlySet<number>
  /**
   * The id for the process's next run. No job has been called under this id. The store may have a claim with it
   * nevertheless, for example if the answer to an earlier write was lost.
   */
  readonly nextId: string
  /** False if the process is running the job already, or if the schedule is closed or has been replaced. */
  readonly mayStart: boolean
  /**
   * Whether the process may add its planned times to the record. False if it has opened the same schedule again through
   * another store handle, as after a hot reload. The newer cron expression then applies.
   */
  readonly mayPlan: boolean
  /** The record's `id` after the process's last step. */
  readonly recordId: string | undefined
  /** A run of this process that has ended, and whose end is not yet recorded. */
  readonly ended: StoredRun | undefined
}

/** The result of a step: the new record, and what `runner.ts` has to do or log besides writing it. */
export interface Step {
  readonly record: ScheduleRecord
  /** The run that this step claims. */
  readonly claimed: StoredRun | undefined
  /** The run key must be deleted. It belongs to this process, whose run has ended or was never started. */
  readonly releases: boolean
  /** The number of planned times and retries that this step drops from a full backlog. Always 0 during a pause. */
  readonly skipped: number
  /** The planned times that this step counts as missed. */
  readonly missed: readonly number[]
}

/** Computes one step. Brings the record up to date, and then claims the next run if this process may start one. */
export function stepOf(plan: Plan, ownState: ProcessState, { state, run }: Stored): Step {
  const releases =
    run !== undefined && (run.value.id === ownState.nextId || run.value.id === ownState.ended?.id)
  const isBusy = run !== undefined && !releases
  // If this process releases the run key, `withLoss` first counts its run as lost, too. `withoutClaim` or `withEnd`
  // then corrects that.
  let record = withoutClaim(
    withLoss(withoutWrongResume(startingRecord(plan, ownState, state), ownState.nowMs), isBusy),
    ownState.nextId,
  )
  if (ownState.ended !== undefined) record = withEnd(record, ownState.ended)
  const skippedBefore = record.counts.skipped
  record = withSettledAttempts(record, { ...plan, ...ownState, runningId: isBusy ? run.value.id : undefined })
  const passed = ownState.mayPlan
    ? withPassedTimes(record, plan, ownState)
    : { record, missed: [], inPause: 0 }
  const { missed, inPause } = passed
  record = withoutRepeats(passed.record, ownState)
  const skipped = record.isPaused === true ? 0 : record.counts.skipped - skippedBefore - inPause
  const next = isBusy || !ownState.mayStart ? undefined : nextAttempt(record, ownState.nowMs)
  if (next === undefined) return { record, claimed: undefined, releases, skipped, missed }
  record = withClaim(record, next, plan, ownState)
  return { record, claimed: record.last!, releases, skipped, missed }
}

/** Chooses what to run now: a waiting time, a retry that is due, or a request by hand. The oldest comes first. */
function nextAttempt(record: ScheduleRecord, nowMs: number): Attempt | undefined {
  const times = record.isPaused === true ? [] : record.waiting.slice(0, 1)
  return [
    ...startable(record).filter((attempt) => waitOf(attempt, nowMs) === 0),
    ...times.map((plannedMs) => ({ plannedMs, attempt: 1, retries: 0 })),
  ].sort((a, b) => a.plannedMs - b.plannedMs)[0]
}

/**
 * Records that this process starts `next`. The run is also listed in `attempts` if it was there already, or may need a
 * retry.
 */
function withClaim(
  record: ScheduleRecord,
  next: Attempt,
  plan: Plan,
  ownState: ProcessState,
): ScheduleRecord {
  const { plannedMs, attempt, isManual } = next
  const { attempts = [] } = record
  const isListed = attempts.includes(next)
  const last: StoredRun = {
    id: ownState.nextId,
    plannedMs,
    ...(attempt > 1 && { attempt }),
    ...(isManual === true && { isManual }),
    startedMs: ownState.nowMs,
    host: THIS_PROCESS.host,
    pid: THIS_PROCESS.pid,
    outcome: 'running',
  }
  const claimed = { ...next, retries: attempt === 1 ? plan.retries : next.retries, runId: last.id }
  return {
    ...record,
    waiting: isListed ? record.waiting : record.waiting.slice(1),
    ...((isListed || plan.retries > 0) && {
      attempts: [...attempts.filter((otherAttempt) => otherAttempt !== next), claimed],
    }),
    last,
    previous: record.last,
  }
}

/**
 * Returns the record from which the step starts. Creates one if the store has none, and repairs one that was brought
 * back by a restore or an import.
 *
 * A record keeps the `createRevision` of its key in `origin`. A restore or an import creates the key anew, so the two
 * then differ. The first write cannot know its own revision, so it stores 0, and the next step fills in the number.
 */
function startingRecord(plan: Plan, ownState: ProcessState, state: Stored['state']): ScheduleRecord {
  const { cron, timeZone, timetable } = plan
  const planned = { cron, timeZone, nextMs: timetable.next(ownState.nowMs) ?? null }
  const id = ownState.recordId ?? ownState.nextId
  if (state === undefined) {
    const counts = { ok: 0, failed: 0, lost: 0, skipped: 0 }
    const empty = { waiting: [], last: null, previous: null, lost: [], lastOkMs: null, counts }
    return { scheduleFormat: 1, origin: 0, id, ...planned, noted: ownState.noted, ...empty }
  }
  const [value, origin] = [{ id, ...state.value }, state.createRevision]
  if (value.origin === origin) return value
  if (value.origin === 0) return { ...value, origin }
  // The record is a copy from the past. The times that it shows as waiting or upcoming may have run since then. So drop
  // its queue and plan from now on. Keep only the runs that were requested by hand after the restore.
  const attempts = (value.attempts ?? []).filter((attempt) => attempt.origin === origin)
  const noted = joined([...value.noted, ...ownState.noted], ownState.nowMs)
  return { ...value, origin, id: ownState.nextId, ...planned, noted, waiting: [], attempts }
}

/** Forgets the end of the last pause if a wrong clock has dated it. Otherwise all times until then would be skipped. */
function withoutWrongResume(record: ScheduleRecord, nowMs: number): ScheduleRecord {
  const { resumedMs = nowMs, ...rest } = record
  return resumedMs > nowMs + MAX_SKEW_MS ? rest : record
}

/**
 * Keeps the times that this process knows to have run from running again. If the store has lost its latest writes,
 * these times may be back in `waiting` or `attempts`, or be absent from `noted`.
 */
function withoutRepeats(record: ScheduleRecord, { ran, nowMs }: ProcessState): ScheduleRecord {
  const unknown = [...ran].filter((time) => !isNoted(record.noted, time)).map((time): Span => [time, time])
  const noted = unknown.length === 0 ? record.noted : joined([...record.noted, ...unknown], nowMs)
  const attempts = record.attempts?.filter(
    ({ plannedMs, attempt, runId }) => attempt > 1 || runId !== undefined || !ran.has(plannedMs),
  )
  const waiting = record.waiting.filter((time) => !ran.has(time))
  return { ...record, noted, waiting, ...(attempts !== undefined && { attempts }) }
}

/**
 * Undoes a claim that was written, but whose job this process never called. The time or attempt is queued again.
 * `withLoss` must have run before, because the claim is looked up in `lost`.
 */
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
      ? { attempts: attempts.map((attempt) => (attempt.runId === id ? unclaimed(attempt) : attempt)) }
      : { waiting: [unused.plannedMs, ...record.waiting] }),
    last: record.last?.id === id ? record.previous : record.last,
  }
}

function withoutLoss(record: ScheduleRecord, id: string): ScheduleRecord {
  const lost = record.lost.filter((run) => run.id !== id)
  return { ...record, lost, counts: counted(record, 'lost', lost.length - record.lost.length) }
}

/**
 * Records the end of this process's run, which `withLoss` has put into `lost`. Recording takes the run out of `lost`,
 * so the end is not counted twice if the step is repeated.
 */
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
  /** The number of times that are skipped because they passed during a pause. */
  readonly inPause: number
}

/**
 * Enters the planned times that have passed on this process's clock into the record. The times that the process saw
 * pass are queued. Earlier times that no process has noted count as missed. Times in a pause are skipped instead.
 *
 * For example, an hourly schedule's last process stops at 9:30, and a new one starts at 12:30. Then 10:00, 11:00 and
 * 12:00 are missed. With the option `catchUp`, 12:00 is queued, and only the other two are missed.
 */
function withPassedTimes(record: ScheduleRecord, plan: Plan, ownState: ProcessState): Passed {
  const { cron, timeZone, timetable } = plan
  const { nowMs, handledMs } = ownState
  const { nextMs, missed: missedBefore = [], missedCount = 0 } = record
  const isSame = cron === record.cron && timeZone === record.timeZone
  const due = [...ownState.due]
  if (ownState.isNew && plan.catchUp && nextMs !== null) {
    const late = timetable.last(nextMs - 1, handledMs)
    if (late !== undefined && !isInPause(record, late)) due.unshift(late)
  }
  const added = due.filter((time) => !isNoted(record.noted, time))
  // Look for missed times only once after a start or a jump of the clock. A process with a slower clock takes these
  // times out of `missed` again (see below), so looking in every step would count them over and over.
  const gap = (
    ownState.isNew || (ownState.hasJumped && isSame) ? gapOf(record, plan, ownState, isSame) : []
  ).filter((time) => !isNoted(record.noted, time) && !added.includes(time) && !missedBefore.includes(time))
  const missed = gap.filter((time) => !isInPause(record, time))
  const inPause = gap.length - missed.length
  // A time that was counted as missed is taken back if this process runs it after all. That is the case if the process
  // queues the time now, or if the time is still to come on its clock.
  const runsHere = (time: number): boolean =>
    added.includes(time) || (time > nowMs && timetable.next(time - 1) === time)
  const stillMissed = missedBefore.filter((time) => !runsHere(time))
  const takenBack = missedBefore.length - stillMissed.length
  const listed = [...stillMissed, ...missed].sort((a, b) => a - b).slice(-MAX_COUNTED)

  const hasPassed = (byMs: number): boolean => nextMs === null || nextMs <= nowMs - byMs
  // Decide whether to write this process's cron expression and next time into the record. Processes may have different
  // expressions, as during a deploy. The process that started last wins, because it runs the new release. Older
  // processes replace its expression only when that seems abandoned.
  const setsNext =
    ownState.isNew || (isSame ? added.length + takenBack > 0 || hasPassed(0) : hasPassed(ABANDONED_MS))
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
 * Returns the times that may have been missed, or the latest `MAX_COUNTED` of them. They reach from the record's next
 * time to `handledMs`, which for a new process is the moment when it opened the schedule. If the record has another
 * cron expression or time zone than this process (`isSame` is false), only the record's next time is considered.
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

/** Whether a time counts as paused: the schedule is paused now, or the time is not after the end of the last pause. */
const isInPause = ({ isPaused, resumedMs = -Infinity }: ScheduleRecord, timeMs: number): boolean =>
  isPaused === true || timeMs <= resumedMs

/**
 * Adds times to `noted` and to `waiting`, and skips the oldest if the backlog overflows. Times that passed during a
 * pause are noted, but skipped. That holds even if the pause is over, because the process may not have seen the record
 * until after the resume.
 */
function withWaiting(
  record: ScheduleRecord,
  added: readonly number[],
  { timetable, backlog }: Plan,
  nowMs: number,
): ScheduleRecord {
  const first = added[0]!
  // `noted` is a list of ranges. If no planned time lies between the previous range and these times, extend that range.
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
