/**
 * The open streams of a node, which ends them when it closes. A reader may drop a stream without `return()`: the list does
 * not keep the stream and its resources from being garbage-collected.
 */
import type { Caller } from '../../../core/api/hook-events.ts'
import { closable, closeIterator } from '../../helpers/close-source.ts'
import { WeakBag } from '../../helpers/weak-bag.ts'
import type { Clock } from '../../ports.ts'
import type { OperationStream, StreamEnd } from './operation-stream.ts'

/** One stream on the list. */
interface Listed {
  readonly caller: Caller
  /** Must not reference the stream, which could then never be collected. */
  readonly dropped: ((end: StreamEnd) => void) | undefined
}

/**
 * The source of a stream, closed when the stream was dropped before its end. Must not reference the stream, so it
 * holds none of its closures.
 */
export class StreamSource {
  #iterator: AsyncIterator<unknown> | undefined
  readonly #ended: Listed['dropped']

  constructor(ended: Listed['dropped']) {
    this.#ended = ended
  }

  /** The same iterator each time. */
  from(source: AsyncIterable<unknown>): AsyncIterable<unknown> {
    const iterator = (this.#iterator = closable(source)[Symbol.asyncIterator]())
    return { [Symbol.asyncIterator]: () => iterator }
  }

  readonly dropped = (end: StreamEnd): void => {
    this.#ended?.(end)
    closeIterator(this.#iterator)
  }
}

export class OpenStreams {
  /** The node is stopping because the application has closed it, and not because it has failed. */
  isClosedByApplication = false
  readonly #listed: WeakBag<OperationStream, Listed>

  constructor(clock: Clock) {
    this.#listed = new WeakBag(clock, ({ dropped }) => dropped?.({ error: undefined, records: 0 }))
  }

  /**
   * Returns the function that takes the stream off the list.
   *
   * @param dropped called when the stream was dropped before its end, and collected.
   */
  add(stream: OperationStream, caller: Caller, dropped: Listed['dropped']): () => void {
    return this.#listed.add(stream, { caller, dropped })
  }

  end(error: unknown, isMeant: (caller: Caller) => boolean): void {
    for (const [stream, { caller }] of this.#listed) if (isMeant(caller)) stream.end(error)
  }
}
