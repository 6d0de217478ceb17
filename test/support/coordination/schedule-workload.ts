/**
 * What one application does with `db.schedule`, in the simulator of whole nodes and in chaos. All applications have the same
 * schedule. Some runs outlast the period, some throw, and some write through their guards after they have ended.
 */
import type { Schedule, ScheduledRun } from '../../../plugins/coordination/index.ts'
import type { ConcordError, Store } from '../../../runtime/index.ts'
import type { FencedValue } from './observations.ts'
import { RUN_OUTPUT, RUN_TICKET, SCHEDULE, type ScheduleObservation } from './schedule-observations.ts'
import type { Environment } from './workload.ts'

export interface ScheduleEnvironment extends Omit<Environment, 'observe' | 'count'> {
  readonly observe: (observation: ScheduleObservation) => void
  readonly count: (what: 'runsStarted' | 'runsAborted' | 'runGuardsFailed') => void
  /** The wall clock of this application, which differs from those of the others. */
  readonly wallMs: () => number
}

/** More planned times than a run with sound clocks has, so none may be skipped. */
const BACKLOG = 1000
const FAILURE = new Error('the job fails on purpose')

export class ScheduleWorkload {
  /** Unique among the applications of a run. */
  readonly name: string
  readonly #db: Store
  readonly #env: ScheduleEnvironment
  readonly #schedule: Promise<Schedule | void>
  /** The wall clock when `db.schedule` resolved. */
  #sinceMs = Number.MAX_SAFE_INTEGER
  /** The wall clock when this application's previous run started. */
  #previousStartMs = 0
  #isStopped = false

  constructor(db: Store, env: ScheduleEnvironment) {
    this.name = env.name
    this.#db = db
    this.#env = env
    const onError = (error: unknown): void => this.#failed(error)
    const options = { ttl: env.ttl, backlog: BACKLOG, onError }
    this.#schedule = db
      .schedule(SCHEDULE.name, SCHEDULE.cron, (run) => this.#run(run), options)
      .then((schedule) => {
        this.#sinceMs = env.wallMs()
        return schedule
      }, onError)
    this.#reportPassed(0, false)
  }

  /** Reports the planned times until now as owed. The schedule stays open, and its further runs do nothing. */
  stop(): void {
    if (!this.#isStopped) this.#reportPassed(this.#env.wallMs(), true)
    this.#isStopped = true
  }

  async close(): Promise<void> {
    await (await this.#schedule)?.close()
  }

  async #run(run: ScheduledRun): Promise<void> {
    const { name: runner, random, wallMs, sleep, observe, count } = this.#env
    const isLong = !this.#isStopped && random.chance(0.3)
    count('runsStarted')
    observe({ kind: 'started', runner, plannedMs: run.plannedAt.getTime(), isLong })
    // The claim of this run has reached the store, and it was sent after the previous run had started.
    this.#reportPassed(this.#previousStartMs, false)
    this.#previousStartMs = wallMs()
    await this.#hold(run, SCHEDULE.periodMs * (isLong ? random.between(1, 2) : random.between(0, 0.2)))
    if (this.#isStopped) return
    if (run.signal.aborted) count('runsAborted')
    if (run.signal.aborted || random.chance(0.3))
      void sleep(random.between(0, 2 * SCHEDULE.periodMs)).then(() =>
        this.#isStopped ? undefined : this.#write(run),
      )
    if (random.chance(0.1)) throw FAILURE
  }

  async #hold(run: ScheduledRun, forMs: number): Promise<void> {
    const { nowMs, sleep, observe } = this.#env
    const token = run.guard.createRevision
    const fromMs = nowMs()
    const ticket = `the run for ${run.plannedAt.toISOString()}`
    for (let untilMs = fromMs; !run.signal.aborted;) {
      observe({ kind: 'held', lock: 'schedule', ticket, token, fromMs, untilMs })
      if (this.#isStopped || untilMs - fromMs >= forMs) return
      void this.#write(run)
      const pauseMs = Math.min(forMs + 1, SCHEDULE.periodMs / 3)
      const dueMs = nowMs() + pauseMs
      await sleep(pauseMs)
      // After a pause of the process, the timer of the signal may still be waiting behind this one.
      untilMs = Math.min(dueMs, nowMs())
    }
  }

  async #write({ guard }: ScheduledRun): Promise<void> {
    const value: FencedValue = { ticket: RUN_TICKET, token: guard.createRevision }
    try {
      await this.#db.put(RUN_OUTPUT, value, { guard })
    } catch (error) {
      if ((error as ConcordError).code === 'GUARD_FAILED') this.#env.count('runGuardsFailed')
      else this.#failed(error)
    }
  }

  #reportPassed(untilMs: number, isAtStop: boolean): void {
    this.#env.observe({ kind: 'passed', runner: this.name, sinceMs: this.#sinceMs, untilMs, isAtStop })
  }

  #failed(error: unknown): void {
    if (error !== FAILURE && (error as ConcordError).code !== 'LOCK_LOST') this.#env.onError(error)
  }
}
