/** Reports the state of peers once: not at every retry, and again when there is something else to report. */
import { LogThrottle } from '../../engine/helpers/log-throttle.ts'
import type { Clock, TransportNotice } from '../../engine/ports.ts'

/**
 * The number of peers and addresses, and of different reports for each, that are remembered to avoid
 * repeating them.
 */
const MAX_SUBJECTS = 256
const MAX_REPORTED = 16
/** Most problems that are reported in a minute: unknown peers with ever new names must not fill a log. */
const MAX_IN_A_MINUTE = 60

export class Notices {
  readonly #report: (notice: TransportNotice) => void
  readonly #complaints: LogThrottle
  readonly #reported = new Map<string, Set<string>>()

  constructor(clock: Clock, report: (notice: TransportNotice) => void) {
    this.#complaints = new LogThrottle(clock, MAX_IN_A_MINUTE)
    this.#report = report
  }

  /** `subject`: the peer or address that it is about, the same at each retry. */
  report(subject: string, notice: TransportNotice): void {
    const reported = this.#reported.get(subject) ?? new Set()
    const noticeKey = `${notice.kind} ${notice.reason ?? ''} ${notice.message}`
    if (reported.has(noticeKey)) return
    if (reported.size >= MAX_REPORTED) reported.clear()
    reported.add(noticeKey)
    this.#reported.delete(subject)
    this.#reported.set(subject, reported)
    if (this.#reported.size > MAX_SUBJECTS)
      this.#reported.delete(this.#reported.keys().next().value as string)
    const isGood = notice.kind === 'connected' || notice.kind === 'disconnected'
    if (isGood || this.#complaints.add() > 0) this.#report(notice)
  }

  /** The problem is solved: the same may be reported again. */
  forget(subject: string): void {
    this.#reported.delete(subject)
  }
}
