/** The public types of schedules. */
import type { CallOptions, Guard } from '../../../engine/plugin.ts'

/** Options of `db.schedule`. */
export interface ScheduleOptions extends CallOptions {
  /**
   * The IANA time zone in which the cron expression is read, such as `Europe/Berlin`. Default `UTC`. Abbreviations such
   * as `BST` are refused, because they can mean several zones.
   */
  readonly timeZone?: string | undefined
  /**
   * Whether to make up for runs that were due while no process had the schedule open. If true, the latest missed run
   * starts when you open the schedule. The earlier runs are counted as `missed` in `db.schedules.list()`. Default
   * false.
   */
  readonly catchUp?: boolean | undefined
  /**
   * How many runs may wait while another run is in progress or the store is unavailable, from 1 to 1000. If more are
   * waiting, the oldest are skipped. Default 100. Retries have their own queue of the same size.
   */
  readonly backlog?: number | undefined
  /**
   * How soon Concord notices that the process running the job has died, in seconds, from 0.1 to 86,400. Default 10. If
   * the process sends no heartbeat for this long, its run counts as lost, and the next run may start. Heartbeats are
   * automatic, so the job itself may take longer.
   */
  readonly ttl?: number | undefined
  /**
   * How many times a run is retried after it has failed, was lost or was interrupted, from 0 to 100. Default 0. A retry
   * may run in any process that has the schedule open.
   */
  readonly retries?: number | undefined
  /**
   * The pause before the first retry, from 0 to 3,600,000 ms (one hour). The pause doubles with each further retry,
   * until it reaches 5 minutes. A first pause of more than 5 minutes never grows. Default 1000.
   */
  readonly retryDelayMs?: number | undefined
  /**
   * Called when the job throws, and when a run is lost. It is also called when a call to the store fails, but only once
   * for several failures in a row. By default these errors are logged.
   */
  readonly onError?: ((error: unknown) => void) | undefined
  /** Ends the schedule in this process, like `close`. */
  readonly signal?: AbortSignal | undefined
  /**
   * The time limit of each call that the schedule makes to the store, in ms. The default is the store's `timeoutMs`.
   * When the job has ended, the heartbeats go on until its outcome is recorded, for at most this long.
   */
  readonly timeoutMs?: number | undefined
}

/** The argument that the job of a schedule receives for each run. */
export interface ScheduledRun {
  /**
   * The time for which this run was planned. It is in the past if the run had to wait. For a run that
   * `db.schedules.run` requested, it is the time of that request.
   */
  readonly plannedAt: Date
  /** The number of the attempt, which is 1 for the first run of a planned time, 2 for the first retry, and so on. */
  readonly attempt: number
  /** True if the run was requested by `db.schedules.run`. */
  readonly isManual: boolean
  /**
   * Tells the job to stop. It aborts with `LOCK_LOST` if this process could not renew its claim to the run, so that
   * another process may start the next run. It aborts with `STOPPED` when the schedule or the store closes.
   */
  readonly signal: AbortSignal
  /**
   * Pass this as the option `guard` of a write. The write is then refused with `GUARD_FAILED` if this run has ended or
   * is lost.
   */
  readonly guard: Guard
}

/**
 * The options of `schedule.close`, which say what happens to a job that is still running.
 */
export interface CloseScheduleOptions {
  /**
   * If true (the default), the job's `signal` aborts at once. If false, the job gets `timeoutMs` to finish before its
   * `signal` aborts.
   *
   * If the job itself calls `close` with `interrupt: false`, the call resolves without waiting for the job.
   */
  readonly interrupt?: boolean | undefined
  /**
   * How long to wait for the job to end, in ms, from 0 to 86,400,000. The default is 300,000 (five minutes).
   *
   * If the job itself calls `close`, the default is the `ttl` that you passed to `db.schedule`. Inside the job, await
   * `close` only with `interrupt: false`. Otherwise the job and `close` wait for each other until the timeout has
   * passed.
   */
  readonly timeoutMs?: number | undefined
}

/**
 * A cron job, as `db.schedule` returns it. It keeps the process alive until you close it, or until no further run is
 * planned.
 */
export interface Schedule extends AsyncDisposable {
  /** The name of the schedule. */
  readonly name: string
  /** When the next run is due, by this process's clock. Undefined if no run is planned, or the schedule is closed. */
  readonly nextAt: Date | undefined
  /**
   * Closes the schedule in this process, so that no further run starts here. Other processes keep running the schedule.
   * If this process is running the job, the call resolves when the job has ended, or at the latest after `timeoutMs`.
   *
   * @throws `INVALID_OPTION` - an option is invalid.
   */
  close(options?: CloseScheduleOptions): Promise<void>
}

/**
 * How a run of a schedule has ended, or `running` if it has not ended yet.
 *
 * - `ok`: the job returned.
 * - `failed`: the job threw an error.
 * - `interrupted`: the schedule or the store was closed, and the job's signal aborted before the job ended.
 * - `lost`: the process died, or could not renew its claim to the run.
 */
export type RunOutcome = 'running' | 'ok' | 'failed' | 'interrupted' | 'lost'

/** A run of a schedule. Times are in ms since 1970 UTC, by the clock of the process that ran it. */
export interface RunInfo {
  /** The time for which the run was planned. */
  readonly plannedMs: number
  /** The number of the attempt, which is 2 for the first retry. The field is absent for the first attempt. */
  readonly attempt?: number | undefined
  /** True if it was requested by `db.schedules.run`; otherwise absent. */
  readonly isManual?: true | undefined
  /** When it started. */
  readonly startedMs: number
  /** When the job returned or threw. The field is absent while the job runs, and if its process has died. */
  readonly endedMs?: number | undefined
  /** The host name of its process. */
  readonly host: string
  /** The id of its process. */
  readonly pid: number
  /** How the run has ended, or `running`. */
  readonly outcome: RunOutcome
  /**
   * The message of the error that the job threw, cut to 200 characters. If the job was interrupted and threw nothing,
   * the message says what interrupted it.
   */
  readonly error?: string | undefined
}

/** A schedule, as `db.schedules.list()` returns it. Times are in ms since 1970 UTC. */
export interface ScheduleInfo {
  /** The name of the schedule. */
  readonly name: string
  /**
   * The cron expression. Processes may open the same schedule with different expressions. The job then runs at the
   * times of all these expressions, and this field shows the one that was passed most recently. If all processes that
   * use that expression stop, the field changes to the expression of a process that still has the schedule open.
   */
  readonly cron: string
  /** The time zone of that expression. */
  readonly timeZone: string
  /**
   * The next planned time, or null if there is none. If no process runs the schedule any more, this time is not
   * updated, and so ends up in the past.
   */
  readonly nextMs: number | null
  /** The run that started last, or null if there has been no run yet. */
  readonly last: RunInfo | null
  /** When the last run with the outcome `ok` ended, or null if no run has succeeded yet. */
  readonly lastOkMs: number | null
  /**
   * The latest planned time that was missed because no process had the schedule open. It is null if none was missed.
   */
  readonly lastMissedMs: number | null
  /** Whether the schedule has been paused with `db.schedules.pause`. */
  readonly isPaused: boolean
  /** How many runs are waiting to start. This includes retries, and runs that `db.schedules.run` requested. */
  readonly waiting: number
  /**
   * How many runs have ended with each outcome, such as `ok` or `failed`, since the schedule was first stored. Each
   * retry counts as a run, and `db.schedules.remove` resets the counts. Two more numbers count runs that never started:
   *
   * - `skipped`: Runs that were due while the schedule was paused, plus runs and retries that were dropped because more
   *   were waiting than the option `backlog` allows.
   * - `missed`: Runs that were due while no process had the schedule open. At most 1000 runs are counted for each such
   *   gap.
   */
  readonly counts: Readonly<Record<Exclude<RunOutcome, 'running'> | 'skipped' | 'missed', number>>
}

/** `db.schedule`. */
export interface ScheduleMethods {
  /**
   * Opens a schedule, which runs `job` at the times given by `cron`. If several processes use the same `name`, only one
   * of them runs the job at each planned time. Errors of the job go to the option `onError`. A run that does not
   * succeed is repeated only if you set the option `retries`.
   *
   * The call resolves once the schedule is saved in the store. If saving fails for a temporary reason, the call
   * resolves anyway, and Concord keeps trying in the background. You need the permissions `read`, `write` and `delete`
   * on `schedules/NAME/`.
   *
   * Runs normally do not overlap. But if the process that runs the job dies, or cannot reach the store for `ttl`
   * seconds (default 10), Concord considers the run lost and lets the next one start. The old job may still be working
   * then. To be safe, use the `signal` and `guard` that the job receives: stop when `signal` aborts, and pass `guard`
   * to your writes, so that they are refused once the run is lost.
   *
   * Special cases:
   *
   * - If no planned run or retry is left, the schedule closes by itself. If no planned time lies in the future when you
   *   open it, Concord also logs a warning.
   * - If you open the schedule through `db.with({ signal, guard })`, it closes when that signal aborts or that guard no
   *   longer holds, for example because its lock was lost.
   * - One `db` can have only one open schedule of each name. Outside production, a second call with the same times
   *   replaces the earlier schedule and logs a warning, because a hot reload makes such a call. A running job may
   *   finish. If the reload opens the store again, the process runs the newest schedule that is still open.
   * - A process claims each run in the store before it starts the job. If its connection breaks between these steps,
   *   the run counts as lost. When the process reconnects, it puts the run back in the queue, so the job runs late.
   *   But the schedule remembers only its eight latest lost runs, so an older run is not put back.
   *
   * @param name the name of the schedule, 1 to 512 bytes of UTF-8.
   * @param cron a cron expression with five fields, such as `0 3 * * *`, or with six fields, of which the first is the
   *   seconds. You can also write `@hourly`, `@daily` and the like.
   * @throws `INVALID_ARGUMENT` - `name`, `cron` or `job` is invalid, or your application's data occupies one of the
   *   schedule's keys under `schedules/NAME/`. Also if this `db` has an open schedule of that name, and either the
   *   times differ or the process runs in production. A schedule whose `close` has been called does not count.
   * @throws `INVALID_OPTION`, `INVALID_TTL` - an option is invalid, such as an unknown `timeZone`.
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
