/**
 * Keeps one kind of request from waiting behind a burst of another kind.
 *
 * Most requests pass through a window, which limits the bytes of the requests that are sent but not answered, and
 * queues further requests until there is room. Reads, writes and urgent operations (such as the renewal of a lock) each
 * have their own window, so that none waits behind a burst of the others. Over TCP, a request that has passed its
 * window may still wait in the outbox for room on the link. An urgent operation overtakes it there too.
 */
import { type NodeHello, offeredFor, usesIteratorOrLocks } from '../protocol/messages.ts'
import type { Outbox } from '../protocol/outbox.ts'
import { type ClientRequest, lostConnection } from './request.ts'
import { SendWindow, type Unsent, WINDOW_BYTES } from './send-window.ts'

export class RequestWindows {
  readonly #reads: SendWindow
  readonly #writes: SendWindow
  readonly #urgent: SendWindow
  /** In the order in which they may send. */
  readonly all: readonly SendWindow[]

  /** @param refuse gets each request that leaves a queue without being sent. */
  constructor(refuse: (unsent: Unsent, error: Error) => void) {
    this.#reads = new SendWindow(refuse)
    this.#writes = new SendWindow(refuse)
    this.#urgent = new SendWindow(refuse)
    this.all = [this.#urgent, this.#writes, this.#reads]
  }

  /** The number of requests that wait. */
  get size(): number {
    return this.all.reduce((sum, { size }) => sum + size, 0)
  }

  /**
   * Chooses the window for a request. An operation of a plugin is urgent if it declares that it `passes` all waiting
   * calls, or that it passes reads and no write is waiting. Returns undefined for the requests that bypass the windows:
   * - A request without a deadline, because it could keep its room in a window for ever.
   * - A resumable stream, such as a watch. It begins when its request arrives, so it would miss later writes if they
   *   overtook it.
   * - A request that reads or closes an iterator, or frees a transaction's locks. Other requests may be waiting on the
   *   node for what it frees.
   */
  choose({ head, isWrite, deadlineMs }: ClientRequest, hello: NodeHello): SendWindow | undefined {
    if (deadlineMs === Infinity) return undefined
    const offered = offeredFor(head, hello)
    const passes = offered?.passes
    if (passes === 'all' || (passes === 'reads' && this.#writes.size === 0)) return this.#urgent
    if (isWrite || head.followsWrites === true) return this.#writes
    return usesIteratorOrLocks(head.method) || offered?.isResumable === true ? undefined : this.#reads
  }

  /**
   * Returns how much a sent frame counts in its window. If the node has little memory, the frame of a write counts
   * several times. The window then holds fewer large writes, but nearly as many small ones.
   */
  countedBytes(frameBytes: number, window: SendWindow | undefined, hello: NodeHello): number {
    if (window !== this.#writes) return frameBytes
    return Math.ceil(frameBytes * (WINDOW_BYTES / (hello.writeWindowBytes ?? WINDOW_BYTES)))
  }

  /**
   * Returns the unsent bytes that are ahead of a new request. The request is refused if they are too many. A
   * request that is meant to overtake a burst must not be refused because of it. So for an urgent request, only the
   * queue of its own window counts. Nothing counts for a request that uses an iterator or frees a transaction's locks.
   * What the pacer holds does not count against a window's queue, because the window has made room for it.
   */
  bytesBefore({ head }: ClientRequest, window: SendWindow | undefined, outbox: Outbox): number {
    const { unsentBytes, heldBytes } = outbox
    if (window === undefined) return usesIteratorOrLocks(head.method) ? 0 : unsentBytes
    return window.waitingBytes + (window === this.#urgent ? 0 : unsentBytes - heldBytes)
  }

  /** Refuses the requests that cannot be sent in time any more. Returns the time at which the next one is due. */
  refuseDue(nowMs: number): number {
    return Math.min(...this.all.map((window) => window.refuseDue(nowMs)))
  }

  refuseWrites(newCause: () => Error): void {
    this.#writes.refuseAll((request) => lostConnection(request, newCause(), 'not-applied'))
  }

  refuseAll(cause: Error): void {
    for (const window of this.all)
      window.refuseAll((request) => lostConnection(request, cause, 'not-applied'))
  }
}
