/** Type guards that also hold for objects of other libraries and realms. */

/** Whether a value is a promise of any implementation. */
export const isThenable = (value: unknown): value is PromiseLike<unknown> =>
  typeof value === 'object' && value !== null && typeof (value as { then?: unknown }).then === 'function'

/**
 * Whether a value can hold the options of a call: an object literal, or an instance of an ordinary class. A promise,
 * Date, RegExp, Map or AbortSignal has no fields of its own, so it would otherwise pass for empty options.
 */
export function isOptionsObject(value: unknown): value is Record<string, unknown> {
  if (typeof value !== 'object' || value === null) return false
  if (Object.getPrototypeOf(value) === Object.prototype) return true
  return Object.prototype.toString.call(value) === '[object Object]' && !isThenable(value)
}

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

/** Whether a value is an `AbortSignal`. Checks the fields, not the class, because jsdom has its own `AbortSignal`. */
export function isSignal(value: unknown): boolean {
  const { aborted, addEventListener } = Object(value) as Partial<AbortSignal>
  return typeof aborted === 'boolean' && typeof addEventListener === 'function'
}
