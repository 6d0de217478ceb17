/**
 * Ends an open stream, such as a watch, when its caller loses the right to it. A call is authorized when it begins, but
 * a stream can stay open for days.
 *
 * Reacting to changes of the stored state would not be enough, because a token can expire, and a node can lose its
 * leader, without any such change. So one timer authorizes all open streams again every `RECHECK_MS`. It does so
 * through `Admission`, which runs the plugins' `authorize` hooks. The timer runs only while a stream is being
 * monitored.
 *
 * The code that opens a stream calls `start`. It passes the result of the first authorization (an `Admitted`) either
 * there or later, to `Monitoring.add`.
 */
import { ConcordError } from '../../../core/errors.ts'
import type { CallRequest } from '../../../core/api/hook-events.ts'
import { WeakBag } from '../../helpers/weak-bag.ts'
import type { Clock, Timer } from '../../ports.ts'
import type { Admission, Admitted } from './admission.ts'

/**
 * The interval between checks. A retryable refusal ends a stream only at the second check in a row. Two checks fit into
 * a second, with time to spare for a busy event loop.
 */
export const RECHECK_MS = 300

export interface MonitoredStream {
  /** Ends the stream with the error that refuses its caller. */
  end(error: unknown): void
}

/** The handle through which a stream's owner controls its monitoring. */
export interface Monitoring {
  /** Adds an authorized call to be checked again. The stream ends if any of its calls is refused. */
  add(admitted: Admitted): void
  /** Must be called when the stream has ended. */
  stop(): void
}

interface Monitored {
  readonly requests: CallRequest[]
  /** The previous check has failed with a retryable error. */
  hasFailed: boolean
  /** Takes the stream off the list. */
  unlist: () => void
}

const NOT_MONITORED: Monitoring = { add: () => undefined, stop: () => undefined }

export class AccessMonitor {
  readonly #clock: Clock
  readonly #admission: Admission
  readonly #all: WeakBag<MonitoredStream, Monitored>
  #timer: Timer | undefined
  #isClosed = false

  constructor(clock: Clock, admission: Admission) {
    this.#clock = clock
    this.#admission = admission
    this.#all = new WeakBag(clock, (monitored) => this.#remove(monitored))
  }

  /** Monitors a stream until `stop`, or until the stream is garbage-collected. */
  start(stream: MonitoredStream, admitted?: Admitted): Monitoring {
    const canRefuse = this.#admission.authorizes || this.#admission.gate !== undefined
    if (!canRefuse || this.#isClosed) return NOT_MONITORED
    const monitored: Monitored = { requests: [], hasFailed: false, unlist: () => undefined }
    monitored.unlist = this.#all.add(stream, monitored)
    this.#schedule()
    const monitoring = this.#monitoringOf(monitored)
    if (admitted !== undefined) monitoring.add(admitted)
    return monitoring
  }

  close(): void {
    this.#isClosed = true
    this.#clock.cancel(this.#timer)
  }

  /** Separate from `start`, so that these closures cannot keep the stream from being garbage-collected. */
  #monitoringOf(monitored: Monitored): Monitoring {
    return {
      // Freeze the options, so that a plugin can cache what it derives from them, such as the hash of the token.
      add: ({ request }) =>
        void monitored.requests.push({ ...request, options: Object.freeze({ ...request.options }) }),
      stop: () => this.#remove(monitored),
    }
  }

  #remove(monitored: Monitored): void {
    monitored.unlist()
    if (!this.#all.isEmpty) return
    this.#clock.cancel(this.#timer)
    this.#timer = undefined
  }

  #schedule(): void {
    this.#timer ??= this.#clock.after(RECHECK_MS, () => {
      this.#timer = undefined
      this.#schedule()
      const refusal = this.#admission.gate?.refusal()
      for (const [stream, monitored] of this.#all) this.#check(stream, monitored, refusal)
    })
  }

  #check(stream: MonitoredStream, monitored: Monitored, refusal: Error | undefined): void {
    try {
      if (refusal !== undefined) throw refusal
      for (const request of monitored.requests) this.#admission.reauthorize(request)
      monitored.hasFailed = false
    } catch (error) {
      // Tolerate one retryable refusal, because it may be over by the next check, as during an election.
      if (!monitored.hasFailed && ConcordError.is(error) && error.retryable) {
        monitored.hasFailed = true
        return
      }
      this.#remove(monitored)
      stream.end(error)
    }
  }
}
