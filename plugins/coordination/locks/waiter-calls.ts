/**
 * Keeps a crowd of callers that wait for locks from delaying the callers that hold locks. It runs in the callers'
 * process, and waiter-sender.ts sends the calls of waiters through it.
 *
 * Each waiter renews its place in the lock's queue regularly, as a holder does, and finally releases it. Renewals
 * overtake the other waiting calls of a client, and releases overtake reads. But that does not help a holder if
 * thousands of waiters' calls do the same: its renewal would arrive too late, and it would lose the lock. So
 * `WaiterCalls` runs a limited number of calls at once, and starts the others in the order of their arrival. The calls
 * of holders bypass it.
 *
 * The calls that join a lock's queue are limited in the same way, because thousands of them at once would keep the
 * event loop of a node busy for seconds. A caller with `waitMs: 0` bypasses that limit.
 */

/**
 * Enough for 10,000 waiters with the default TTL of 10 s. They send 3,000 renewals per second, so at a round trip of 80
 * ms, 240 are in progress at a time.
 */
const MAX_IN_PROGRESS = 256

export interface WaiterCall<R> {
  readonly result: Promise<R>
  /** Starts the call at once, ignoring the limit, unless it has started since. Undefined if it never had to wait. */
  readonly startNow: (() => void) | undefined
}

export class WaiterCalls {
  /** The `startNow` functions of the calls that have not started, oldest first. A waiter has at most one call here. */
  readonly #queued = new Set<() => void>()
  #inProgress = 0
  #succeeded = 0

  /** How many calls have succeeded so far. It tells waiter-sender.ts whether the line of calls is still moving. */
  get succeeded(): number {
    return this.#succeeded
  }

  /** Starts `call` at once if the limit allows it, and otherwise when enough earlier calls have ended. */
  add<R>(call: () => Promise<R>): WaiterCall<R> {
    if (this.#inProgress < MAX_IN_PROGRESS) return { result: this.#run(call), startNow: undefined }
    const { promise, resolve } = Promise.withResolvers<R>()
    const startNow = (): void => {
      if (this.#queued.delete(startNow)) resolve(this.#run(call))
    }
    this.#queued.add(startNow)
    return { result: promise, startNow }
  }

  async #run<R>(call: () => Promise<R>): Promise<R> {
    this.#inProgress++
    try {
      const result = await call()
      this.#succeeded++
      return result
    } finally {
      if (--this.#inProgress < MAX_IN_PROGRESS) this.#queued.values().next().value?.()
    }
  }
}

/**
 * `joining` limits the calls that join a queue, and `waiting` limits renewals and releases. They are separate, so that
 * a crowd of new callers does not delay the renewals of earlier waiters, which would lose their places.
 */
type CallsOfHandle = Readonly<Record<'joining' | 'waiting', WaiterCalls>>

const byHandle = new WeakMap<AbortSignal, CallsOfHandle>()

/**
 * Returns the two limiters of a handle, which is one opened store or client.
 *
 * @param signal aborts when the handle closes. It identifies the handle, because the views from `db.with` share it.
 */
export function waiterCallsOf(signal: AbortSignal): CallsOfHandle {
  if (!byHandle.has(signal)) byHandle.set(signal, { joining: new WaiterCalls(), waiting: new WaiterCalls() })
  return byHandle.get(signal)!
}
