import { closable, DONE } from './close-source.ts'

/**
 * A stream that a generator makes from another stream, such as the lines of a response. It closes the source as soon
 * as the reader leaves. A generator alone would keep the source open: its `return()` runs no code if it was never
 * read, and has to wait while the generator waits for its source.
 *
 * ```ts
 * const lines = derivedStream(batches, async function* (source) {
 *   for await (const batch of source) yield `${JSON.stringify(batch)}\n`
 * })
 * ```
 *
 * @param source Read only by `records`; its `return()` is called at most once.
 * @param records Called immediately; runs when the first record is requested. It gets `source`, to be read once.
 * @returns a stream that can be read once.
 */
export function derivedStream<T, R>(
  source: AsyncIterable<T>,
  records: (source: AsyncIterable<T>) => AsyncGenerator<R, void, undefined>,
): AsyncIterable<R> {
  const iterator = closable(source)[Symbol.asyncIterator]()
  let closing: Promise<typeof DONE> | undefined
  const close = async (): Promise<typeof DONE> => {
    await iterator.return?.()
    return DONE
  }
  const closeOnce = (): Promise<typeof DONE> => (closing ??= close())
  const derived = records({
    [Symbol.asyncIterator]: () => ({ next: () => iterator.next(), return: closeOnce }),
  })
  const leave = async (): Promise<typeof DONE> => {
    // Not awaited: it resolves only after the source has responded to a pending read.
    derived.return().catch(() => undefined)
    return closeOnce()
  }
  return { [Symbol.asyncIterator]: () => ({ next: () => derived.next(), return: leave }) }
}
