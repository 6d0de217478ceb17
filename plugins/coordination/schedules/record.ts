/**
 * Defines how a schedule (`db.schedule`) is stored, with functions to check and read the stored values. Many processes
 * may open the same schedule, but only one should run the job for each "planned time", a time that the cron expression
 * names. The processes agree through two keys:
 *
 * - `schedules/NAME/state` has the "record", which is the state of the schedule.
 * - `schedules/NAME/run`, the "run key", exists during a run. It has a TTL, so it expires if the process dies. The job
 *   can make its writes conditional on this key.
 *
 * A planned time goes through these steps:
 *
 * 1. The first process that sees the time pass adds it to the queue `record.waiting`. It also adds the time to
 *    `record.noted`, so that no other process queues it again.
 * 2. A process "claims" the time: in one transaction, it takes the time out of the queue and creates the run key.
 * 3. That process calls the job, and then writes the outcome to the record and deletes the run key.
 *
 * A run is "lost" if its run key is gone, but the record has no outcome for it. A "manual run" is an extra run that a
 * user has requested.
 */
import { ConcordError, type Entry, type Key, type Revision } from '../../../engine/plugin.ts'
import type { TicketKind } from '../locks/table.ts'
import type { RunInfo, RunOutcome, ScheduleInfo } from './types.ts'

export const SCHEDULES = 'schedules/'
const STATE = '/state'
/** The maximum length of `record.noted`. */
const MAX_SPANS = 32
/** The maximum length of `record.lost`. */
const MAX_LOST = 8

export const stateKey = (name: string): Key => SCHEDULES + name + STATE
export const runKey = (name: string): Key => `${SCHEDULES}${name}/run`

export const isRunKey = (key: Key): boolean => key.startsWith(SCHEDULES) && key.endsWith('/run')

/**
 * Describes run keys to `LockTable`, so that it can tell a running job when its run key is removed. `LockTable` was
 * made for locks, and follows queues of keys that it calls "tickets". Here each queue has just one ticket, the run key.
 */
export const RUN_TICKETS: TicketKind = {
  prefix: SCHEDULES,
  subject: 'the runs of schedules',
  nameOf: (key) => key,
  ticketIn: ({ key, createRevision }) =>
    isRunKey(key) ? { key, token: createRevision, permits: 1 } : undefined,
}

/** Returns the schedule's name for a key below `schedules/`, or undefined if it is not the key of a record. */
export const nameOf = (key: Key): string | undefined =>
  (key.endsWith(STATE) && key.slice(SCHEDULES.length, -STATE.length)) || undefined

/** A range of time. Both ends are included. */
export type Span = readonly [fromMs: number, toMs: number]

/** An interrupted run is stored and counted as `failed`. `isInterrupted` and `interruptedCount` tell it apart. */
type StoredOutcome = Exclude<RunOutcome, 'interrupted'>

export interface StoredRun extends RunInfo {
  /** A random id. If a process got no answer to its claim, the id shows whether the claim was written. */
  readonly id: string
  readonly outcome: StoredOutcome
  readonly isInterrupted?: true
}

export interface EndedRun extends StoredRun {
  readonly outcome: Exclude<StoredOutcome, 'running'>
}

/**
 * One try to run the job, which is waiting or running. The record lists attempts only for manual runs and for runs that
 * may be retried. An attempt stays listed while it runs, so that any process can queue its retry (see attempts.ts).
 */
export interface Attempt extends Pick<RunInfo, 'plannedMs' | 'isManual'> {
  /** 1 for the first try, 2 for the first retry, and so on. */
  readonly attempt: number
  /** How many retries are allowed. This is the option `retries` of the process that claimed the first attempt. */
  readonly retries: number
  /** The attempt does not start before this time. */
  readonly dueMs?: number
  /** The `id` of its run, once it is claimed. */
  readonly runId?: string
  /**
   * For a manual run: the `createRevision` of the record's key when the run was requested. A restore from a backup
   * changes that revision, so this tells a request made after the restore from one that came with the backup.
   */
  readonly origin?: Revision
}

/** The state of a schedule. `scheduleFormat` sets it apart from an application's value (see ../record-kinds.ts). */
export interface ScheduleRecord extends Pick<ScheduleInfo, 'cron' | 'timeZone' | 'nextMs' | 'lastOkMs'> {
  readonly scheduleFormat: 1
  /**
   * A copy of the `createRevision` of the record's key. A restore or an import creates the key anew, so the two then
   * differ, which reveals that the record is out of date. A new record has 0, because its revision is not known yet.
   */
  readonly origin: Revision
  /**
   * Ranges that cover the planned times which have been queued, in ascending order. It would not do to keep only the
   * highest time: after one process whose clock is a year ahead, nothing would run for a year.
   */
  readonly noted: readonly Span[]
  /** Planned times that have not started, oldest first. */
  readonly waiting: readonly number[]
  readonly last: StoredRun | null
  /** The run before `last`. If the claim of `last` is undone, this run becomes `last` again. */
  readonly previous: StoredRun | null
  /**
   * The latest lost runs. This list lets a process undo a claim to which it got no answer, and for which it therefore
   * never called the job. If the process finds that run here, it queues the planned time again.
   */
  readonly lost: readonly Pick<StoredRun, 'id' | 'plannedMs'>[]
  readonly counts: Readonly<Record<Exclude<StoredOutcome, 'running'> | 'skipped', number>>
  /** A random id. If a process opens two schedules of one name, it shows whether they share a store (same-name.ts). */
  readonly id?: string
  readonly attempts?: readonly Attempt[]
  /** The result of the latest manual run that is finished, because it has succeeded or has used up its retries. */
  readonly lastManual?: StoredRun
  /** The result of each recent manual run so far. A caller that waits for its run reads the outcome here. */
  readonly manualRuns?: readonly StoredRun[]
  /** How many of `counts.failed` were interrupted. */
  readonly interruptedCount?: number
  /** How many planned times were missed, which means that they passed and no process queued them. */
  readonly missedCount?: number
  /**
   * The missed times of the last hour, oldest first. The latest missed time is kept even after that hour.
   *
   * A time can turn out not to be missed, because a process that was only slow or cut off queues it late. That process
   * then removes the time from this list, and lowers `missedCount`.
   */
  readonly missed?: readonly number[]
  readonly isPaused?: boolean
  /** When the last pause ended. */
  readonly resumedMs?: number
}

/** A record whose queue has been cut to the backlog. `overflow` counts the dropped times or retries. */
export interface Trimmed {
  readonly record: ScheduleRecord
  readonly overflow: number
}

/** The value of the run key. `id` is the id of the run. */
export interface RunMark {
  readonly scheduleFormat: 1
  readonly id: string
}

export const hasFormat = (value: unknown): boolean => (value as Partial<RunMark> | null)?.scheduleFormat === 1

/** Whether this is a number that a `Date` can represent. */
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
  const isAttempt = (attempt: Attempt | null): boolean =>
    isTime(attempt?.plannedMs) && Number.isInteger(attempt?.attempt)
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

/**
 * Whether a value is a well-formed record. This checks the fields that the list of schedules shows. Otherwise a caller
 * who may write only one record could store a malformed one, and so break the list of all schedules.
 */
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

/**
 * Checks the entries that were read from a schedule's two keys, and returns them with their types.
 *
 * @throws `INVALID_ARGUMENT` - a key has a value of the application, which a schedule neither overwrites nor deletes.
 */
export function storedIn([state, run]: readonly (Entry | undefined)[]): Stored {
  const foreign = state && !isRecord(state.value) ? state : run && !hasFormat(run.value) ? run : undefined
  if (foreign === undefined) return { state, run } as Stored
  const text = `the key ${JSON.stringify(foreign.key)} has a value that no schedule has written; delete it, or choose another name`
  throw new ConcordError('INVALID_ARGUMENT', text, { details: { key: foreign.key } })
}

/**
 * Calls `write` with the record. While the record exceeds `limits.valueBytes`, it forgets the older half of
 * `manualRuns` and tries again. Otherwise a low limit would stop the schedule for good.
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

/**
 * Sorts the spans, and merges those that overlap or touch.
 *
 * If more than `MAX_SPANS` remain, it also merges spans across gaps, so the times in those gaps count as noted. Gaps
 * that are short and far from now are closed first. For example, a gap of an hour last month is closed before a gap of
 * a minute just now.
 */
export function joined(spans: readonly Span[], nowMs: number): Span[] {
  const result: [number, number][] = []
  for (const [from, to] of spans.toSorted(([a], [b]) => a - b)) {
    const before = result.at(-1)
    if (before !== undefined && from <= before[1] + 1) before[1] = Math.max(before[1], to)
    else result.push([from, to])
  }
  while (result.length > MAX_SPANS) {
    // The gap with the lowest weight is closed. The weight is the gap's length, divided by the distance from now to the
    // gap's farther end.
    //
    // Suppose that a process with a wrong clock has noted a time next year. Closing the gap from today until then would
    // stop the schedule for a year. That gap has the high weight of about 1, whether `nowMs` is today or next year.
    const weights = result.slice(1).map(([end], at) => {
      const start = result[at]![1]
      return (end - start) / Math.max(Math.abs(nowMs - start), Math.abs(nowMs - end))
    })
    const at = weights.indexOf(Math.min(...weights))
    result.splice(at, 2, [result[at]![0], result[at + 1]![1]])
  }
  return result
}

/** Returns the record's `counts`, with one of them increased. */
export function counted(
  { counts }: ScheduleRecord,
  counter: keyof ScheduleRecord['counts'],
  by = 1,
): ScheduleRecord['counts'] {
  return { ...counts, [counter]: counts[counter] + by }
}

/** Marks the last run as lost if the record shows it as running, but its run key is gone. */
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

/** Converts a stored run to the form that users see. */
export function runInfoOf(stored: StoredRun): RunInfo {
  const { id: _, isInterrupted, ...run } = stored
  return isInterrupted === true ? { ...run, outcome: 'interrupted' } : run
}

/**
 * Converts a record to the form that users see. A run without its key shows as lost, even if nobody has written that.
 */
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

/** Whether the time of a past event lies more than a minute in the future. A wrong clock has then dated it. */
export const isMisdated = (timeMs: number, nowMs: number): boolean => timeMs > nowMs + 60_000
