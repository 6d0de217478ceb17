/** Type guards that also hold for objects of other libraries and realms. */

/** Whether a value is a promise of any implementation. */
export const isThenable = (found: unknown): found is PromiseLike<unknown> =>
  typeof found === 'object' && found !== null && typeof (found as { then?: unknown }).then === 'function'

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
export const isAsyncIterable = (found: unknown): found is AsyncIterable<unknown> =>
  typeof found === 'object' && found !== null && Symbol.asyncIterator in found
