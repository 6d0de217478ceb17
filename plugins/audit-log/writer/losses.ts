/**
 * Counts lost entries: those that did not fit into the queue, or whose file was removed. Losses appear in the node's
 * log at most once a minute, and as one entry in the audit log when the queue has room again.
 */
import {
  type Clock,
  type Context,
  type Log,
  LogThrottle,
  type TelemetryEvent,
  type TelemetryEvents,
  type Timer,
} from '../../../engine/plugin.ts'

/** Delay after which losses that the throttle held back are logged, in milliseconds. */
const REST_MS = 60_000

export class Losses {
  readonly #clock: Clock
  readonly #log: Log
  readonly #dropped: TelemetryEvent<TelemetryEvents['audit.dropped']>
  readonly #throttle: LogThrottle
  #timer: Timer | undefined
  #unwritten = 0
  /** Number of entries lost since the node started. */
  total = 0

  constructor({ clock, log, telemetry }: Pick<Context, 'clock' | 'log' | 'telemetry'>) {
    this.#clock = clock
    this.#log = log
    this.#throttle = new LogThrottle(clock)
    this.#dropped = telemetry.event('audit.dropped')
  }

  add(count: number): void {
    this.total += count
    if (this.#dropped.isWanted) this.#dropped.emit({ entries: count })
    this.#unwritten += count
    this.#logLoss(this.#throttle.add(count))
  }

  /** Whether there are lost entries that the audit log has not recorded yet. */
  get isUnwritten(): boolean {
    return this.#unwritten > 0
  }

  /** Returns the number of lost entries that the audit log has not recorded yet, and resets it. */
  take(): number {
    const count = this.#unwritten
    this.#unwritten = 0
    return count
  }

  close(): void {
    this.#logLoss(this.#throttle.reset())
    this.#clock.cancel(this.#timer)
  }

  #logLoss(lost: number): void {
    if (lost === 0) return
    this.#log.error(
      { lost, inAll: this.total },
      'audit log entries are lost: they could not be written, or their file is gone',
    )
    this.#clock.cancel(this.#timer)
    // Not `add(0)`: the timer may fire just before the throttle's minute is over.
    this.#timer = this.#clock.after(REST_MS, () => this.#logLoss(this.#throttle.add(this.#throttle.reset())))
  }
}
