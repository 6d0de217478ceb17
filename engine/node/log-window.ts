/**
 * Decides how many bytes of its callers' commands a node may have "in flight": handed to the log, but not yet applied.
 * Nothing can pass a command that is in the log. So if a node handed over an import of 15 MB at once on links of 10
 * Mbit/s, the renewal of every lock would wait for 12 seconds. With the "window", the rest of the import stays in the
 * node's queue (proposals.ts), where a renewal can pass it.
 *
 * A "flight" is a group of commands that are handed over together. After each flight, the window is resized so that a
 * full one would take a certain time, the "aim". On a narrow link, the aim is the time of a small flight plus 750 ms.
 *
 * Part of a flight's time does not depend on its size, as with a distant leader, a slow disk or a busy event loop. That
 * part is the "latency". A smaller window cannot shorten it, and would only cost throughput. So the aim grows with it.
 */

/** How much longer a command may take because others are in flight before it. */
const DELAY_MS = 750
/**
 * A slow disk or a busy event loop works in rounds, and a command may just miss a round at each member that it passes.
 * It then takes up to this many times the latency, however little is in flight. So that time is always granted.
 */
const LATENCIES = 3
/** A write that makes the log grow needs up to this many times the disk operations of a small one. */
const LARGE_WRITE_COST = 3
/** A flight up to this size is so small that all its time is latency. */
const SMALL_BYTES = 16 * 1024
/** The window is at most this many times the amount that was measured last. */
const GROWTH = 8
/**
 * A queue of up to this many windows is handed over whole. It delays a renewal only once, and a steady load then does not
 * pile up behind a window that was estimated too small.
 */
const SHORT_QUEUE_WINDOWS = 2
/** A late flight casts doubt on the latency if it has less than this share of the bytes of an earlier late one. */
const CLEARLY_SMALLER = 3 / 4
/** The least window, with which a burst begins. */
export const LEAST_WINDOW_BYTES = 256 * 1024
/** The least window of a cluster's only voter, whose commands cross no link. */
export const LEAST_LOCAL_WINDOW_BYTES = 4 * 1024 * 1024

/** Commands that were handed to the log together. */
export interface Flight {
  readonly startedMs: number
  /** All that was in flight then, these commands included. */
  readonly bytes: number
  /** The least window would have let them through too. */
  readonly isLeast: boolean
  /** Nothing else was in flight. */
  readonly isAlone: boolean
}

export class LogWindow {
  readonly nowMs: () => number
  #measuredBytes = 0
  /** The last flight with `isLeast`. */
  #least = { bytes: 0, tookMs: 0 }
  /** How long the quickest flight since then has taken, that one included. */
  #quickestMs = 0
  /** The part of a flight's time that does not depend on its size. */
  #latencyMs = 0
  /** The largest of the latest flights that have all taken longer than the aim. It is 0 if the last one was in time. */
  #largestLateBytes = 0
  /**
   * A smaller flight was late too, so the latency may have risen. Only a flight of the least window can show that.
   * Shrinking to that size step by step would take many slow flights, and a steady load would pile up meanwhile.
   */
  #isLatencyInDoubt = false

  constructor(nowMs: () => number) {
    this.nowMs = nowMs
  }

  /**
   * The size of the window, if it is not to be below `leastBytes`.
   *
   * @param queuedBytes all commands that are not applied yet, whether they are in flight or wait.
   */
  bytes(leastBytes: number, queuedBytes: number): number {
    const bytes = Math.max(leastBytes, this.#measuredBytes)
    if (queuedBytes <= SHORT_QUEUE_WINDOWS * bytes) return Infinity
    return this.#isLatencyInDoubt ? leastBytes : bytes
  }

  /** Called when the last command of a flight has been applied. */
  ended(flight: Flight): void {
    const { startedMs, bytes, isLeast, isAlone } = flight
    const tookMs = this.nowMs() - startedMs
    if (isLeast) this.#least = { bytes, tookMs }
    if (isLeast || tookMs < this.#quickestMs) this.#quickestMs = tookMs
    if (bytes <= SMALL_BYTES) this.#latencyMs = LARGE_WRITE_COST * tookMs
    else if (!isLeast) this.#latencyMs = Math.max(this.#latencyMs, this.#latencyShownBy(flight, tookMs))
    // An earlier flight may have been slow by chance.
    const latencyMs = Math.min(this.#latencyMs, this.#quickestMs)
    const aimMs = Math.max(LATENCIES * latencyMs, this.#quickestMs) + DELAY_MS
    this.#largestLateBytes = tookMs > aimMs ? Math.max(this.#largestLateBytes, bytes) : 0
    this.#isLatencyInDoubt = bytes < CLEARLY_SMALLER * this.#largestLateBytes
    const estimatedBytes = bytes * Math.min(GROWTH, aimMs / tookMs)
    // An estimate is too high if the commands before the flight had nearly arrived, so it counts only half.
    this.#measuredBytes = isAlone ? estimatedBytes : (estimatedBytes + this.#measuredBytes) / 2
  }

  /** Estimates the latency by comparing a larger flight with the least one, because a burst has no small writes. */
  #latencyShownBy({ bytes, isAlone }: Flight, tookMs: number): number {
    const least = this.#least
    const addedBytesShare = bytes / least.bytes - 1
    const addedTimeShare = tookMs / least.tookMs - 1
    const tookHardlyLonger = addedBytesShare > 0.1 && addedTimeShare < addedBytesShare / 4
    if (isAlone && tookHardlyLonger) return least.tookMs
    // Suppose that this flight moved 600 KB a second, and the least one took 1.5 s for 300 KB. Its bytes then needed at
    // most 0.5 s, so the other second was latency.
    return least.tookMs - (least.bytes * tookMs) / bytes
  }
}
