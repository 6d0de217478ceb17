/**
 * Estimates how soon a backlog of requests can be sent at best. Calls are refused by this estimate, so it is optimistic: it takes
 * the fastest of several measurements, which a stall does not change, and allows for a node that becomes much faster.
 */

/** Measurements before there is an estimate. */
const MIN_SAMPLES = 3
/** The node may become this many times faster: its code is compiled, or other load ends. */
const SPEED_UP = 4

export class DrainRate {
  readonly #sampleBytes: number
  #bytes = 0
  /** Undefined during the first sample, which is not used: it may be sent on one batch of answers, without a round trip. */
  #sinceMs: number | undefined
  #samples = 0
  #leastMsPerByte = Infinity

  /** @param sampleBytes the size of the window. */
  constructor(sampleBytes: number) {
    this.#sampleBytes = sampleBytes
  }

  /** A request of the backlog is sent. Returns whether there is a new estimate. */
  sent(bytes: number, nowMs: number): boolean {
    this.#bytes += bytes
    if (this.#bytes < this.#sampleBytes) return false
    if (this.#sinceMs !== undefined) {
      this.#samples++
      this.#leastMsPerByte = Math.min(this.#leastMsPerByte, (nowMs - this.#sinceMs) / this.#bytes)
    }
    this.#sinceMs = nowMs
    this.#bytes = 0
    return this.#samples >= MIN_SAMPLES
  }

  /** The least time in which this many bytes are sent; 0 without an estimate. */
  leastMsFor(bytes: number): number {
    return this.#samples < MIN_SAMPLES ? 0 : (bytes * this.#leastMsPerByte) / SPEED_UP
  }
}
