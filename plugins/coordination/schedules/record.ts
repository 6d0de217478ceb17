/**
 * Defines how a schedule (`db.schedule`) is stored, with functions to check and read the stored values. Many processes
 * may open the same schedule, but only one should run the job for each "planned time", a time that the cron expression
 * names. The processes agree through two keys:
 *
 * - `schedules/NAME/state` has the "record", which is the state of the schedule.
 * - `schedules/NAME/run`, the "run key", exists during a run. It has a TTL, so it expires if the process dies. The job
 *   can make its writes conditional on this key.
 *
 * The first process that sees a planned time pass adds it to the record's queue `waiting`. It also adds the time to
 * `noted`, so that no other process queues it again. Later a process "claims" the time: in one transaction, it takes
 * the time out of `waiting` and creates the run key. Then it calls the job. A run is "lost" if its run key is gone and
 * no end was recorded. A user can also request a run by hand, which is called a manual run.
 *
 * COMPAT(data, e996b295): processes of earlier versions keep the record's optional fields, but do not read them.
 */
import { ConcordError, type Entry, type Key, type Revision } from '../../../engine/plugin.ts'
import type { TicketKind } from '../locks/table.ts'
import type { RunInfo, RunOutcome, ScheduleInfo } from './types.ts'

export const SCHEDULES = 'schedules/'
const STATE = '/state'
/** The most entries in a record's `noted`. */
const MAX_SPANS = 32
/** The most entries in a record's `lost`. */
const MAX_LOST = 8

export const stateKey = (name: string): Key => SCHEDULES + name + STATE
export const runKey = (name: string): Key => `${SCHEDULES}${name}/run`

export const isRunKey = (key: Key): boolean => key.startsWith(SCHEDULES) && key.endsWith('/run')

/**
 * Lets the code for locks watch run keys too, so that a running job can be told when its key is removed. That code
 * follows queues of "tickets", the keys of a lock's callers. Each run key counts as the only ticket of its own queue.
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

/**
 * COMPAT(data, e996b295): earlier versions know no outcome `interrupted`. So an interrupted run is stored and counted
 * as `failed`, and `isInterrupted` and `interruptedCount` tell it apart.
 */
type StoredOutcome = Exclude<RunOutcome, 'interrupted'>

export interface StoredRun extends RunInfo {
  /** A random id. If a process got no answer to its claim, the id shows whether the claim was written. */
  readonly id: string
  readonly outcome: StoredOutcome
  readonly isInterrupted?: true
}

/**
 * One try to run the job, waiting or running. Only manual runs and runs that may be retried have one. It stays in the
 * record during the run, so that whichever process finds the run ended can queue the retry (see attempts.ts).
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

/** The record. The field `scheduleFormat` tells it from a value of the application (see ../record-kinds.ts). */
export interface ScheduleRecord extends Pick<ScheduleInfo, 'cron' | 'timeZone' | 'nextMs' | 'lastOkMs'> {
  readonly scheduleFormat: 1
  /**
   * The `createRevision` of the record's key. The write that creates the key cannot know it, and stores 0. A restore or
   * an import creates the key anew, so a mismatch reveals that the record is a copy from the past.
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
  /** The run before `last`. It becomes `last` again if a process undoes its claim because it never called the job. */
  readonly previous: StoredRun | null
  /**
   * The latest lost runs. A process that got no answer to its claim has not called the job. If it finds its run here,
   * it queues the planned time again.
   */
  readonly lost: readonly Pick<StoredRun, 'id' | 'plannedMs'>[]
  readonly counts: Readonly<Record<Exclude<StoredOutcome, 'running'> | 'skipped', number>>
  /** A random id. It lets a process tell whether two schedules of one name are in the same store (same-name.ts). */
  readonly id?: string
  readonly attempts?: readonly Attempt[]
  /** The final attempt of the latest manual run that has succeeded or has used up its retries. */
  readonly lastManual?: StoredRun
  /** For each recent manual run, its last attempt that has ended. Callers who wait for their run find it here. */
  readonly manualRuns?: readonly StoredRun[]
  /** How many of `counts.failed` were interrupted. */
  readonly interruptedCount?: number
  /** How many planned times were missed, which means that they passed and no process queued them. */
  readonly missedCount?: number
  /**
   * The missed times of the last hour, oldest first. The latest missed time stays even if it is older. A process that
   * was only slow or cut off may still queue such a time, and then removes it from this list and from `missedCount`.
   */
  readonly missed?: readonly number[]
  readonly isPaused?: boolean
  /** When the last pause ended. */
  readonly resumedMs?: number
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
 * Sorts the spans, and merges those that overlap or touch. If more than `MAX_SPANS` remain, it also closes gaps between
 * them, so the times in those gaps then count as noted. It begins with the gap that is shortest in relation to its
 * distance from now. For example, it closes a gap of an hour last month before a gap of a minute just now.
 */
export function joined(spans: readonly Span[], nowMs: number): Span[] {
  const result: [number, number][] = []
  for (const [from, to] of spans.toSorted(([a], [b]) => a - b)) {
    const before = result.at(-1)
    if (before !== undefined && from <= before[1] + 1) before[1] = Math.max(before[1], to)
    else result.push([from, to])
  }
  while (result.length > MAX_SPANS) {
    // A gap's weight is its length, divided by the distance from now to its farther end. Suppose that a wrong clock has
    // noted a time next year. The gap from today until then must stay open. Its weight is about 1, which is high, both
    // for a process with the right clock and for the process with the wrong one.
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
  what: keyof ScheduleRecord['counts'],
  by = 1,
): ScheduleRecord['counts'] {
  return { ...counts, [what]: counts[what] + by }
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
