/**
 * The part of a schedule's step (see step.ts) that enters the planned times which have passed on this process's clock
 * into the record. The times that the process saw pass are queued. Earlier times that no process has noted count as
 * missed. Times in a pause are skipped instead.
 *
 * For example, an hourly schedule's last process stops at 9:30, and a new one starts at 12:30. Then 10:00, 11:00 and
 * 12:00 are missed. With the option `catchUp`, 12:00 is queued, and only the other two are missed.
 */
import { latestTimes, MAX_COUNTED } from './passed-times.ts'
import { counted, isNoted, joined, type ScheduleRecord, type Trimmed } from './record.ts'
import type { Plan, ProcessState } from './step-input.ts'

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

type Times = readonly number[]
type Input = Plan & ProcessState

/** Returns the new record, and the times that it newly counts as missed. */
export function withPassedTimes(before: ScheduleRecord, input: Input): Trimmed & { missed: Times } {
  const { cron, timeZone, timetable, nowMs } = input
  if (!input.mayPlan) return { record: before, overflow: 0, missed: [] }

  const toQueue = timesToQueue(before, input)
  const unattended = unattendedTimes(before, input).filter((time) => !toQueue.includes(time))
  const missed = unattended.filter((time) => !isInPause(before, time))
  // A time that was counted as missed is taken back if this process runs it after all.
  const isStillToCome = (time: number): boolean => time > nowMs && timetable.next(time - 1) === time
  const takenBack = (before.missed ?? []).filter((time) => toQueue.includes(time) || isStillToCome(time))

  let record = withMissed(before, { missed, takenBack }, nowMs)
  record = withSkipped(record, unattended.length - missed.length)
  const changesTimes = toQueue.length > 0 || takenBack.length > 0
  if (setsNextTime(before, { ...input, changesTimes }))
    record = { ...record, cron, timeZone, nextMs: timetable.next(nowMs) ?? null }
  return { ...withQueued(record, toQueue, input), missed }
}

/** The times that this process saw pass or catches up on, and that no process has noted yet. Oldest first. */
function timesToQueue(record: ScheduleRecord, input: Input): Times {
  const due = [...input.due]
  if (input.occasion === 'first' && input.catchUp && record.nextMs !== null) {
    const lateMs = input.timetable.last(record.nextMs - 1, input.handledMs)
    if (lateMs !== undefined && !isInPause(record, lateMs)) due.unshift(lateMs)
  }
  return due.filter((time) => !isNoted(record.noted, time))
}

/**
 * The times that have passed, but that the record shows neither as noted nor as missed. They lie between the record's
 * next time and `handledMs`, which for a new process is the moment when it opened the schedule. At most the latest
 * `MAX_COUNTED` are considered.
 *
 * | occasion     | the record has this cron expression | it has another one     |
 * | ------------ | ----------------------------------- | ---------------------- |
 * | `first`      | all of these times                  | the record's next time |
 * | `after-jump` | all of these times                  | none                   |
 * | `regular`    | none                                | none                   |
 *
 * A regular step finds none, because a process with a slower clock takes these times back. Searching in every step
 * would count them over and over.
 */
function unattendedTimes(record: ScheduleRecord, input: Input): Times {
  const { timetable, occasion, handledMs } = input
  const { nextMs, noted, missed = [] } = record
  if (occasion === 'regular' || nextMs === null || nextMs > handledMs) return []
  const isSame = hasSameExpression(record, input)
  if (occasion === 'after-jump' && !isSame) return []
  const passed = isSame ? latestTimes(timetable, nextMs - 1, handledMs, MAX_COUNTED) : [nextMs]
  return passed.filter((time) => !isNoted(noted, time) && !missed.includes(time))
}

/**
 * Whether to write this process's cron expression and next time into the record. Processes may have different
 * expressions, as during a deploy. The process that started last wins, because it runs the new release. Older processes
 * replace its expression only when that seems abandoned.
 *
 * `changesTimes` means that this step queues a time, or takes back a missed one.
 */
function setsNextTime(record: ScheduleRecord, input: Input & { changesTimes: boolean }): boolean {
  const { occasion, nowMs, changesTimes } = input
  if (occasion === 'first' || record.nextMs === null) return true
  if (hasSameExpression(record, input)) return changesTimes || record.nextMs <= nowMs
  return record.nextMs <= nowMs - ABANDONED_MS
}

/** Updates the list and the count of missed times. A record that has never had any does not get these fields. */
function withMissed(
  record: ScheduleRecord,
  { missed, takenBack }: { missed: Times; takenBack: Times },
  nowMs: number,
): ScheduleRecord {
  const { missed: missedBefore = [], missedCount = 0 } = record
  if (missed.length === 0 && missedBefore.length === 0) return record
  const stillMissed = missedBefore.filter((time) => !takenBack.includes(time))
  const latest = [...stillMissed, ...missed].sort((a, b) => a - b).slice(-MAX_COUNTED)
  const listed = latest.filter((time, at) => time > nowMs - LISTED_MS || at === latest.length - 1)
  return { ...record, missed: listed, missedCount: missedCount + missed.length - takenBack.length }
}

/**
 * Adds times to `noted` and to `waiting`, and skips the oldest if the backlog overflows. Times that passed during a
 * pause are noted, but skipped. That holds even if the pause is over, because the process may not have seen the record
 * until after the resume.
 */
function withQueued(record: ScheduleRecord, times: Times, { timetable, backlog, nowMs }: Input): Trimmed {
  const firstMs = times.at(0)
  const lastMs = times.at(-1)
  if (firstMs === undefined || lastMs === undefined) return { record, overflow: 0 }

  // `noted` is a list of ranges. If no planned time lies between the previous range and these times, extend that range.
  const previousEndMs = record.noted.findLast(([, toMs]) => toMs < firstMs)?.[1]
  const continuesRange = previousEndMs !== undefined && timetable.next(previousEndMs) === firstMs
  const noted = joined([...record.noted, [continuesRange ? previousEndMs : firstMs, lastMs]], nowMs)

  const toRun = times.filter((time) => !isInPause(record, time))
  const all = [...record.waiting, ...toRun].sort((a, b) => a - b)
  const waiting = record.isPaused === true ? record.waiting : all.slice(-backlog)
  const overflow = all.length - waiting.length
  const skippedInPause = times.length - toRun.length
  return { record: withSkipped({ ...record, noted, waiting }, skippedInPause + overflow), overflow }
}

const withSkipped = (record: ScheduleRecord, count: number): ScheduleRecord => ({
  ...record,
  counts: counted(record, 'skipped', count),
})

const hasSameExpression = (record: ScheduleRecord, plan: Plan): boolean =>
  record.cron === plan.cron && record.timeZone === plan.timeZone

/** Whether a time counts as paused: the schedule is paused now, or the time is not after the end of the last pause. */
const isInPause = ({ isPaused, resumedMs }: ScheduleRecord, timeMs: number): boolean =>
  isPaused === true || (resumedMs !== undefined && timeMs <= resumedMs)
