/**
 * Limits the renewals and releases that the waiters of one store have in progress. These calls overtake other writes, as
 * those of holders do, so thousands of them would be a queue of their own, in which a holder's renewal comes too late.
 * It also limits the callers that join a queue at once: thousands of them keep the event loop of a node busy for seconds.
 */

/** Enough for 10,000 waiters with the default TTL, at a round trip of 80 ms. */
const MAX_IN_PROGRESS = 256

export interface WaiterCall<R> {
  readonly result: Promise<R>
  /** Starts the call beyond the limit. Undefined if it did not have to wait. */
  readonly startNow: (() => void) | undefined
}

export class WaiterCalls {
  /** At most one for each waiter. */
  readonly #queued = new Set<() => void>()
  #inProgress = 0
  #succeeded = 0

  /** How many calls have succeeded. */
  get succeeded(): number {
    return this.#succeeded
  }

  /** Starts `call` when its turn has come. */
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

/** Separate, so that a crowd of new callers does not cost earlier waiters their places. */
type CallsOfHandle = Readonly<Record<'joining' | 'waiting', WaiterCalls>>

const byHandle = new WeakMap<AbortSignal, CallsOfHandle>()

/** @param signal that of a store's handle, which all its views share. */
export function waiterCallsOf(signal: AbortSignal): CallsOfHandle {
  if (!byHandle.has(signal)) byHandle.set(signal, { joining: new WaiterCalls(), waiting: new WaiterCalls() })
  return byHandle.get(signal)!
}
