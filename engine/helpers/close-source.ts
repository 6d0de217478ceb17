/** Closes the async iterables that plugins hand to Concord, without a leak and without an error in the host's process. */

export const DONE = { done: true, value: undefined } as const

type NodeStream = { on(event: 'error', listener: () => void): unknown; destroy(): unknown }

/** Also recognizes the streams of libraries such as readable-stream. */
const isNodeStream = (source: object): source is NodeStream =>
  ['pipe', 'on', 'destroy'].every((name) => name in source)

/**
 * Wraps a stream of Node.js so that `return()` always closes it. Returns any other source as it is.
 *
 * The stream's own iterator does nothing before its first read. So an unread `createReadStream(file)` would keep its
 * file open, and would end the process if the file is missing. A reader of the wrapper still gets that error.
 */
export function closable<T>(source: AsyncIterable<T>): AsyncIterable<T> {
  if (!isNodeStream(source)) return source
  source.on('error', () => undefined)
  const chunks = source[Symbol.asyncIterator]()
  let isClosed = false
  const iterator: AsyncIterator<T> = {
    // `destroy` makes a pending read fail, but that is no fault of the stream.
    next: () => chunks.next().catch((error: unknown) => (isClosed ? DONE : Promise.reject(error))),
    async return() {
      isClosed = true
      source.destroy()
      return DONE
    },
  }
  return { [Symbol.asyncIterator]: () => iterator }
}

/**
 * Calls `return()`, which need not be async. It ignores an error, because no reader is left to receive it. It does not
 * wait, because a generator's `return()` first waits for the generator's current `await`.
 */
export function closeIterator(iterator: AsyncIterator<unknown> | undefined): void {
  new Promise((resolve) => resolve(iterator?.return?.())).catch(() => undefined)
}
