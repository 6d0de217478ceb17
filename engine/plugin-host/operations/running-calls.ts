/**
 * Ends a call of a plugin's operation when its deadline passes, its caller's signal aborts, or the node closes. An
 * operation is a method that a plugin adds to the store, and `run` is the plugin's function that carries it out. This
 * file covers the operations that return one result, not streams. For a call that may start, operation-calls.ts calls
 * `begin`, then `run`, then `wait`, and finally `end`.
 *
 * Most calls finish within milliseconds, so an `AbortSignal` and a timer for each call would be wasted. Instead the
 * call object itself acts as a cheap signal, and a real signal is created only on demand. New calls, the "recent"
 * calls, share one timer of 50 ms. A call that is still running when that timer fires gets a timer of its own. So does
 * a call that has at most 50 ms left when `run` returns its promise.
 */
import { assert } from '../../../core/base/assert.ts'
import { isThenable } from '../../../core/base/guards.ts'
import { addAbortListener, removeAbortListener } from '../../../core/base/abort-listeners.ts'
import type { Timer } from '../../../core/base/time.ts'
import { AbortError, ConcordError } from '../../../core/errors.ts'
import type { Clock } from '../../ports.ts'
import { type Call, GRACE_MS } from '../../calls/options/call-options.ts'

const SHARED_TIMER_MS = 50

const KEEP_ALIVE = { keepAlive: true } as const

/**
 * The abort reason of a call that ends without an error. Shared, because capturing a stack takes longer than a small
 * write.
 */
const CALL_IS_OVER = new Error('the call is over')

/** The signal of one call, in two forms that abort together. */
export interface CallSignals {
  /** A true `AbortSignal`, for plugins, and for options that their hooks may get. */
  readonly real: AbortSignal
  /** A cheap stand-in, only for waits inside core. Use nothing but `aborted`, `reason` and the listener methods. */
  readonly light: AbortSignal
}

/** A call from its start to its end. It serves as its own `light` signal. */
export class RunningCall implements CallSignals {
  readonly operation: string
  aborted = false
  reason: unknown
  /** When the call is given up, in monotonic milliseconds. */
  untilMs = Infinity
  /** The call's own timer. Meaningful only while the call is in `#timed` of `RunningCalls`. */
  timer: Timer
  /** The call's index in `#recent` of `RunningCalls`; -1 if the call is not under the shared timer. */
  recentAt = -1
  /** Whether the caller is a client, which reaches the node over a connection. */
  isRemote = false
  #controller: AbortController | undefined
  /** One listener has a field of its own. Most calls have only one at a time, and so need no set. */
  #listener: (() => void) | undefined
  #moreListeners: Set<() => void> | undefined
  #ofCaller: AbortSignal | undefined
  #forwardAbort: (() => void) | undefined
  /** Rejects the promise that `race` returned. Set from `race` until `end`. */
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

  /**
   * Aborts this call when the caller's signal aborts. That signal may live as long as the application, so `end` removes
   * the listener.
   */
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

  /** Stops following the caller's signal, and aborts the call's own, to stop any work that the call left running. */
  end(reason: unknown): void {
    this.#reject = undefined
    if (this.#ofCaller !== undefined) removeAbortListener(this.#ofCaller, this.#forwardAbort!)
    this.abort(reason)
  }
}

/**
 * The calls of one node that wait for the promise of their `run`. From `wait` until `end`, such a call is in exactly
 * one of `#recent` and `#timed`. A call in `#recent` has its index there in `recentAt`.
 */
export class RunningCalls {
  readonly #clock: Clock
  /** The calls that wait under the shared timer, in no order. Not a set, which would hash each of them. */
  readonly #recent: RunningCall[] = []
  /** The calls that wait with a timer of their own. */
  readonly #timed = new Set<RunningCall>()
  /**
   * Set while there are recent calls. When the last recent call ends, the timer is normally cancelled. If that call
   * came from a client, the timer is left running, because another call is likely to follow.
   */
  #sharedTimer: Timer
  #closedBy: ConcordError | undefined

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** The error with which the node has closed; undefined while it is open. */
  get closedBy(): ConcordError | undefined {
    return this.#closedBy
  }

  /** Returns the node's error if `close` has aborted the call, whose caller has then aborted nothing. Else `error`. */
  causeOf(error: unknown): unknown {
    const isAborted = error instanceof AbortError && this.#closedBy !== undefined
    return isAborted && error.cause === this.#closedBy ? this.#closedBy : error
  }

  /** Aborts all calls that wait for their result, and every call that begins later. */
  close(error: ConcordError): void {
    this.#closedBy ??= error
    for (const running of [...this.#timed, ...this.#recent]) running.abort(error)
    if (this.#recent.length === 0) this.#cancelShared()
  }

  /** Sets the call's deadline, and connects the call to its caller's signal. Must precede the operation's `run`. */
  begin(running: RunningCall, { deadlineMs, signal, caller }: Call): void {
    running.isRemote = caller === 'client'
    // Time out a little after the deadline. If the operation awaits a store call with the same deadline, that store
    // call should fail first: its error tells the cause, and whether a write may have taken effect.
    running.untilMs = deadlineMs + GRACE_MS
    if (this.#closedBy !== undefined) running.abort(this.#closedBy)
    else if (signal !== undefined) running.follow(signal)
  }

  /**
   * Waits for the value that the operation's `run` returned at the time `nowMs`. Returns undefined if there is nothing
   * to wait for, because the value is already the result.
   *
   * @throws `TIMEOUT`, `AbortError` - thrown or as a rejection, with the outcome `not-applied`.
   */
  wait(running: RunningCall, returned: unknown, nowMs: number): Promise<unknown> | undefined {
    const isPending = isThenable(returned) || typeof returned === 'function'
    const leftMs = running.untilMs - nowMs
    if (this.#closedBy !== undefined) running.abort(this.#closedBy)
    if (leftMs <= 0 || running.aborted) {
      // Nobody will await the promise of `run`. Without a handler, its rejection would end the process.
      if (isPending) Promise.resolve(returned).catch(() => undefined)
      throw leftMs <= 0 ? timedOut(running.operation) : new AbortError(running.reason, 'not-applied')
    }
    if (!isPending) return undefined
    if (leftMs <= SHARED_TIMER_MS) this.#time(running, leftMs)
    else this.#addRecent(running)
    return running.race(returned)
  }

  /** Releases the call's timer, and aborts its signal. Must follow every `begin`, however the call ends. */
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
    // Move the last call into the freed position, so that no other call has to shift.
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

  /** Runs when the shared timer fires, and gives each recent call a timer of its own. */
  readonly #timeRecent = (): void => {
    this.#sharedTimer = undefined
    const nowMs = this.#clock.monotonicMs()
    // Even an overdue call gets a timer, instead of timing out here. After a stall of the process, the timers of its
    // store calls must fire first, because their errors say more (see `begin`).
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
