/** The libraries for sessions call their stores with callbacks, whereas Concord returns promises. */

/** A callback of a store, as the libraries pass it. */
export type Callback<T = undefined> = (error?: unknown, result?: T) => void

/**
 * Passes the result or error of `work` to `callback`, once. If there is no callback, an error becomes a process
 * warning, because a logout must not fail silently. An error that the callback throws becomes a warning too, because it
 * would otherwise end the process.
 */
export function settle<T>(work: Promise<T>, callback: Callback<T> | undefined): void {
  work
    .then(
      (result) => callback?.(null, result),
      (error: Error) => (callback === undefined ? warn(error) : callback(error)),
    )
    .catch(warn)
}

const warn = (error: unknown): void => process.emitWarning(error instanceof Error ? error : String(error))
