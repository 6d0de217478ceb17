/** Converts a result or an error of `run` to a promise: calls of the store never throw synchronously. */
export function asPromise<R>(run: () => Promise<R> | R): Promise<R> {
  try {
    return Promise.resolve(run())
  } catch (error) {
    return Promise.reject(error)
  }
}
