/** Helpers for steps that are normally synchronous, and must then not cost a turn of the microtask queue. */

/** Calls `next` with a value at once, or with the result of a promise when that is ready. */
export function andThen<T, R>(step: T | Promise<T>, next: (value: T) => R | Promise<R>): R | Promise<R> {
  return step instanceof Promise ? step.then(next) : next(step)
}

/** Converts a result or an error of `run` to a promise: calls of the store never throw synchronously. */
export function asPromise<R>(run: () => Promise<R> | R): Promise<R> {
  try {
    return Promise.resolve(run())
  } catch (error) {
    return Promise.reject(error)
  }
}
