/**
 * The runs that the record follows until they are done: those with retries, and those that were requested by hand. An attempt
 * stays in the record while it runs, so whichever process finds its run ended can queue the next one. Pure.
 */
import {
  type Attempt,
  counted,
  isMisdated,
  type ScheduleRecord,
  type StoredRun,
  type Trimmed,
} from './record.ts'

/** The pause doubles up to this, unless the first one is longer. */
const LONGEST_DOUBLED_MS = 300_000
export const MAX_RETRY_DELAY_MS = 3_600_000
/** The size limit of `manualRuns`. This many requested runs may end between two reads of a caller who waits. */
const MAX_MANUAL_RUNS = 32

/** How long the attempt still has to wait, in ms. A time beyond every possible pause was set by a wrong clock. */
export function waitOf({ dueMs = 0 }: Attempt, nowMs: number): number {
  return dueMs - nowMs > 2 * MAX_RETRY_DELAY_MS ? 0 : Math.max(0, dueMs - nowMs)
}

/** The attempts that are not running, and that a pause does not hold back. */
export const startable = ({ attempts = [], isPaused }: ScheduleRecord): Attempt[] =>
  attempts.filter(({ runId, isManual }) => runId === undefined && (isPaused !== true || isManual === true))

export interface Settling {
  /** The run that has the run's key. */
  readonly runningId: string | undefined
  /** A run of this process whose end it records in the same step. */
  readonly ended: StoredRun | undefined
  readonly nowMs: number
  readonly retryDelayMs: number
  readonly backlog: number
}

/** Replaces each attempt whose run has ended by the next one, or removes it. Beyond the backlog the oldest are skipped. */
export function withSettledAttempts(record: ScheduleRecord, settling: Settling): Trimmed {
  const { runningId, ended, nowMs, retryDelayMs, backlog } = settling
  if (record.attempts === undefined) return { record, overflow: 0 }
  let { lost, lastManual, manualRuns = [] } = record
  const attempts = record.attempts.flatMap((attempt): Attempt[] => {
    const { runId, ...rest } = attempt
    if (runId === undefined || runId === runningId) return [attempt]
    const run = [ended, record.last, record.previous].find((candidate) => candidate?.id === runId)
    if (run?.isManual === true)
      manualRuns = [...manualRuns.filter(({ plannedMs }) => plannedMs !== run.plannedMs), run]
    // The attempt is used up: its process can neither undo the claim nor report an end any more.
    lost = lost.filter(({ id }) => id !== runId)
    const isOk = run?.outcome === 'ok' && record.lost.every(({ id }) => id !== runId)
    if (isOk || attempt.attempt > attempt.retries) {
      const lastManualMs = lastManual?.plannedMs ?? -Infinity
      if (attempt.isManual === true && (attempt.plannedMs > lastManualMs || isMisdated(lastManualMs, nowMs)))
        lastManual = run ?? lastManual
      return []
    }
    const delayMs = Math.min(retryDelayMs * 2 ** (attempt.attempt - 1), LONGEST_DOUBLED_MS)
    return [{ ...rest, attempt: attempt.attempt + 1, dueMs: nowMs + Math.max(delayMs, retryDelayMs) }]
  })
  const dropped = attempts
    .filter(({ runId, isManual }) => runId === undefined && isManual !== true)
    .slice(0, -backlog)
  const settled = {
    ...record,
    attempts: attempts.filter((attempt) => !dropped.includes(attempt)),
    lost,
    ...(lastManual !== undefined && { lastManual }),
    ...(manualRuns.length > 0 && { manualRuns: manualRuns.slice(-MAX_MANUAL_RUNS) }),
    counts: counted(record, 'skipped', dropped.length),
  }
  return { record: settled, overflow: dropped.length }
}
