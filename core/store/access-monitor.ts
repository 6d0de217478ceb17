/**
 * Ends open streams whose callers would be refused now. A token can expire, and a node can lose its leader, without any
 * change of the state, so one timer authorizes all streams again at an interval. It runs only while a stream is open.
 */
import { ConcordError } from '../errors.ts'
import type { CallRequest } from '../api/hook-events.ts'
import type { Clock, Timer } from '../ports.ts'
import type { Admission, Admitted } from './admission.ts'

/** Two checks fit into a second, with time to spare for a busy event loop. */
export const RECHECK_MS = 300

export interface MonitoredStream {
  /** Ends the stream with the error that refuses its caller. */
  end(error: unknown): void
}

/** The entry of one stream in the monitor. */
export interface Monitoring {
  /** Adds an authorization on which the stream depends. */
  add(admitted: Admitted): void
  /** Must be called when the stream has ended. */
  stop(): void
}

interface Monitored {
  /** Weak, because a reader may drop its stream without closing it. */
  readonly stream: WeakRef<MonitoredStream>
  readonly requests: CallRequest[]
  /** The previous check has failed with a retryable error. */
  hasFailed: boolean
}

const NOT_MONITORED: Monitoring = { add: () => undefined, stop: () => undefined }

export class AccessMonitor {
  readonly #clock: Clock
  readonly #admission: Admission
  readonly #nodeRefusal: (() => Error | undefined) | undefined
  readonly #all = new Set<Monitored>()
  readonly #collected = new FinalizationRegistry<Monitored>((monitored) => this.#remove(monitored))
  #timer: Timer | undefined
  #isClosed = false

  /** @param nodeRefusal for a node that may begin to refuse all callers: returns the error once it does. */
  constructor(clock: Clock, admission: Admission, nodeRefusal?: () => Error | undefined) {
    this.#clock = clock
    this.#admission = admission
    this.#nodeRefusal = nodeRefusal
  }

  /** Monitors a stream until `stop`, or until the stream is garbage-collected. */
  start(stream: MonitoredStream, admitted?: Admitted): Monitoring {
    const canRefuse = this.#admission.authorizes || this.#nodeRefusal !== undefined
    if (!canRefuse || this.#isClosed) return NOT_MONITORED
    const monitored: Monitored = { stream: new WeakRef(stream), requests: [], hasFailed: false }
    this.#all.add(monitored)
    this.#collected.register(stream, monitored, monitored)
    this.#schedule()
    const monitoring = this.#monitoringOf(monitored)
    if (admitted !== undefined) monitoring.add(admitted)
    return monitoring
  }

  close(): void {
    this.#isClosed = true
    for (const monitored of this.#all) this.#remove(monitored)
  }

  /** Separate from `start`, so that the closures cannot reference the stream. */
  #monitoringOf(monitored: Monitored): Monitoring {
    return {
      // Plugins may cache what they derive from frozen options, such as the hash of the token.
      add: ({ request }) =>
        void monitored.requests.push({ ...request, options: Object.freeze({ ...request.options }) }),
      stop: () => this.#remove(monitored),
    }
  }

  #remove(monitored: Monitored): void {
    if (!this.#all.delete(monitored)) return
    this.#collected.unregister(monitored)
    if (this.#all.size > 0) return
    this.#clock.cancel(this.#timer)
    this.#timer = undefined
  }

  #schedule(): void {
    this.#timer ??= this.#clock.after(RECHECK_MS, () => {
      this.#timer = undefined
      this.#schedule()
      const refusal = this.#nodeRefusal?.()
      for (const monitored of this.#all) this.#check(monitored, refusal)
    })
  }

  #check(monitored: Monitored, refusal: Error | undefined): void {
    try {
      if (refusal !== undefined) throw refusal
      for (const request of monitored.requests) this.#admission.reauthorize(request)
      monitored.hasFailed = false
    } catch (error) {
      // A retryable refusal may be over by the next check, as during an election.
      if (!monitored.hasFailed && ConcordError.is(error) && error.retryable) {
        monitored.hasFailed = true
        return
      }
      this.#remove(monitored)
      monitored.stream.deref()?.end(error)
    }
  }
}
