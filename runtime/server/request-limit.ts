/**
 * Limits how many requests all clients of a node together have in flight (started, and not yet answered). Without this
 * limit, clients could use up the node's capacity for waiting reads. Each client's `RequestQueue` (request-queue.ts)
 * checks the limit before a request starts. If it is reached, the queue registers a callback here.
 *
 * A node has two such limits, one for normal and one for urgent requests. The request `next` does not count, and a
 * request with a large answer stops counting when that answer is queued for sending.
 *
 * A few busy clients must not shut out the others, so they may fill only half of the limit. With a limit of 16,384, a
 * client that has 256 or more requests in flight must wait once the total reaches 8,192. Other clients go on until it
 * reaches 16,384. When there is room again, the clients that are not busy are woken first, and each group is woken in
 * the order in which it began to wait.
 *
 * The bytes of the running writes have a limit too, because the node holds several copies of each. It holds up only
 * clients that have many bytes of writes running themselves.
 */
import { sizeOfQueue } from '../../engine/helpers/queue-sizes.ts'

/** A client with this many requests in flight is busy. Busy clients leave half of the limit to the others. */
const BUSY_REQUESTS = 256
/** A client whose running writes have fewer bytes may start a request, however much the others write. */
const OWN_WRITE_BYTES = 64 * 1024

export class RequestLimit {
  readonly #max: number
  readonly #waiting = new Set<() => void>()
  readonly #busyWaiting = new Set<() => void>()
  readonly #waitingWriters = new Set<() => void>()
  readonly #maxWriteBytes = sizeOfQueue('clientWrites')
  #inFlight = 0
  #writeBytes = 0
  /** The memory of the requests that wait in the queues that share this limit. The queues keep this sum up to date. */
  waitingBytes = 0
  /** Once `waitingBytes` reaches this, each client may have only a few waiting requests. */
  readonly maxWaitingBytes = sizeOfQueue('requests')

  constructor(max: number) {
    this.#max = max
  }

  /** Whether a client that has `running` requests in flight must wait before it starts another. */
  isFullFor(running: number): boolean {
    return this.#inFlight >= (running < BUSY_REQUESTS ? this.#max : this.#max / 2)
  }

  /** Whether a client whose running writes have `ownBytes` must wait before it starts another request. */
  isFullOfWrites(ownBytes: number): boolean {
    return ownBytes >= OWN_WRITE_BYTES && this.#writeBytes >= this.#maxWriteBytes
  }

  beginWrite(bytes: number): void {
    this.#writeBytes += bytes
  }

  /** Records the end of a write, and wakes waiting clients while there is room. */
  endWrite(bytes: number): void {
    this.#writeBytes -= bytes
    if (this.#waitingWriters.size === 0) return
    for (const onCapacity of this.#waitingWriters) {
      if (this.#writeBytes >= this.#maxWriteBytes) return
      this.#waitingWriters.delete(onCapacity)
      onCapacity()
    }
  }

  /** Calls `onCapacity` when the running writes are below their limit again. */
  awaitWrites(onCapacity: () => void): void {
    this.#waitingWriters.add(onCapacity)
  }

  begin(): void {
    this.#inFlight++
  }

  /**
   * Records the end of a request, and wakes waiting clients while there is room. A client that still cannot start its
   * requests because of this limit registers again.
   */
  end(): void {
    this.#inFlight--
    if (this.#waiting.size > 0) this.#wake(this.#waiting, 0)
    if (this.#busyWaiting.size > 0) this.#wake(this.#busyWaiting, BUSY_REQUESTS)
  }

  /** Calls `onCapacity` when there may be capacity for a client with `running` requests in flight. */
  await(onCapacity: () => void, running: number): void {
    const waiting = running < BUSY_REQUESTS ? this.#waiting : this.#busyWaiting
    waiting.add(onCapacity)
  }

  forget(onCapacity: () => void): void {
    this.#waiting.delete(onCapacity)
    this.#busyWaiting.delete(onCapacity)
    this.#waitingWriters.delete(onCapacity)
  }

  #wake(waiting: Set<() => void>, running: number): void {
    for (const onCapacity of waiting) {
      if (this.isFullFor(running)) return
      waiting.delete(onCapacity)
      onCapacity()
    }
  }
}
