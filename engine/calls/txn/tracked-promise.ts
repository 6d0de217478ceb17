/**
 * The promise of a call on `tx`. A transaction function may await it late or never, so the transaction must learn of a rejection
 * that the function has not handled, which a plain promise reports only to the process.
 */

/** Told of each rejection. Returns true if it takes over the reporting, so that the process sees no unhandled rejection. */
export type RejectionTracker = (promise: TrackedPromise<unknown>, error: unknown) => boolean

/** Promises that are derived by `then`, `catch` and `finally` have the same tracker. */
export class TrackedPromise<T> extends Promise<T> {
  static override readonly [Symbol.species]: PromiseConstructor = Promise
  readonly #tracker: RejectionTracker
  /** Whether a rejection is passed on: to `await`, to a handler or to a derived promise. */
  isHandled = false

  constructor(work: Promise<T>, tracker: RejectionTracker) {
    super((resolve, reject) => {
      work.then(resolve, (error: unknown) => {
        if (tracker(this, error)) void super.then(undefined, () => {})
        reject(error)
      })
    })
    this.#tracker = tracker
  }

  // oxlint-disable-next-line unicorn/no-thenable -- it is a promise
  override then<A = T, B = never>(
    onValue?: ((value: T) => A | PromiseLike<A>) | null,
    onError?: ((error: unknown) => B | PromiseLike<B>) | null,
  ): Promise<A | B> {
    this.isHandled = true
    return new TrackedPromise(super.then(onValue, onError), this.#tracker)
  }
}
