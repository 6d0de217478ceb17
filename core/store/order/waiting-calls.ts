/** The calls that wait for earlier ones. One timer serves the deadlines of all, and runs only while a call waits. */
import { addAbortListener, removeAbortListener } from '../../base/abort-listeners.ts'
import { type Linked, LinkedList } from '../../base/linked-list.ts'
import type { Clock, Deadline, Timer } from '../../base/time.ts'
import { AbortError, ConcordError } from '../../errors.ts'

const TICK_MS = 50
const KEEP_ALIVE = { keepAlive: true } as const

export interface WaitingCall extends Linked<WaitingCall> {
  readonly outcome: PromiseWithResolvers<void>
  readonly deadline: Deadline
  readonly onAbort: () => void
}

export class WaitingCalls {
  readonly #clock: Clock
  readonly #onTick: () => void
  readonly #calls = new LinkedList<WaitingCall>()
  /** No deadline is before this. */
  #earliestMs = Infinity
  #timer: Timer

  /** @param onTick called every 50 ms while a call waits. */
  constructor(clock: Clock, onTick: () => void) {
    this.#clock = clock
    this.#onTick = onTick
  }

  /** Its `outcome` rejects with `TIMEOUT` or `AbortError`, both `not-applied`, unless `end` is called first. */
  add(deadline: Deadline): WaitingCall {
    const { signal, deadlineMs } = deadline
    const call: WaitingCall = {
      earlier: undefined,
      later: undefined,
      outcome: Promise.withResolvers(),
      deadline,
      onAbort: () => this.end(call, new AbortError(signal!.reason, 'not-applied')),
    }
    this.#calls.push(call)
    this.#earliestMs = Math.min(this.#earliestMs, deadlineMs)
    this.#timer ??= this.#clock.after(TICK_MS, this.#tick, KEEP_ALIVE)
    if (signal?.aborted === true) call.onAbort()
    else addAbortListener(signal, call.onAbort)
    return call
  }

  /** May be called again. */
  end(call: WaitingCall, error?: Error): void {
    if (error === undefined) call.outcome.resolve()
    else call.outcome.reject(error)
    removeAbortListener(call.deadline.signal, call.onAbort)
    this.#calls.remove(call)
    if (this.#calls.first !== undefined || this.#timer === undefined) return
    this.#clock.cancel(this.#timer)
    this.#timer = undefined
  }

  readonly #tick = (): void => {
    this.#timer = undefined
    const nowMs = this.#clock.monotonicMs()
    if (nowMs >= this.#earliestMs) this.#expire(nowMs)
    if (this.#calls.first === undefined) return
    this.#timer = this.#clock.after(TICK_MS, this.#tick, KEEP_ALIVE)
    this.#onTick()
  }

  #expire(nowMs: number): void {
    this.#earliestMs = Infinity
    for (let call = this.#calls.first; call !== undefined;) {
      const { later, deadline } = call
      if (deadline.deadlineMs <= nowMs) this.end(call, timedOut())
      else this.#earliestMs = Math.min(this.#earliestMs, deadline.deadlineMs)
      call = later
    }
  }
}

const timedOut = (): ConcordError =>
  new ConcordError('TIMEOUT', 'the earlier calls of this store have not ended in time; nothing was written', {
    outcome: 'not-applied',
    retryable: true,
  })
