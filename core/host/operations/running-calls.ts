/**
 * Ends the calls of operations that return one result: at their deadline, by the signal of their caller, and when the node
 * closes. Most calls end by themselves within milliseconds, so they get neither an `AbortSignal` nor a timer of their own.
 */
import { assert } from '../../base/assert.ts'
import { isThenable } from '../../base/guards.ts'
import { addAbortListener, removeAbortListener } from '../../base/abort-listeners.ts'
import type { Timer } from '../../base/time.ts'
import { AbortError, ConcordError } from '../../errors.ts'
import type { Clock } from '../../ports.ts'
import { type Call, GRACE_MS } from '../../store/call-options.ts'

/** Calls share one timer for at most this long; those that still run then get their own. */
const SHARED_TIMER_MS = 50

const KEEP_ALIVE = { keepAlive: true } as const

/** One for all calls: capturing a stack takes longer than a small write. */
const CALL_IS_OVER = new Error('the call is over')

/** The signal of one call, in two forms that abort together. */
export interface CallSignals {
  /** For plugins, and for options that their hooks may get. */
  readonly real: AbortSignal
  /** Only for the waits of core: it may have no other members than `aborted`, `reason` and those for listeners. */
  readonly light: AbortSignal
}

/** A call from its start to its end. It serves as its own `light` signal. */
export class RunningCall implements CallSignals {
  readonly operation: string
  aborted = false
  reason: unknown
  /** When the call is given up, in monotonic milliseconds. */
  untilMs = Infinity
  timer: Timer
  /** Its position among the calls under the shared timer; -1 if it is not among them. */
  recentAt = -1
  /** Its caller is a client. */
  isRemote = false
  #controller: AbortController | undefined
  /** Most calls have one listener at a time. */
  #listener: (() => void) | undefined
  #moreListeners: Set<() => void> | undefined
  #ofCaller: AbortSignal | undefined
  #forwardAbort: (() => void) | undefined
  /** Set while the caller waits for a promise of `run`. */
  #reject: ((error: Error) => void) | undefined

  constructor(operation: string) {
    this.operation = operation
  }

  get real(): AbortSignal {
    if (this.#controller === undefined) {
      this.#controller = new AbortController()
      if (this.aborted) this.#controller.abort(this.reason)
    }
    return this.#controller.signal
  }

  get light(): AbortSignal {
    return this as unknown as AbortSignal
  }

  addEventListener(_: 'abort', listener: () => void): void {
    if (this.#listener === undefined) this.#listener = listener
    else (this.#moreListeners ??= new Set()).add(listener)
  }

  removeEventListener(_: 'abort', listener: () => void): void {
    if (this.#listener === listener) this.#listener = undefined
    else this.#moreListeners?.delete(listener)
  }

  /** Aborts with the caller's signal. That may belong to the whole application, so `end` removes the listener. */
  follow(signal: AbortSignal): void {
    if (signal.aborted) return this.abort(signal.reason)
    this.#ofCaller = signal
    this.#forwardAbort = () => this.abort(signal.reason)
    addAbortListener(signal, this.#forwardAbort)
  }

  /** Settles like `work`, unless the call is aborted or times out first. */
  race(work: unknown): Promise<unknown> {
    const { promise, resolve, reject } = Promise.withResolvers()
    this.#reject = reject
    Promise.resolve(work).then(resolve, reject)
    return promise
  }

  timeOut(): void {
    this.#reject?.(timedOut(this.operation))
  }

  abort(reason: unknown): void {
    if (this.aborted) return
    this.aborted = true
    this.reason = reason
    this.#reject?.(new AbortError(reason, 'not-applied'))
    this.#listener?.()
    if (this.#moreListeners !== undefined) for (const listener of this.#moreListeners) listener()
    this.#controller?.abort(reason)
  }

  /** Aborts what the call has left behind. */
  end(reason: unknown): void {
    this.#reject = undefined
    if (this.#ofCaller !== undefined) removeAbortListener(this.#ofCaller, this.#forwardAbort!)
    this.abort(reason)
  }
}

export class RunningCalls {
  readonly #clock: Clock
  /** The calls that wait under the shared timer, in no order. Not a set, which would hash each of them. */
  readonly #recent: RunningCall[] = []
  /** The calls that wait with a timer of their own. */
  readonly #timed = new Set<RunningCall>()
  /** Set while there are recent calls. After a call of a client it stays for the next one, which is likely to follow. */
  #sharedTimer: Timer
  #closedBy: ConcordError | undefined

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** The error with which the node has closed; undefined while it is open. */
  get closedBy(): ConcordError | undefined {
    return this.#closedBy
  }

  /** Aborts all calls, also later ones. */
  close(error: ConcordError): void {
    this.#closedBy ??= error
    for (const running of [...this.#timed, ...this.#recent]) running.abort(error)
    if (this.#recent.length === 0) this.#cancelShared()
  }

  /** Before `run` is called. */
  begin(running: RunningCall, { deadlineMs, signal, caller }: Call): void {
    running.isRemote = caller === 'client'
    // A store call that waits for the same deadline knows the cause, and whether it may have taken effect.
    running.untilMs = deadlineMs + GRACE_MS
    if (this.#closedBy !== undefined) running.abort(this.#closedBy)
    else if (signal !== undefined) running.follow(signal)
  }

  /**
   * Waits for what `run` has returned at `nowMs`. Undefined if that is the result itself.
   *
   * @throws `TIMEOUT`, `AbortError` - thrown or as a rejection, with the outcome `not-applied`.
   */
  wait(running: RunningCall, returned: unknown, nowMs: number): Promise<unknown> | undefined {
    const isPending = isThenable(returned) || typeof returned === 'function'
    const leftMs = running.untilMs - nowMs
    if (this.#closedBy !== undefined) running.abort(this.#closedBy)
    if (leftMs <= 0 || running.aborted) {
      // Without a handler its rejection would end the process.
      if (isPending) Promise.resolve(returned).catch(() => undefined)
      throw leftMs <= 0 ? timedOut(running.operation) : new AbortError(running.reason, 'not-applied')
    }
    if (!isPending) return undefined
    if (leftMs <= SHARED_TIMER_MS) this.#time(running, leftMs)
    else this.#addRecent(running)
    return running.race(returned)
  }

  /** After `begin`, however the call ends. */
  end(running: RunningCall, reason: unknown = CALL_IS_OVER): void {
    if (running.recentAt >= 0) this.#removeRecent(running)
    else if (this.#timed.delete(running)) this.#clock.cancel(running.timer)
    running.end(reason)
  }

  #addRecent(running: RunningCall): void {
    assert(running.recentAt === -1, 'a call joins the shared timer once')
    running.recentAt = this.#recent.length
    this.#recent.push(running)
    this.#sharedTimer ??= this.#clock.after(SHARED_TIMER_MS, this.#timeRecent, KEEP_ALIVE)
  }

  #removeRecent(running: RunningCall): void {
    assert(this.#recent[running.recentAt] === running, 'a recent call is at its recorded position')
    const last = this.#recent.pop()!
    if (last !== running) {
      last.recentAt = running.recentAt
      this.#recent[last.recentAt] = last
    }
    running.recentAt = -1
    if (this.#recent.length === 0 && (!running.isRemote || this.#closedBy !== undefined)) this.#cancelShared()
  }

  #cancelShared(): void {
    this.#clock.cancel(this.#sharedTimer)
    this.#sharedTimer = undefined
  }

  readonly #timeRecent = (): void => {
    this.#sharedTimer = undefined
    const nowMs = this.#clock.monotonicMs()
    // Also for a call that is overdue: after a stall, the timers of its store calls have to run first.
    for (const running of this.#recent.splice(0)) {
      running.recentAt = -1
      this.#time(running, Math.max(0, running.untilMs - nowMs))
    }
  }

  #time(running: RunningCall, leftMs: number): void {
    this.#timed.add(running)
    running.timer = this.#clock.after(leftMs, () => running.timeOut(), KEEP_ALIVE)
  }
}

export const timedOut = (operation: string): ConcordError =>
  new ConcordError('TIMEOUT', `${operation} has not ended in time`, {
    outcome: 'not-applied',
    retryable: true,
  })
