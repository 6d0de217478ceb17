/**
 * The calls that wait for a node: a bounded queue, which each call leaves at its deadline. No promise is shared, because it
 * would keep the calls that have given up for as long as the wait lasts.
 */
import { addAbortListener, removeAbortListener } from '../../core/base/abort-listeners.ts'
import type { Clock, Deadline } from '../../core/base/time.ts'
import { heldBytes } from '../../engine/helpers/to-array.ts'
import { AbortError } from '../../core/errors.ts'

export interface WaitingRules {
  readonly clock: Clock
  readonly maxCalls: number
  /** Of the arguments of all calls. Default: no bound. */
  readonly maxBytes?: number
  /** The error of a call beyond a bound, from what waits already. */
  readonly overloaded: (calls: number, bytes: number) => Error
  /** The error of a call whose deadline has passed. */
  readonly tooLate: () => Error
}

interface Waiter<T> {
  /** The number of calls that were added before it. */
  readonly number: number
  readonly start: (awaited: T) => void
  readonly fail: (error: unknown) => void
}

/** `T` is what the calls wait for. */
export class WaitingCalls<T = void> {
  readonly #rules: WaitingRules
  readonly #waiters = new Set<Waiter<T>>()
  #bytes = 0
  #added = 0

  constructor(rules: WaitingRules) {
    this.#rules = rules
  }

  get size(): number {
    return this.#waiters.size
  }

  /** The number of calls so far, including those that have left. */
  get added(): number {
    return this.#added
  }

  /**
   * Settles as `run` does, which `release` calls. Keeps the process alive until then.
   *
   * @param held the arguments that the call keeps meanwhile.
   * @throws the errors of the rules and of `reject`, `AbortError`.
   */
  add<R>({ deadlineMs, signal }: Deadline, held: unknown, run: (awaited: T) => R): Promise<Awaited<R>> {
    const { clock, maxCalls, maxBytes = Infinity, overloaded, tooLate } = this.#rules
    return new Promise((resolve, reject) => {
      if (this.size >= maxCalls || this.#bytes > maxBytes) return reject(overloaded(this.size, this.#bytes))
      const bytes = heldBytes(held)
      const end = (outcome: () => R): void => {
        if (!this.#waiters.delete(waiter)) return
        this.#bytes -= bytes
        clock.cancel(timer)
        removeAbortListener(signal, abort)
        try {
          resolve(outcome() as Awaited<R>)
        } catch (error) {
          reject(error)
        }
      }
      const fail = (error: unknown): void =>
        end(() => {
          throw error
        })
      const abort = (): void => fail(new AbortError(signal?.reason, 'not-applied'))
      const waiter: Waiter<T> = { number: this.#added++, start: (awaited) => end(() => run(awaited)), fail }
      const leftMs = Math.max(0, deadlineMs - clock.monotonicMs())
      const timer = clock.after(leftMs, () => fail(tooLate()), { keepAlive: true })
      this.#waiters.add(waiter)
      this.#bytes += bytes
      if (signal?.aborted === true) abort()
      else addAbortListener(signal, abort)
    })
  }

  /** Starts all calls at once and in their order, so that no later call can overtake them. */
  release(awaited: T): void {
    for (const { start } of Array.from(this.#waiters)) start(awaited)
  }

  /**
   * Rejects the waiting calls.
   *
   * @param added an earlier value of `added`. The calls that have come since keep waiting.
   */
  reject(error: unknown, added = this.#added): void {
    for (const { number, fail } of this.#waiters) if (number < added) fail(error)
  }
}
