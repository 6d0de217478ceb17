/**
 * Decides what a process does next for a schedule (`db.schedule`). Many processes may open the same schedule, but only
 * one of them should run the job for each "planned time", a time that the cron expression names.
 *
 * The processes agree through two keys in the store. The "record" holds the schedule's state. The "run key" has a TTL,
 * and exists while a job runs. In one "step", a process reads both keys, computes a new record, and writes it if nobody
 * has changed the record meanwhile. This file is the computation, and does no I/O. runner.ts reads, calls `stepOf`,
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
 * The record's lists each answer one question:
 *
 * | list       | holds                                                   | an entry leaves when                      |
 * | ---------- | ------------------------------------------------------- | ----------------------------------------- |
 * | `noted`    | ranges of times that must not be queued again           | the list grows too long                   |
 * | `waiting`  | queued times that no run has started                    | it is claimed, or the backlog overflows   |
 * | `attempts` | runs that may be retried, or were requested by hand     | it needs no further try, or is dropped    |
 * | `missed`   | recent times that passed while no process queued them   | it is old, or is queued after all         |
 * | `lost`     | runs whose run key is gone, with no end recorded        | their own process reports what happened   |
 *
 * A time is "skipped" if it passed while the schedule was paused, or if more times were waiting than the option
 * `backlog` allows. Such times are only counted.
 */
import { THIS_PROCESS } from '../locks/process.ts'
import { startable, waitOf, withSettledAttempts } from './attempts.ts'
import type { Attempt, ScheduleRecord, Stored, StoredRun } from './record.ts'
import type { Plan, ProcessState } from './step-input.ts'
import { withRunOutcomes } from './step-outcomes.ts'
import { startingRecord, withoutRepeats, withoutWrongResume } from './step-repairs.ts'
import { withPassedTimes } from './step-times.ts'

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
  const input = { ...plan, ...ownState }
  const { nowMs, nextId, ended } = input
  const runKeyId = run?.value.id
  const releases = run !== undefined && (runKeyId === nextId || runKeyId === ended?.id)
  const isBusy = run !== undefined && !releases

  // Account for the past. The outcome of a run decides whether its attempt is retried.
  const start = withoutWrongResume(startingRecord(plan, ownState, state), nowMs)
  const withOutcomes = withRunOutcomes(start, { nextId, ended, hasRunKey: isBusy })
  const runningId = isBusy ? runKeyId : undefined
  const retries = withSettledAttempts(withOutcomes, { ...input, runningId })

  // Queue the planned times that have come. Remove repeats only afterwards, because queuing may add some.
  const times = withPassedTimes(retries.record, input)
  const record = withoutRepeats(times.record, ownState)
  const skipped = record.isPaused === true ? 0 : retries.overflow + times.overflow
  const step: Step = { record, claimed: undefined, releases, skipped, missed: times.missed }

  if (isBusy || !ownState.mayStart) return step
  const next = nextAttempt(record, nowMs)
  if (next === undefined) return step
  const claimed = newRun(next, ownState)
  return { ...step, record: withClaim(record, next, claimed, plan), claimed }
}

/** Chooses what to run now: a waiting time, a retry that is due, or a request by hand. The oldest comes first. */
function nextAttempt(record: ScheduleRecord, nowMs: number): Attempt | undefined {
  const candidates = startable(record).filter((attempt) => waitOf(attempt, nowMs) === 0)
  const [plannedMs] = record.waiting
  if (plannedMs !== undefined && record.isPaused !== true)
    candidates.push({ plannedMs, attempt: 1, retries: 0 })
  return candidates.sort((a, b) => a.plannedMs - b.plannedMs)[0]
}

/** Describes the run in which this process makes an attempt. Fields that have their default value are not stored. */
function newRun({ plannedMs, attempt, isManual }: Attempt, { nextId, nowMs }: ProcessState): StoredRun {
  const { host, pid } = THIS_PROCESS
  const retryField = attempt > 1 ? { attempt } : {}
  const manualField = isManual === true ? { isManual } : {}
  const identity = { id: nextId, plannedMs, ...retryField, ...manualField }
  return { ...identity, startedMs: nowMs, host, pid, outcome: 'running' }
}

/** Records that `run` starts the attempt `next`, which comes either from `attempts` or from the front of `waiting`. */
function withClaim(record: ScheduleRecord, next: Attempt, run: StoredRun, plan: Plan): ScheduleRecord {
  const { attempts = [] } = record
  const isListed = attempts.includes(next)
  const waiting = isListed ? record.waiting : record.waiting.slice(1)
  const started = { ...record, waiting, last: run, previous: record.last }
  // A planned time has to be listed in `attempts` only if it may need a retry.
  if (!isListed && plan.retries === 0) return started

  const retries = next.attempt === 1 ? plan.retries : next.retries
  const otherAttempts = attempts.filter((attempt) => attempt !== next)
  return { ...started, attempts: [...otherAttempts, { ...next, retries, runId: run.id }] }
}
