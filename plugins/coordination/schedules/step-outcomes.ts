/**
 * The part of a schedule's step (see step.ts) that records what has become of runs that hold the run key no longer.
 *
 * Any process that finds such a run puts it into the record's list `lost`. Only the process that has claimed the run
 * can know better: it has seen the job end, or it has never called the job. That process takes the run out of `lost`
 * again. So it makes no difference who has noticed first, and a step that is repeated counts nothing twice.
 */
import { type Attempt, counted, type EndedRun, type ScheduleRecord, withLoss } from './record.ts'
import type { ProcessState } from './step-input.ts'

/** `hasRunKey` is false if the run key is gone, or if this step deletes it. */
type Input = Pick<ProcessState, 'nextId' | 'ended'> & { readonly hasRunKey: boolean }

export function withRunOutcomes(before: ScheduleRecord, { nextId, ended, hasRunKey }: Input): ScheduleRecord {
  let record = withLoss(before, hasRunKey)
  const unusedClaim = record.lost.find((run) => run.id === nextId)
  if (unusedClaim !== undefined) record = withClaimUndone(withoutLoss(record, nextId), unusedClaim)
  const isEndUnrecorded = ended !== undefined && record.lost.some((run) => run.id === ended.id)
  if (isEndUnrecorded) record = withEnd(withoutLoss(record, ended.id), ended)
  return record
}

function withoutLoss(record: ScheduleRecord, id: string): ScheduleRecord {
  const lost = record.lost.filter((run) => run.id !== id)
  return { ...record, lost, counts: counted(record, 'lost', lost.length - record.lost.length) }
}

type LostRun = ScheduleRecord['lost'][number]

/** Undoes a claim that was written, but whose job was never called. The time or attempt is queued again. */
function withClaimUndone(record: ScheduleRecord, unused: LostRun): ScheduleRecord {
  const { attempts = [] } = record
  const last = record.last?.id === unused.id ? record.previous : record.last
  const isClaimed = (attempt: Attempt): boolean => attempt.runId === unused.id
  if (!attempts.some(isClaimed)) return { ...record, last, waiting: [unused.plannedMs, ...record.waiting] }
  return {
    ...record,
    last,
    attempts: attempts.map((attempt) => (isClaimed(attempt) ? unclaimed(attempt) : attempt)),
  }
}

function unclaimed(attempt: Attempt): Attempt {
  const { runId: _, ...rest } = attempt
  return rest
}

function withEnd(record: ScheduleRecord, ended: EndedRun): ScheduleRecord {
  const { id, outcome, endedMs = null } = ended
  const updated = {
    ...record,
    last: record.last?.id === id ? ended : record.last,
    lastOkMs: outcome === 'ok' ? endedMs : record.lastOkMs,
    counts: counted(record, outcome),
  }
  if (ended.isInterrupted !== true) return updated
  return { ...updated, interruptedCount: (record.interruptedCount ?? 0) + 1 }
}
