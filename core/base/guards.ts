/** Type guards that also hold for objects of other libraries and realms. */

/** Whether a value is a promise of any implementation. */
export const isThenable = (value: unknown): value is PromiseLike<unknown> =>
  typeof value === 'object' && value !== null && typeof (value as { then?: unknown }).then === 'function'

/**
 * For the result of a function that has to be synchronous: whether it is a promise. Nothing waits for that promise, so its
 * rejection is handled here, or it would end the process.
 */
export function discardPromise(returned: unknown): boolean {
  if (!isThenable(returned)) return false
  returned.then(undefined, () => {})
  return true
}

/** Whether `for await` can iterate a value asynchronously. */
export const isAsyncIterable = (value: unknown): value is AsyncIterable<unknown> =>
  typeof value === 'object' && value !== null && Symbol.asyncIterator in value
