/**
 * Limits the requests that all clients of a node together have in flight, so that they do not use up the
 * node's capacity for waiting reads. Sessions that reach the limit wait, and continue in the order in which
 * they came.
 */
export class RequestLimit {
  readonly #max: number
  readonly #waiting = new Set<() => void>()
  #inFlight = 0

  constructor(max: number) {
    this.#max = max
  }

  get isFull(): boolean {
    return this.#inFlight >= this.#max
  }

  begin(): void {
    this.#inFlight++
  }

  /** The session that has waited longest continues. If it is still blocked, it registers again. */
  end(): void {
    this.#inFlight--
    if (this.#waiting.size === 0) return
    for (const onCapacity of this.#waiting) {
      if (this.isFull) return
      this.#waiting.delete(onCapacity)
      onCapacity()
    }
  }

  /** Calls `onCapacity` when there may be capacity. */
  await(onCapacity: () => void): void {
    this.#waiting.add(onCapacity)
  }

  forget(onCapacity: () => void): void {
    this.#waiting.delete(onCapacity)
  }
}
