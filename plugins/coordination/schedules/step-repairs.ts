/**
 * The part of a schedule's step (see step.ts) that copes with a missing or untrustworthy record. The record may have
 * been deleted, the store may have gone back to older data, or a process with a wrong clock may have written to it.
 */
import {
  type Attempt,
  isMisdated,
  isNoted,
  joined,
  type ScheduleRecord,
  type Span,
  type Stored,
} from './record.ts'
import type { Plan, ProcessState } from './step-input.ts'

/**
 * Returns the record from which the step starts. Creates one if the store has none, and repairs one that was brought
 * back by a restore or an import.
 *
 * A record keeps the `createRevision` of its key in `origin`. A restore or an import creates the key anew, so the two
 * then differ. The first write cannot know its own revision, so it stores 0, and the next step fills in the number.
 */
export function startingRecord(plan: Plan, ownState: ProcessState, state: Stored['state']): ScheduleRecord {
  const { cron, timeZone, timetable } = plan
  const planned = { cron, timeZone, nextMs: timetable.next(ownState.nowMs) ?? null }
  const id = ownState.recordId ?? ownState.nextId
  if (state === undefined) {
    const counts = { ok: 0, failed: 0, lost: 0, skipped: 0 }
    const empty = { waiting: [], last: null, previous: null, lost: [], lastOkMs: null, counts }
    return { scheduleFormat: 1, origin: 0, id, ...planned, noted: ownState.noted, ...empty }
  }
  const value = { id, ...state.value }
  const origin = state.createRevision
  if (value.origin === origin) return value
  if (value.origin === 0) return { ...value, origin }
  // The record is a copy from the past. The times that it shows as waiting or upcoming may have run since then. So drop
  // its queue and plan from now on. Keep only the runs that were requested by hand after the restore.
  const attempts = (value.attempts ?? []).filter((attempt) => attempt.origin === origin)
  const noted = joined([...value.noted, ...ownState.noted], ownState.nowMs)
  return { ...value, origin, id: ownState.nextId, ...planned, noted, waiting: [], attempts }
}

/** Forgets the end of the last pause if a wrong clock has dated it. Otherwise all times until then would be skipped. */
export function withoutWrongResume(record: ScheduleRecord, nowMs: number): ScheduleRecord {
  const { resumedMs = nowMs, ...rest } = record
  return isMisdated(resumedMs, nowMs) ? rest : record
}

/**
 * Keeps the times that this process knows to have run from running again. If the store has lost its latest writes,
 * these times may be back in `waiting` or `attempts`, or be absent from `noted`.
 */
export function withoutRepeats(record: ScheduleRecord, { ran, nowMs }: ProcessState): ScheduleRecord {
  const forgotten = [...ran].filter((time) => !isNoted(record.noted, time)).map((time): Span => [time, time])
  const noted = forgotten.length === 0 ? record.noted : joined([...record.noted, ...forgotten], nowMs)
  const waiting = record.waiting.filter((time) => !ran.has(time))
  if (record.attempts === undefined) return { ...record, noted, waiting }

  const isRepeat = ({ plannedMs, attempt, runId }: Attempt): boolean =>
    attempt <= 1 && runId === undefined && ran.has(plannedMs)
  return { ...record, noted, waiting, attempts: record.attempts.filter((attempt) => !isRepeat(attempt)) }
}
