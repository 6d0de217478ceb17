/**
 * How much of a stream one request `next` may get. Its reader waits for the first page, which may have any size. Further
 * pages are pushed while they fit into the credit of the request. A request without a credit gets one page.
 */
import { describe } from '../../core/base/arguments.ts'
import { ConcordError } from '../../core/errors.ts'
import type { EncodedValue } from '../protocol/frames.ts'

/** Sends a page that does not end its request. Returns false, and sends nothing, if the client has to read first. */
export type Push = (id: number, records: readonly EncodedValue[]) => boolean

export class Credit {
  readonly #id: number
  readonly #push: Push
  #leftBytes: number
  #hasPushed = false

  /**
   * @param id of the request.
   * @param maxBytes the largest credit, as the node has announced it.
   * @param bytes the request's field `creditBytes`.
   * @throws `INVALID_ARGUMENT`
   */
  constructor(id: number, push: Push, maxBytes: number, bytes: unknown = 0) {
    if (typeof bytes !== 'number' || !Number.isInteger(bytes) || bytes < 0) {
      const text = `next: creditBytes: found ${describe(bytes)}, expected an integer of at least 0`
      throw new ConcordError('INVALID_ARGUMENT', text, { details: { field: 'creditBytes' } })
    }
    this.#id = id
    this.#push = push
    this.#leftBytes = Math.min(bytes, maxBytes)
  }

  /** Whether the request may get a page of this size. */
  covers(bytes: number): boolean {
    return !this.#hasPushed || bytes <= this.#leftBytes
  }

  /**
   * Pushes a page if the credit leaves room for another of its size. Otherwise it returns false, and the page has to be
   * sent as the answer, which ends the request.
   */
  push(records: readonly (EncodedValue | null)[], bytes: number): boolean {
    // Only the head of an answer can say that a record is undefined.
    if (2 * bytes > this.#leftBytes || records.includes(null)) return false
    this.#leftBytes -= bytes
    this.#hasPushed = true
    return this.#push(this.#id, records as readonly EncodedValue[])
  }
}
