/**
 * Ends the work of plugins' methods (client-methods.ts) when the store closes.
 *
 * A method may leave work behind, such as a lock that renews itself. It gets an abort signal, and can register a
 * cleanup with `onClose(fn, finish)`. For example, `finish` waits for a job of the application to end, and `fn` then
 * releases the job's lock. `close` has these steps:
 * 1. It aborts the signal.
 * 2. It waits for the calls in progress and the `finish` functions, for at most `shutdownMs`. Each `fn` starts as soon
 *    as its own `finish` has ended or that time is over, so one slow job does not delay the other cleanups.
 * 3. It waits for the calls that began during step 2, such as a `publish` that a job has not awaited. Steps 2 and 3
 *    share `shutdownMs`. Later calls are not waited for, or steady traffic would always use up that time.
 * 4. It waits for the `fn` functions, for at most `CLOSE_MS` more.
 *
 * New calls are accepted until the last step has ended, because the work that `close` waits for may need them. A method
 * that would open something lasting, such as a schedule, sees the aborted signal and refuses by itself.
 *
 * If `abort` comes before `close`, new calls are refused at once, and `close` runs no cleanup.
 */
import { waitAtMost } from '../../core/base/time.ts'
import { ConcordError } from '../../core/errors.ts'
import { stopAwaitingCaller } from '../helpers/awaited-handler.ts'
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

/** `finishing`, `draining` and `cleaning` are the steps 2, 3 and 4 of `close`. */
type Stage = 'open' | 'finishing' | 'draining' | 'cleaning' | 'closed'

export class MethodShutdown {
  readonly #clock: Clock
  readonly #shutdownMs: number
  readonly #abort = new AbortController()
  readonly signal: AbortSignal = this.#abort.signal
  /** The calls that began before `close`, and have neither ended nor registered a cleanup. */
  readonly #trackedCalls = new CallsInProgress()
  /** The same for the calls that began during step 2. */
  readonly #lateCalls = new CallsInProgress()
  readonly #cleanups = new Bag<Cleanup>()
  readonly #runningCleanups = new CallsInProgress()
  #stage: Stage = 'open'
  /** What every call of `close` returns. */
  #closed: Promise<void> | undefined
  #isNodeRunning: (() => boolean) | undefined
  /** How long steps 2 and 3 have taken. Written only by this class. */
  waitedMs = 0

  constructor(clock: Clock, shutdownMs: number) {
    this.#clock = clock
    this.#shutdownMs = shutdownMs
  }

  get hasTrackedCalls(): boolean {
    return this.#trackedCalls.size > 0
  }

  /** Refuses a call after the signal has aborted, unless `close` is still waiting. */
  throwIfClosed(): void {
    if (this.#stage === 'closed' && this.#isNodeRunning?.() === true) return
    if (this.#stage === 'open' || this.#stage === 'closed') this.signal.throwIfAborted()
  }

  /**
   * Makes `close` wait for a call, unless step 2 is over. Returns the function that ends this wait, which may be called
   * more than once.
   */
  trackCall(): () => void {
    let calls: CallsInProgress | undefined
    if (this.#stage === 'open') calls = this.#trackedCalls
    if (this.#stage === 'finishing') calls = this.#lateCalls
    calls?.begin()
    return () => {
      calls?.end()
      calls = undefined
    }
  }

  /** Returns the function that removes the cleanup. */
  addCleanup(cleanup: Cleanup): () => void {
    if (this.#stage !== 'cleaning') return this.#cleanups.add(cleanup)
    // The other cleanups have started already. Start this one as soon as its method has got the returned function.
    let isRemoved = false
    this.#awaitCleanup(Promise.resolve().then(() => (isRemoved ? undefined : cleanup.run())))
    return () => void (isRemoved = true)
  }

  abort(cause?: unknown): void {
    this.#abort.abort(
      cause === undefined ? new ConcordError('STOPPED', 'the store has been closed') : stoppedError(cause),
    )
  }

  /**
   * Returns undefined if there is nothing to wait for, so that the store can stop synchronously. Takes care that the
   * listeners of the signal may unregister a cleanup, or call `close` again.
   *
   * Every call of `db.close()` must get here, not only the first. It may come from a handler that the first waits for.
   *
   * @param isNodeRunning while this returns true, calls are accepted even after the last step. A node may still wait
   *   for a job of another `MethodRunner`, or for the handover of its vote.
   */
  close(isNodeRunning?: () => boolean): Promise<void> | undefined {
    stopAwaitingCaller(this.signal)
    if (this.signal.aborted) return this.#closed
    this.#isNodeRunning = isNodeRunning
    const cleanups = [...this.#cleanups]
    const hasWork = cleanups.length > 0 || this.hasTrackedCalls
    const cleanedUp = hasWork ? Promise.withResolvers<void>() : undefined
    // A listener's `close` must find the promise, or its caller would stop the store at once.
    this.#closed = cleanedUp?.promise
    this.#stage = hasWork ? 'finishing' : 'closed'
    this.abort()
    cleanedUp?.resolve(this.#cleanUp(cleanups))
    return this.#closed
  }

  /** Steps 2 to 4. */
  async #cleanUp(cleanups: readonly Cleanup[]): Promise<void> {
    const clock = this.#clock
    const startedMs = clock.monotonicMs()
    const jobs = cleanups.map(({ run, finish }) => ({ run, finishing: finish?.() }))
    const finishes = jobs.flatMap(({ finishing }) => finishing ?? [])
    const finishedOrOverdue = waitAtMost(clock, this.#shutdownMs, this.#finishAndDrain(finishes))
    for (const { run, finishing } of jobs)
      this.#awaitCleanup(
        finishing === undefined ? run() : Promise.race([finishing, finishedOrOverdue]).then(run),
      )
    await finishedOrOverdue
    this.waitedMs = Math.floor(clock.monotonicMs() - startedMs)

    this.#stage = 'cleaning'
    // A call may have registered a cleanup during the wait.
    const startedCleanups = new Set(cleanups)
    const lateCleanups = [...this.#cleanups].filter((cleanup) => !startedCleanups.has(cleanup))
    for (const { run } of lateCleanups) this.#awaitCleanup(run())
    await waitAtMost(clock, CLOSE_MS, this.#runningCleanups.idle())
    this.#stage = 'closed'
  }

  /** Steps 2 and 3, without their time limit. */
  async #finishAndDrain(finishes: readonly Promise<void>[]): Promise<void> {
    await Promise.all([this.#trackedCalls.idle(), ...finishes])
    if (this.#stage === 'finishing') this.#stage = 'draining'
    await this.#lateCalls.idle()
  }

  #awaitCleanup(running: Promise<void>): void {
    this.#runningCleanups.begin()
    void running.then(() => this.#runningCleanups.end())
  }
}
