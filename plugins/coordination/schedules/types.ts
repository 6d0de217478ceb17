/** The public types of schedules. */
import type { CallOptions, Guard } from '../../../core/plugin.ts'

/** Options of `db.schedule`. */
export interface ScheduleOptions extends CallOptions {
  /** The IANA time zone of the cron expression, such as `Europe/Berlin`; abbreviations such as `BST` are refused. Default `UTC`. */
  readonly timeZone?: string | undefined
  /** If planned times have passed while no process was up, run the latest of them at once. Default false. The others count as `missed`. */
  readonly catchUp?: boolean | undefined
  /**
   * How many planned times may wait while a run is in progress or the store is unavailable, and as many retries; 1 to
   * 1000. Beyond that the oldest are skipped. Default 100.
   */
  readonly backlog?: number | undefined
  /**
   * Seconds after its last renewal at which a run counts as lost, and the next may start; 0.1 to 86,400. Default 10. It does not
   * limit how long a job takes.
   */
  readonly ttl?: number | undefined
  /** How often a run that has failed, is lost or was interrupted starts again, in any process; 0 to 100. Default 0. */
  readonly retries?: number | undefined
  /** The pause before the first retry, in ms; 0 to 3,600,000. It doubles for each further one, up to five minutes. Default 1000. */
  readonly retryDelayMs?: number | undefined
  /**
   * Gets the errors of the job, the loss of a run, and the first of a series of failures to use the store. Default: they are
   * logged.
   */
  readonly onError?: ((error: unknown) => void) | undefined
  /** Ends the schedule in this process, like `close`. */
  readonly signal?: AbortSignal | undefined
  /** Time limit of each call to the store, in ms. Default: that of the store. */
  readonly timeoutMs?: number | undefined
}

/** What the job of a schedule is called with. */
export interface ScheduledRun {
  /** The planned time that this run is for, or the time of `db.schedules.run`. It is in the past if the run had to wait. */
  readonly plannedAt: Date
  /** 1 for the first run of this planned time, 2 for its first retry. */
  readonly attempt: number
  /** The run was requested by `db.schedules.run`. */
  readonly isManual: boolean
  /** Aborts with `LOCK_LOST` when the run could not be renewed, and with `STOPPED` when the schedule or the store closes. */
  readonly signal: AbortSignal
  /** For the option `guard` of writes: they are refused with `GUARD_FAILED` once this run has ended or is lost. */
  readonly guard: Guard
}

/** Options of `close` of a schedule. */
export interface CloseScheduleOptions {
  /** False lets a running job finish: its signal aborts only after `timeoutMs`, and a call by the job itself does not wait. Default true: it aborts at once. */
  readonly interrupt?: boolean | undefined
  /** How long to wait for a running job, in ms; 0 to 86,400,000. Default 300,000, or the TTL if the job itself calls `close`. */
  readonly timeoutMs?: number | undefined
}

/** A schedule in this process. It keeps the process alive until it is closed, or has no further planned time. */
export interface Schedule extends AsyncDisposable {
  /** The name of the schedule. */
  readonly name: string
  /** The next planned time by this process's clock; undefined if there is none, or the schedule is closed. */
  readonly nextAt: Date | undefined
  /**
   * Starts no further run in this process. Resolves when its current run has ended, or after `timeoutMs`. Other processes go on.
   *
   * @throws `INVALID_OPTION`
   */
  close(options?: CloseScheduleOptions): Promise<void>
}

/**
 * `ok`: the job has returned. `failed`: it has thrown. `interrupted`: its schedule or store was closed, and its signal had aborted
 * before it ended. `lost`: its process has died, or could not renew the run.
 */
export type RunOutcome = 'running' | 'ok' | 'failed' | 'interrupted' | 'lost'

/** A run of a schedule. Times are in ms since 1970 UTC, by the clock of the process that ran it. */
export interface RunInfo {
  /** The planned time that it is for. */
  readonly plannedMs: number
  /** The number of the attempt, from 2 on; absent for the first. */
  readonly attempt?: number | undefined
  /** True if it was requested by `db.schedules.run`; otherwise absent. */
  readonly isManual?: true | undefined
  /** When it started. */
  readonly startedMs: number
  /** When the job returned or threw; absent while it runs, and if its process has died. */
  readonly endedMs?: number | undefined
  /** The host name of its process. */
  readonly host: string
  /** The id of its process. */
  readonly pid: number
  /** How it has ended. */
  readonly outcome: RunOutcome
  /** The message of what the job has thrown, or else of what has interrupted it, cut to 200 characters. */
  readonly error?: string | undefined
}

/** A schedule, as `db.schedules.list()` returns it. Times are in ms since 1970 UTC. */
export interface ScheduleInfo {
  /** The name of the schedule. */
  readonly name: string
  /** The cron expression of the process that started the schedule last, or of another once no process has that one. */
  readonly cron: string
  /** The time zone of that expression. */
  readonly timeZone: string
  /** The next planned time; null if there is none. It stays in the past once no process runs the schedule. */
  readonly nextMs: number | null
  /** The run that started last; null before the first. */
  readonly last: RunInfo | null
  /** When the last run with the outcome `ok` ended; null before the first. */
  readonly lastOkMs: number | null
  /** The latest planned time that has passed while no process had the schedule; null if there was none. */
  readonly lastMissedMs: number | null
  /** See `db.schedules.pause`. */
  readonly isPaused: boolean
  /** The number of planned times, retries and requests that wait for their run. */
  readonly waiting: number
  /**
   * Runs by outcome since the record was created; each attempt counts. `skipped`: planned times and retries that were dropped from a
   * full backlog, and planned times of a pause. `missed`: planned times without a process, at most 1000 for one gap.
   */
  readonly counts: Readonly<Record<Exclude<RunOutcome, 'running'> | 'skipped' | 'missed', number>>
}

/** `db.schedule`. */
export interface ScheduleMethods {
  /**
   * Runs `job` once for each planned time, in one of the processes that have called this with the same `name`. Runs do not
   * overlap, unless a job goes on after its run was lost: use its `signal` and `guard`. A run that does not end `ok` is
   * repeated only with `retries`. If one process calls it several times with a
   * name, the newest open schedule's job runs. Resolves once the schedule is recorded, or the first attempt
   * has failed for a reason that may pass. Needs the permissions `read`, `write` and `delete` on `schedules/NAME/`.
   *
   * An expression with only past times logs a warning. The schedule closes after its last planned run and retry, and when the
   * `signal` or `guard` of its store ends. If a process is cut off just as it takes a planned time, it runs that time
   * once it is back, unless eight more runs were lost meanwhile: then the time counts as lost.
   *
   * @param name 1 to 512 bytes of UTF-8.
   * @param cron five fields, or six with seconds first, such as `0 3 * * *`; or `@hourly`, `@daily` and the like.
   *   Times are in UTC unless `timeZone` is set.
   * @throws `INVALID_ARGUMENT` - `name`, `cron` or `job` is invalid, or a key of the schedule holds a value of the application.
   * @throws `INVALID_OPTION`, `INVALID_TTL` - an option is invalid, such as an unknown `timeZone`. Errors of the job go to
   *   `onError`.
   *
   * @example
   * ```ts
   * await db.schedule(
   *   'report',
   *   '0 3 * * *',
   *   ({ plannedAt, guard }) => db.put('reports/last', plannedAt, { guard }),
   *   { timeZone: 'Europe/Berlin', retries: 2 },
   * )
   * ```
   */
  schedule(
    name: string,
    cron: string,
    job: (run: ScheduledRun) => unknown,
    options?: ScheduleOptions,
  ): Promise<Schedule>
}
