/**
 * A queue for calls that cannot run until a node is available, for example while the node restarts or a client
 * reconnects. The owner of the queue calls `release` to start the calls, or `reject` to fail them. A call also leaves
 * the queue when its deadline passes or its signal aborts. The number of calls is limited, and so optionally is their
 * memory.
 *
 * It would be simpler to let all calls await one shared promise. But a handler cannot be removed from a promise, so the
 * calls that have timed out would stay in memory for as long as the node is away.
 */
import { addAbortListener, removeAbortListener } from '../../core/base/abort-listeners.ts'
import type { Clock, Deadline } from '../../core/base/time.ts'
import { heldBytes } from '../../engine/helpers/to-array.ts'
import { AbortError } from '../../core/errors.ts'

export interface WaitingRules {
  readonly clock: Clock
  readonly maxCalls: number
  /** New calls are refused while the arguments of the waiting calls take more bytes than this. Default: no bound. */
  readonly maxBytes?: number
  /** Creates the error for a call that finds the queue full. It gets the number and the bytes of the waiting calls. */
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

/** `T` is the type of the value that `release` passes to each call. */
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

  /** The number of calls that were ever added, including those that have left. See `reject` for its use. */
  get added(): number {
    return this.#added
  }

  /**
   * Adds a call. `release` will call `run`, and the returned promise then settles as `run` does. While the call waits,
   * its timer keeps the process alive.
   *
   * @param args the call's arguments, whose size counts towards `maxBytes` while it waits.
   * @throws the error of `overloaded` or `tooLate`, the error that is passed to `reject`, or `AbortError`.
   */
  add<R>({ deadlineMs, signal }: Deadline, args: unknown, run: (awaited: T) => R): Promise<Awaited<R>> {
    const { clock, maxCalls, maxBytes = Infinity, overloaded, tooLate } = this.#rules
    return new Promise((resolve, reject) => {
      if (this.size >= maxCalls || this.#bytes > maxBytes) return reject(overloaded(this.size, this.#bytes))
      const bytes = heldBytes(args)
      // Takes the call out of the queue, and settles it with what `outcome` returns or throws. Only the first `end`
      // counts.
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
   * Rejects the waiting calls, by default all of them.
   *
   * @param added a value that the getter `added` had earlier. Calls that were added after that moment keep waiting.
   */
  reject(error: unknown, added = this.#added): void {
    for (const { number, fail } of this.#waiters) if (number < added) fail(error)
  }
}
