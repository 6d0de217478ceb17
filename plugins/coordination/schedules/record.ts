/**
 * What the store has of a schedule: its record at `schedules/NAME/state`, and during a run the key `schedules/NAME/run`, which
 * has a TTL and is the run's guard. A planned time enters `waiting` once, which `noted` ensures, and leaves it once, in the
 * transaction that creates the run's key. Processes of earlier versions keep the optional fields, but do not read them.
 * COMPAT(data, e996b295)
 */
import { ConcordError, type Entry, type Key, type Revision } from '../../../engine/plugin.ts'
import type { TicketKind } from '../locks/table.ts'
import type { RunInfo, RunOutcome, ScheduleInfo } from './types.ts'

export const SCHEDULES = 'schedules/'
const STATE = '/state'
const MAX_SPANS = 32
const MAX_LOST = 8

export const stateKey = (name: string): Key => SCHEDULES + name + STATE
export const runKey = (name: string): Key => `${SCHEDULES}${name}/run`

export const isRunKey = (key: Key): boolean => key.startsWith(SCHEDULES) && key.endsWith('/run')

/** The key of a run counts as the only ticket of a queue. */
export const RUN_TICKETS: TicketKind = {
  prefix: SCHEDULES,
  subject: 'the runs of schedules',
  nameOf: (key) => key,
  ticketIn: ({ key, createRevision }) =>
    isRunKey(key) ? { key, token: createRevision, permits: 1 } : undefined,
}

/** Undefined for a key that is not that of a record. */
export const nameOf = (key: Key): string | undefined =>
  (key.endsWith(STATE) && key.slice(SCHEDULES.length, -STATE.length)) || undefined

/** The times from one to the other, both included. */
export type Span = readonly [fromMs: number, toMs: number]

/**
 * Earlier versions know no outcome `interrupted`, so such a run is stored and counted as a kind of `failed`.
 * COMPAT(data, e996b295)
 */
type StoredOutcome = Exclude<RunOutcome, 'interrupted'>

export interface StoredRun extends RunInfo {
  /** Random. By it a process recognizes a claim of its own whose answer was lost. */
  readonly id: string
  readonly outcome: StoredOutcome
  readonly isInterrupted?: true
}

/** See attempts.ts. */
export interface Attempt extends Pick<RunInfo, 'plannedMs' | 'isManual'> {
  /** From 1 on. */
  readonly attempt: number
  /** The option of the process that has claimed the first attempt. */
  readonly retries: number
  /** It does not start before this time. */
  readonly dueMs?: number
  /** The `id` of its run, once it is claimed. */
  readonly runId?: string
  /** For a request: the `createRevision` of the record then, which tells whether it was made after a restore. */
  readonly origin?: Revision
}

/** ../record-kinds.ts recognizes it by `scheduleFormat`. */
export interface ScheduleRecord extends Pick<ScheduleInfo, 'cron' | 'timeZone' | 'nextMs' | 'lastOkMs'> {
  readonly scheduleFormat: 1
  /** The `createRevision` of its key; 0 in the write that creates it. A restore or an import gives the key another. */
  readonly origin: Revision
  /**
   * The times that have been added to `waiting`, in order. One highest time would not do: after a process whose clock is a year
   * ahead, nothing would run for a year.
   */
  readonly noted: readonly Span[]
  /** Planned times that have not started, oldest first. */
  readonly waiting: readonly number[]
  readonly last: StoredRun | null
  /** The run before `last`, which takes its place again if the claim of `last` is undone. */
  readonly previous: StoredRun | null
  /** The latest runs whose key has expired. A process that never learned of its claim returns the time to `waiting`. */
  readonly lost: readonly Pick<StoredRun, 'id' | 'plannedMs'>[]
  readonly counts: Readonly<Record<Exclude<StoredOutcome, 'running'> | 'skipped', number>>
  /** Random; see same-name.ts. */
  readonly id?: string
  readonly attempts?: readonly Attempt[]
  /** The last attempt of the latest request to run now that is done. */
  readonly lastManual?: StoredRun
  /** For each of the latest requests to run now, its last attempt that has ended. Callers who wait find their run here. */
  readonly manualRuns?: readonly StoredRun[]
  /** How many of `counts.failed` were interrupted. */
  readonly interruptedCount?: number
  readonly missedCount?: number
  /** The missed times of the last hour, and always the latest; oldest first. A process that was only slow or cut off takes its times back. */
  readonly missed?: readonly number[]
  readonly isPaused?: boolean
  /** When the last pause ended. */
  readonly resumedMs?: number
}

/** The value of the run's key. */
export interface RunMark {
  readonly scheduleFormat: 1
  readonly id: string
}

export const hasFormat = (value: unknown): boolean => (value as Partial<RunMark> | null)?.scheduleFormat === 1

/** A `Date` can represent it. */
const isTime = (ms: unknown): boolean => typeof ms === 'number' && Math.abs(ms) <= 8.64e15

function isRun(run: StoredRun | null | undefined): boolean {
  if (run === null) return true
  const { plannedMs, startedMs, host, pid, outcome, error = '' } = run ?? ({} as StoredRun)
  const hasTexts = [host, outcome, error].every((text) => typeof text === 'string')
  return hasTexts && isTime(plannedMs) && isTime(startedMs) && Number.isInteger(pid)
}

function hasOptionalFields(record: ScheduleRecord): boolean {
  const { attempts = [], missed = [], interruptedCount = 0, missedCount = 0, lastManual = null } = record
  const { manualRuns = [] } = record
  const isAttempt = (one: Attempt | null): boolean => isTime(one?.plannedMs) && Number.isInteger(one?.attempt)
  return (
    Array.isArray(attempts) &&
    attempts.every(isAttempt) &&
    Array.isArray(missed) &&
    missed.every(isTime) &&
    [interruptedCount, missedCount].every(Number.isInteger) &&
    Array.isArray(manualRuns) &&
    isRun(lastManual)
  )
}

/** Checks all that listings show: a caller who may write one record must not break the listing of all. */
export function isRecord(value: unknown): value is ScheduleRecord {
  if (!hasFormat(value)) return false
  const { noted, waiting, lost, counts, last, cron, timeZone, nextMs, lastOkMs } = value as ScheduleRecord
  const hasLists = [noted, waiting, lost].every((list) => Array.isArray(list))
  const hasCounts =
    typeof counts === 'object' && counts !== null && Object.values(counts).every(Number.isInteger)
  const hasTimes = [nextMs, lastOkMs].every((ms) => ms === null || isTime(ms))
  return (
    hasLists &&
    hasCounts &&
    hasTimes &&
    isRun(last) &&
    hasOptionalFields(value as ScheduleRecord) &&
    typeof cron === 'string' &&
    typeof timeZone === 'string'
  )
}

/** The two keys of a schedule at one revision. */
export interface Stored {
  readonly state: Entry<ScheduleRecord> | undefined
  readonly run: Entry<RunMark> | undefined
}

/** @throws `INVALID_ARGUMENT` - a key has a value of the application, which a schedule neither overwrites nor deletes. */
export function storedIn([state, run]: readonly (Entry | undefined)[]): Stored {
  const foreign = state && !isRecord(state.value) ? state : run && !hasFormat(run.value) ? run : undefined
  if (foreign === undefined) return { state, run } as Stored
  const text = `the key ${JSON.stringify(foreign.key)} has a value that no schedule has written; delete it, or choose another name`
  throw new ConcordError('INVALID_ARGUMENT', text, { details: { key: foreign.key } })
}

/**
 * Calls `write` with the record. While the record exceeds `limits.valueBytes`, it forgets the older half of `manualRuns`
 * and tries again. Otherwise a low limit would stop the schedule for good.
 */
export async function writeFitting<R>(
  record: ScheduleRecord,
  write: (record: ScheduleRecord) => Promise<R>,
): Promise<R> {
  try {
    return await write(record)
  } catch (error) {
    const { manualRuns: runs = [] } = record
    if (runs.length === 0 || !ConcordError.is(error) || error.code !== 'VALUE_TOO_LARGE') throw error
    return writeFitting({ ...record, manualRuns: runs.slice(Math.ceil(runs.length / 2)) }, write)
  }
}

export const isNoted = (spans: readonly Span[], timeMs: number): boolean =>
  spans.some(([from, to]) => from <= timeMs && timeMs <= to)

/** The union of the spans. Beyond their maximum number it closes the gaps that are smallest for their distance from now. */
export function joined(spans: readonly Span[], nowMs: number): Span[] {
  const result: [number, number][] = []
  for (const [from, to] of spans.toSorted(([a], [b]) => a - b)) {
    const before = result.at(-1)
    if (before !== undefined && from <= before[1] + 1) before[1] = Math.max(before[1], to)
    else result.push([from, to])
  }
  while (result.length > MAX_SPANS) {
    // A gap that reaches from the present to a wrong clock has the weight 1, whichever of the two this clock is.
    const weights = result.slice(1).map(([end], at) => {
      const start = result[at]![1]
      return (end - start) / Math.max(Math.abs(nowMs - start), Math.abs(nowMs - end))
    })
    const at = weights.indexOf(Math.min(...weights))
    result.splice(at, 2, [result[at]![0], result[at + 1]![1]])
  }
  return result
}

export function counted(
  { counts }: ScheduleRecord,
  what: keyof ScheduleRecord['counts'],
  by = 1,
): ScheduleRecord['counts'] {
  return { ...counts, [what]: counts[what] + by }
}

/** Marks the last run as lost if its key is gone. */
export function withLoss(record: ScheduleRecord, hasRunKey: boolean): ScheduleRecord {
  const { last } = record
  if (hasRunKey || last?.outcome !== 'running') return record
  return {
    ...record,
    last: { ...last, outcome: 'lost' },
    lost: [...record.lost, { id: last.id, plannedMs: last.plannedMs }].slice(-MAX_LOST),
    counts: counted(record, 'lost'),
  }
}

export function runInfoOf(stored: StoredRun): RunInfo {
  const { id: _, isInterrupted, ...run } = stored
  return isInterrupted === true ? { ...run, outcome: 'interrupted' } : run
}

export function infoOf(name: string, record: ScheduleRecord, hasRunKey: boolean): ScheduleInfo {
  const { cron, timeZone, nextMs, last, lastOkMs, waiting, counts } = withLoss(record, hasRunKey)
  const { attempts = [], interruptedCount: interrupted = 0, missedCount: missed = 0 } = record
  return {
    name,
    cron,
    timeZone,
    nextMs,
    last: last && runInfoOf(last),
    lastOkMs,
    lastMissedMs: record.missed?.at(-1) ?? null,
    isPaused: record.isPaused === true,
    waiting: waiting.length + attempts.filter(({ runId }) => runId === undefined).length,
    counts: { ...counts, failed: counts.failed - interrupted, interrupted, missed },
  }
}
