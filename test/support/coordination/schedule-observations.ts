/** What the applications and the nodes report to the checker of schedules. */
import type { AppliedBatch } from '../../../core/api/hook-events.ts'
import { type Applied, FENCED, type Held, observeApplied, TICKETS } from './observations.ts'

/** The schedule that all applications have. */
export const SCHEDULE = { name: 'tick', cron: '* * * * * *', periodMs: 1000 } as const
/** Written only through the guards of runs. */
export const RUN_OUTPUT = 'scheduled/output'
/** Runs are judged as the holders of a mutex, and their key as its ticket with this name. */
export const RUN_TICKET = `${TICKETS}schedule/run`

const STATE_KEY = `schedules/${SCHEDULE.name}/state`
const KEYS_OF_MUTEX = new Map([
  [`schedules/${SCHEDULE.name}/run`, RUN_TICKET],
  [RUN_OUTPUT, `${FENCED}output`],
])

/** The job was called. */
interface Started {
  readonly kind: 'started'
  readonly runner: string
  readonly plannedMs: number
  /** The run will outlast the period. */
  readonly isLong: boolean
}

/** The record of the schedule has named a run for this time. */
interface Claimed {
  readonly kind: 'claimed'
  readonly plannedMs: number
}

/** The application had the schedule between these times of its own wall clock. */
export interface Passed {
  readonly kind: 'passed'
  readonly runner: string
  readonly sinceMs: number
  readonly untilMs: number
  /** If false, the application has reached a quorum after `untilMs`. */
  readonly isAtStop: boolean
}

/** Plain data, so that processes can send it. */
export type ScheduleObservation = Started | Claimed | Passed | Held | Applied

/** For a tap of the hook `applied`. */
export function observeSchedule(batch: AppliedBatch): ScheduleObservation[] {
  const claims = batch.changes.flatMap(({ key, value }): Claimed[] => {
    const last = key === STATE_KEY && (value as { last?: { plannedMs: number } } | undefined)?.last
    return last ? [{ kind: 'claimed', plannedMs: last.plannedMs }] : []
  })
  const changes = batch.changes.flatMap((change) => {
    const key = KEYS_OF_MUTEX.get(change.key)
    if (key === undefined) return []
    const { type, value, revision, createRevision, expiresAt } = change
    return { type, key, value, revision, createRevision, expiresAt } as typeof change
  })
  return [...claims, ...observeApplied({ clusterTime: batch.clusterTime, changes } as never)]
}
