/**
 * Sends the calls of one waiter for a lock. Thousands of callers may wait through one store or client, and their calls
 * could delay the renewal of a holder until it loses its lock. So waiter-calls.ts runs only a limited number at once,
 * and the others wait in a line. That line of calls is local, and is not the queue of the lock.
 *
 * This file decides when a call has waited long enough, and starts despite that limit.
 */
import type { Clock, Timer } from '../../../engine/plugin.ts'
import type { LockRequest } from './input.ts'
import { type WaiterCall, type WaiterCalls, waiterCallsOf } from './waiter-calls.ts'

/**
 * How long a join or a release waits in the line while no other call succeeds. Without a quorum, the calls ahead of it
 * end only by their timeouts, and its caller must not have to wait for all of those.
 */
const MAX_STALL_MS = 5000

export class WaiterSender {
  readonly #ctx: { readonly clock: Clock; readonly signal: AbortSignal }
  #startLatest: (() => void) | undefined

  constructor(ctx: { readonly clock: Clock; readonly signal: AbortSignal }) {
    this.#ctx = ctx
  }

  /** Starts the latest call at once, if it is still waiting in the line. */
  startNow(): void {
    this.#startLatest?.()
  }

  /**
   * If the caller's `waitMs` ends while the join is still in the line, the join starts at once as a try. A try takes
   * the lock only if it is free, and normally costs no write if it is held.
   */
  join(send: (mode: { isTry: boolean }) => Promise<void>, { waitMs, call }: LockRequest): Promise<void> {
    const { clock, signal } = this.#ctx
    let isTry = false
    const maxStallMs = Math.min(MAX_STALL_MS, call.timeoutMs ?? MAX_STALL_MS)
    const { result, startNow } = this.#add(waiterCallsOf(signal).joining, () => send({ isTry }), maxStallMs)
    if (startNow === undefined || waitMs === Infinity) return result
    const tryNow = (): void => {
      isTry = true
      startNow()
    }
    const timer = clock.after(waitMs, tryNow, { keepAlive: false })
    return result.finally(() => clock.cancel(timer))
  }

  renew(send: () => Promise<void>): Promise<void> {
    return this.#add(waiterCallsOf(this.#ctx.signal).waiting, send).result
  }

  release<R>(send: () => Promise<R>): Promise<R> {
    return this.#add(waiterCallsOf(this.#ctx.signal).waiting, send, MAX_STALL_MS).result
  }

  /**
   * @param maxStallMs the call starts despite the limit if no other call in its line has succeeded for this long. While
   *   other calls succeed, it keeps waiting, because otherwise all calls of a long line would start together.
   */
  #add<R>(line: WaiterCalls, send: () => Promise<R>, maxStallMs?: number): WaiterCall<R> {
    const { clock } = this.#ctx
    const waiterCall = line.add(send)
    const { result, startNow } = waiterCall
    this.#startLatest = startNow
    if (startNow === undefined || maxStallMs === undefined) return waiterCall
    let timer: Timer
    const checkLater = (): void => {
      const { succeeded } = line
      const check = (): void => (line.succeeded === succeeded ? startNow() : checkLater())
      timer = clock.after(maxStallMs, check, { keepAlive: false })
    }
    checkLater()
    return { result: result.finally(() => clock.cancel(timer)), startNow }
  }
}
