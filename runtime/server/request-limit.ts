/**
 * Limits the requests that all clients of a node together have in flight, so that they do not use up the
 * node's capacity for waiting reads. Sessions that reach the limit wait, and continue in the order in which
 * they came.
 */

/** A client with this many requests in flight is busy. Busy clients leave half of the limit to the others. */
const BUSY_REQUESTS = 256

export class RequestLimit {
  readonly #max: number
  readonly #waiting = new Set<() => void>()
  readonly #busyWaiting = new Set<() => void>()
  #inFlight = 0
  /** Memory of the requests that wait in the queues of all clients. */
  waitingBytes = 0

  constructor(max: number) {
    this.#max = max
  }

  /** @param running the requests that the client has in flight. */
  isFullFor(running: number): boolean {
    return this.#inFlight >= (running < BUSY_REQUESTS ? this.#max : this.#max / 2)
  }

  begin(): void {
    this.#inFlight++
  }

  /** The session that has waited longest continues. If it is still blocked, it registers again. */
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
  }

  #wake(waiting: Set<() => void>, running: number): void {
    for (const onCapacity of waiting) {
      if (this.isFullFor(running)) return
      waiting.delete(onCapacity)
      onCapacity()
    }
  }
}
