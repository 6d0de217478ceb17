/**
 * Runs the calls that a transaction function makes on `tx`, and keeps their failures from being lost.
 *
 * The function may await a call late or never. Its calls still execute in the order in which it made them, and one at a
 * time, because two concurrent reads could see different revisions of the store. If a call fails and the function has
 * not handled the error, the run must not commit.
 */
import { ConcordError } from '../../../core/errors.ts'
import { type RejectionTracker, TrackedPromise } from './tracked-promise.ts'

/**
 * Thrown into a transaction function to interrupt a run that needs an old value when its snapshot is gone. The
 * transaction does not reject with this error. But it can escape from the function as an unhandled rejection, so the
 * message is written for that case.
 */
export const RERUN = new Error(
  'Concord interrupted a transaction function in order to run it again, because a key that it had read has changed, ' +
    'and the old values are gone: the client has reconnected, they took too much memory, or the history was compacted. ' +
    'If this error is an unhandled rejection, the function started a promise that uses tx, and did not await it at once. ' +
    'Await each such promise where you start it, or several together with "await Promise.all([…])".',
)

/**
 *   stage       meaning                                              next
 *   running     the function runs, and may make new calls            returned (`finish`), failed (`fail`)
 *   returned    calls that it did not await may still be executing   committing (`beginCommit`), failed
 *   committing  all calls have ended, and every failure was handled  none
 *   failed      the function threw, timed out or was aborted         none
 *
 * An interruption is no stage, because it can happen both before and after the function returns.
 */
type Stage = 'running' | 'returned' | 'committing' | 'failed'

export class CallQueue {
  #stage: Stage = 'running'
  #isInterrupted = false
  #allEnded: Promise<unknown> = Promise.resolve()
  /**
   * Each error comes with the promise through which the function may handle it. Without one, it prevents the commit.
   */
  readonly #failures: { readonly error: unknown; readonly promise?: TrackedPromise<unknown> }[] = []

  get isFunctionRunning(): boolean {
    return this.#stage === 'running'
  }

  /** Whether a call has needed a key that does not fit the snapshot. The function must then run again. */
  get isInterrupted(): boolean {
    return this.#isInterrupted
  }

  /**
   * Whether calls must throw `RERUN` to stop the function. A function that has already returned need not be stopped.
   * The error would then only cause an unhandled rejection in code such as `keys.forEach(async …)`.
   */
  get mustStopFunction(): boolean {
    return this.#isInterrupted && this.#stage !== 'returned'
  }

  /** Queues a call. `prepare` runs at once, and returns a function that runs when all earlier calls have ended. */
  add<R>(kind: 'read' | 'write', prepare: () => () => Promise<R>): Promise<R> {
    try {
      this.admit(kind)
      const result = this.#allEnded.then(prepare())
      this.#allEnded = result.catch(() => undefined)
      return new TrackedPromise(result, this.#track)
    } catch (error) {
      return new TrackedPromise(Promise.reject(error), this.#track)
    }
  }

  /** Lets a new call pass, or throws because the run was interrupted or has ended. */
  admit(kind: 'read' | 'write'): void {
    if (this.mustStopFunction) throw RERUN
    if (this.#stage === 'running') return
    const error = new ConcordError(
      'INVALID_ARGUMENT',
      'this transaction has ended; its methods may be used only inside it',
    )
    // A callback of the function came too late. The transaction must not commit the other writes without this one.
    if (kind === 'write' && this.#stage === 'returned') this.preventCommit(error)
    throw error
  }

  interrupt(): void {
    this.#isInterrupted = true
  }

  /** Makes `beginCommit` throw this error, even if the function handles it. */
  preventCommit(error: unknown): void {
    this.#failures.push({ error })
  }

  /** Notes that the function has returned. Resolves when the calls that it did not await have ended. */
  finish(): Promise<unknown> {
    if (this.#stage === 'running') this.#stage = 'returned'
    return this.#allEnded
  }

  /** Notes that the function has failed. Resolves when its calls have ended. */
  fail(): Promise<unknown> {
    this.#stage = 'failed'
    return this.#allEnded
  }

  /** Throws the first error that the function has not handled. */
  beginCommit(): void {
    const failure = this.#failures.find(({ promise }) => promise?.isHandled !== true)
    if (failure !== undefined) throw failure.error
    this.#stage = 'committing'
  }

  /** Records a call's rejection for `beginCommit`. After that it is too late, and the rejection is left to Node.js. */
  readonly #track: RejectionTracker = (promise, error) => {
    if (this.#stage === 'committing') return false
    this.#failures.push({ promise, error })
    return true
  }
}
