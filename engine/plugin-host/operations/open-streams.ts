/**
 * The open streams of a node, which ends them when it closes. A reader may drop a stream without `return()`: the list does
 * not keep the stream and its resources from being garbage-collected.
 */
import type { Caller } from '../../../core/api/hook-events.ts'
import { closable, closeIterator } from '../../helpers/close-source.ts'
import type { OperationStream, StreamEnd } from './operation-stream.ts'

/** One stream on the list. */
interface Listed {
  readonly stream: WeakRef<OperationStream>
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
  readonly #listed = new Map<WeakKey, Listed>()
  readonly #collected = new FinalizationRegistry<WeakKey>((id) => {
    const listed = this.#listed.get(id)
    this.#listed.delete(id)
    listed?.dropped?.({ error: undefined, records: 0 })
  })

  /**
   * @param id identifies the stream for `delete`; must not reference it.
   * @param dropped called when the stream was dropped before its end, and collected.
   */
  add(id: WeakKey, stream: OperationStream, caller: Caller, dropped: Listed['dropped']): void {
    this.#listed.set(id, { stream: new WeakRef(stream), caller, dropped })
    this.#collected.register(stream, id, id)
  }

  delete(id: WeakKey): void {
    if (this.#listed.delete(id)) this.#collected.unregister(id)
  }

  end(error: unknown, isMeant: (caller: Caller) => boolean): void {
    for (const { stream, caller } of this.#listed.values()) if (isMeant(caller)) stream.deref()?.end(error)
  }
}
