/**
 * Decides how many bytes one side of a connection may have "in transit": written to the socket, but not yet confirmed
 * by a receipt from the other side. `Pacer` (pacer.ts) holds further frames back.
 *
 * Nothing can overtake or recall the bytes in transit, so they should be few. But the link must not run empty. So the
 * limit is three times what the other side has confirmed in the busiest 250 ms of the last second or two. On a full
 * link, that is what the link carries in 750 ms: about 1 MB at 10 Mbit/s.
 *
 * If the limit is too low, as at the start of a burst, or for a distant or busy receiver, the receipts for all bytes in
 * transit arrive close together. The limit then triples with each round trip, which is faster than TCP itself speeds up.
 */
import type { Clock } from '../../engine/ports.ts'

/** A side sends a receipt whenever its count of received bytes has passed a multiple of this. */
const RECEIPT_BYTES = 16 * 1024
/** The limit on the slowest links. It exceeds `RECEIPT_BYTES`, so a sender at the limit always gets a receipt. */
const MIN_BYTES = 64 * 1024
/** The limit on a link that has been idle. */
const INITIAL_BYTES = 128 * 1024
const SAMPLE_MS = 250
/** The limit, in samples. A higher factor would make the queue too long after a pause of either process. */
const GAIN = 3
/**
 * The most that may be in transit beyond what the round trip needs, in case a fast link suddenly becomes slow. Node.js
 * reads no more from a socket in one pass of the event loop, so a longer queue would gain nothing.
 */
const MAX_QUEUE_BYTES = 2 * 1024 * 1024
/** A sample counts for one to two periods of this length. */
const PERIOD_MS = 1000
/** After this time without traffic, the link's speed counts as unknown. */
const IDLE_MS = 2000

/** The number of receipts that this many bytes cause at most. */
export const receiptsFor = (bytes: number): number => Math.floor(bytes / RECEIPT_BYTES)

/** The most bytes that were recently confirmed within `SAMPLE_MS`. */
class BusiestSample {
  #sample = { sinceMs: -Infinity, bytes: 0 }
  #period = { sinceMs: -Infinity, mostBytes: INITIAL_BYTES / GAIN }
  #previousMostBytes = 0

  get bytes(): number {
    return Math.max(this.#period.mostBytes, this.#previousMostBytes)
  }

  add(bytes: number, nowMs: number): void {
    if (nowMs - this.#sample.sinceMs >= SAMPLE_MS) this.#sample = { sinceMs: nowMs, bytes: 0 }
    if (nowMs - this.#period.sinceMs >= PERIOD_MS) {
      this.#previousMostBytes = this.#period.mostBytes
      this.#period = { sinceMs: nowMs, mostBytes: 0 }
    }
    this.#sample.bytes += bytes
    this.#period.mostBytes = Math.max(this.#period.mostBytes, this.#sample.bytes)
  }
}

export class LinkWindow {
  readonly #clock: Clock
  #sentBytes: number
  #confirmedBytes = 0
  #confirmedAtMs = -Infinity
  #busiest = new BusiestSample()
  #roundTripMs = 0
  /** When bytes that cause a receipt were written to an empty link. The next receipt then shows the round trip. */
  #probedAtMs: number | undefined

  /** @param sentBytes what this side has written to the socket so far. */
  constructor(clock: Clock, sentBytes: number) {
    this.#clock = clock
    this.#sentBytes = sentBytes
  }

  /** How many bytes the other side has confirmed since the connection began. */
  get confirmedBytes(): number {
    return this.#confirmedBytes
  }

  get bytesInTransit(): number {
    return this.#sentBytes - this.#confirmedBytes
  }

  get limitBytes(): number {
    const measuredBytes = GAIN * this.#busiest.bytes
    const maxBytes = MAX_QUEUE_BYTES + (measuredBytes * this.#roundTripMs) / SAMPLE_MS
    return Math.floor(Math.max(MIN_BYTES, Math.min(measuredBytes, maxBytes)))
  }

  /** How many more bytes may be written now. Negative if the limit is exceeded. */
  get roomBytes(): number {
    return this.limitBytes - this.bytesInTransit
  }

  get #awaitsReceipt(): boolean {
    return receiptsFor(this.#sentBytes) > receiptsFor(this.#confirmedBytes)
  }

  hasRoomFor(bytes: number): boolean {
    if (this.bytesInTransit + bytes <= MIN_BYTES) return true
    this.#forgetSpeedIfIdle()
    return bytes <= this.roomBytes
  }

  /** Records bytes that were written to the socket. */
  sent(bytes: number): void {
    const causesReceipt = receiptsFor(this.#sentBytes + bytes) > receiptsFor(this.#sentBytes)
    if (causesReceipt && !this.#awaitsReceipt) {
      this.#forgetSpeedIfIdle()
      this.#probedAtMs = this.#clock.monotonicMs()
    }
    this.#sentBytes += bytes
  }

  /** Records a receipt, which says how many bytes the other side has received in total. */
  confirm(totalBytes: number): void {
    const bytes = Math.min(totalBytes, this.#sentBytes) - this.#confirmedBytes
    if (bytes <= 0) return
    const nowMs = this.#clock.monotonicMs()
    this.#confirmedBytes += bytes
    this.#confirmedAtMs = nowMs
    this.#busiest.add(bytes, nowMs)
    if (this.#probedAtMs !== undefined) this.#roundTripMs = nowMs - this.#probedAtMs
    this.#probedAtMs = undefined
  }

  #forgetSpeedIfIdle(): void {
    const isIdle = !this.#awaitsReceipt && this.#clock.monotonicMs() - this.#confirmedAtMs >= IDLE_MS
    if (isIdle) this.#busiest = new BusiestSample()
  }
}
