/**
 * Ends the work of plugins' methods (client-methods.ts) when the store closes.
 *
 * A method may leave work behind, such as a lock that renews itself. It gets an abort signal, and can register a
 * cleanup with `onClose(fn, finish)`. For example, `finish` waits for a job of the application to end, and `fn` then
 * releases the job's lock. `close` has these steps:
 * 1. It aborts the signal.
 * 2. It waits for the calls in progress and the `finish` functions, for at most `shutdownMs`. Each `fn` starts as soon
 *    as its own `finish` has ended or that time is over, so one slow job does not delay the other cleanups.
 * 3. It waits for the `fn` functions, for at most `CLOSE_MS` more.
 *
 * | State    | Entered by             | `#closing` | Signal  | A new call is                            |
 * |----------|------------------------|------------|---------|------------------------------------------|
 * | open     |                        | unset      | live    | accepted, and `close` will wait for it   |
 * | closing  | `close`                | set        | aborted | accepted only while a tracked call runs  |
 * | aborted  | `abort` before `close` | unset      | aborted | refused. `close` then runs no cleanup.   |
 */
import { waitAtMost } from '../../core/base/time.ts'
import { ConcordError } from '../../core/errors.ts'
import { Bag } from '../helpers/bag.ts'
import { CallsInProgress } from '../helpers/calls-in-progress.ts'
import { stoppedError } from '../node/state-errors.ts'
import type { Clock } from '../ports.ts'

/**
 * How long the last step of `close` waits for all the `fn` functions of `onClose` together. Their writes cannot finish
 * while the cluster has no leader, and that must not hold up a shutdown.
 */
const CLOSE_MS = 2000

/** The two functions that a method has passed to `onClose`, wrapped so that they log errors and never reject. */
interface Cleanup {
  readonly run: () => Promise<void>
  readonly finish: (() => Promise<void>) | undefined
}

export class MethodShutdown {
  readonly #clock: Clock
  readonly #shutdownMs: number
  readonly #abort = new AbortController()
  readonly signal: AbortSignal = this.#abort.signal
  /** The calls that began before `close`, and have neither ended nor registered a cleanup. */
  readonly #trackedCalls = new CallsInProgress()
  readonly #cleanups = new Bag<Cleanup>()
  /** Set once `close` has begun. `result` is what every call of `close` returns. */
  #closing: { readonly result: Promise<void> | undefined } | undefined
  /** How long step 2 has taken. Written only by this class. */
  waitedMs = 0

  constructor(clock: Clock, shutdownMs: number) {
    this.#clock = clock
    this.#shutdownMs = shutdownMs
  }

  get hasTrackedCalls(): boolean {
    return this.#trackedCalls.size > 0
  }

  /** Refuses a call after the signal has aborted. */
  throwIfClosed(): void {
    // A call that `close` waits for may need another method to finish, and that call cannot be told from a new one.
    if (this.#closing !== undefined && this.hasTrackedCalls) return
    this.signal.throwIfAborted()
  }

  /**
   * Makes `close` wait for a call, unless `close` has begun already. Returns the function that ends this wait, which
   * may be called more than once.
   */
  trackCall(): () => void {
    let isTracked = this.#closing === undefined
    if (isTracked) this.#trackedCalls.begin()
    return () => {
      if (isTracked) this.#trackedCalls.end()
      isTracked = false
    }
  }

  /** Returns the function that removes the cleanup. */
  addCleanup(cleanup: Cleanup): () => void {
    return this.#cleanups.add(cleanup)
  }

  abort(cause?: unknown): void {
    this.#abort.abort(
      cause === undefined ? new ConcordError('STOPPED', 'the store has been closed') : stoppedError(cause),
    )
  }

  /**
   * Returns undefined if there is nothing to wait for, so that the store can stop synchronously. Takes care that the
   * listeners of the signal may unregister a cleanup, or call `close` again.
   */
  close(): Promise<void> | undefined {
    if (this.#closing !== undefined) return this.#closing.result
    if (this.signal.aborted) return undefined
    const cleanups = [...this.#cleanups]
    const hasWork = cleanups.length > 0 || this.hasTrackedCalls
    const cleanedUp = hasWork ? Promise.withResolvers<void>() : undefined
    // A listener's `close` must find the promise, or its caller would stop the store at once.
    this.#closing = { result: cleanedUp?.promise }
    this.abort()
    if (cleanedUp === undefined) return undefined
    cleanedUp.resolve(this.#cleanUp(cleanups))
    return cleanedUp.promise
  }

  /** Steps 2 and 3. */
  async #cleanUp(cleanups: readonly Cleanup[]): Promise<void> {
    const clock = this.#clock
    const startedMs = clock.monotonicMs()
    const jobs = cleanups.map(({ run, finish }) => ({ run, finishing: finish?.() }))
    const finishes = jobs.flatMap(({ finishing }) => finishing ?? [])
    const allWork = Promise.allSettled([this.#trackedCalls.idle(), ...finishes])
    const finishedOrOverdue = waitAtMost(clock, this.#shutdownMs, allWork)
    const runs = jobs.map(({ run, finishing }) =>
      finishing === undefined ? run() : Promise.race([finishing, finishedOrOverdue]).then(run),
    )
    await finishedOrOverdue
    this.waitedMs = Math.floor(clock.monotonicMs() - startedMs)

    // A call that was still in progress may have registered a cleanup during the wait.
    const startedCleanups = new Set(cleanups)
    const lateCleanups = [...this.#cleanups].filter((cleanup) => !startedCleanups.has(cleanup))
    for (const { run } of lateCleanups) runs.push(run())
    await waitAtMost(clock, CLOSE_MS, Promise.all(runs))
  }
}
