/**
 * Warns of a schedule's planned times that do not run. A time is "skipped" if the backlog is full, and "missed" if it
 * has passed while no process was running the schedule.
 */
import type { MethodContext } from '../../../engine/plugin.ts'
import { isNoted, type Span } from './record.ts'
import type { StoredStep } from './write-step.ts'

/** A warning of missed times is held back this long, because another process may have been just about to run them. */
const DELAY_MS = 1000

export class Warnings {
  readonly #log: MethodContext['log']
  readonly #schedule: string
  readonly #backlog: number
  #pending: { readonly times: readonly number[]; readonly dueAtMs: number } | undefined

  constructor(log: MethodContext['log'], schedule: string, backlog: number) {
    this.#log = log
    this.#schedule = schedule
    this.#backlog = backlog
  }

  /** When the pending warning is due, on the monotonic clock. Undefined if there is none. */
  get dueAtMs(): number | undefined {
    return this.#pending?.dueAtMs
  }

  /**
   * Logs skipped times at once. Logs the pending warning if it is due, or if the step has further missed times, which
   * then become pending.
   */
  noteStep({ step, monotonicMs }: StoredStep): void {
    const { skipped, missed, record } = step
    if (skipped > 0) {
      const fields = { schedule: this.#schedule, skipped, backlog: this.#backlog }
      this.#log.warn(fields, 'planned times are skipped, because more of them wait than the backlog allows')
    }
    const isDue = this.#pending !== undefined && monotonicMs >= this.#pending.dueAtMs
    if (isDue || missed.length > 0) this.flush(record.noted)
    if (missed.length > 0) this.#pending = { times: missed, dueAtMs: monotonicMs + DELAY_MS }
  }

  /** Logs the pending warning now. Leaves out the times in `noted`, which a process has queued after all. */
  flush(noted: readonly Span[] = []): void {
    const times = this.#pending?.times ?? []
    this.#pending = undefined
    const missed = times.filter((time) => !isNoted(noted, time)).map((time) => new Date(time).toISOString())
    if (missed.length === 0) return
    const fields = { schedule: this.#schedule, missed: missed.length, first: missed[0], last: missed.at(-1) }
    this.#log.warn(fields, 'planned times were missed, because no process was running the schedule')
  }
}
