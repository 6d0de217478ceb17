/**
 * Keeps new subscriptions from starving the existing ones. A feed (feed.ts) has to reopen its stream for a "newcomer":
 * a subscriber that needs other channels or older messages. Over a far link or in a busy application, a stream takes a
 * while to open. If each newcomer ended the stream at once, and they came faster than that, no stream would ever
 * deliver a message.
 *
 * So the newcomers wait until the stream has had time to work. If it took 100 ms to open, it stays for another 300 ms.
 * The next stream goes back for the newcomers, so they miss nothing.
 */
import type { Clock, Timer } from '../../../engine/plugin.ts'
import type { Subscriber } from './subscriber.ts'

/** A stream stays this many times as long as it took to open. */
const STAY_FACTOR = 3
/** Bounds the stay of a stream whose opening has had to wait for the end of an outage. */
const MAX_STAY_MS = 3000

/** The subscribers that wait for the end of one stream. */
export class Newcomers {
  readonly #subscribers = new Set<Subscriber>()
  readonly #clock: Clock
  readonly #reopen: () => void
  readonly #requestedMs: number
  /** Until when the stream stays. Undefined while it is opening. */
  #staysUntilMs: number | undefined
  #timer: Timer

  /** Create it when the stream is requested. `reopen` is called once the stream may end, if a newcomer waits. */
  constructor(clock: Clock, reopen: () => void) {
    this.#clock = clock
    this.#reopen = reopen
    this.#requestedMs = clock.monotonicMs()
  }

  has(subscriber: Subscriber): boolean {
    return this.#subscribers.has(subscriber)
  }

  add(subscriber: Subscriber): void {
    this.#subscribers.add(subscriber)
    this.#scheduleReopening()
  }

  delete(subscriber: Subscriber): void {
    this.#subscribers.delete(subscriber)
    if (this.#subscribers.size === 0) this.cancel()
  }

  /** Notes that the stream has delivered a record. The first record shows that it is open. */
  noteRecord(): void {
    if (this.#staysUntilMs !== undefined) return
    const nowMs = this.#clock.monotonicMs()
    this.#staysUntilMs = nowMs + Math.min(MAX_STAY_MS, STAY_FACTOR * (nowMs - this.#requestedMs))
    this.#scheduleReopening()
  }

  /** Cancels the planned call of `reopen`. */
  cancel(): void {
    this.#clock.cancel(this.#timer)
    this.#timer = undefined
  }

  #scheduleReopening(): void {
    if (this.#staysUntilMs === undefined || this.#subscribers.size === 0 || this.#timer !== undefined) return
    const leftMs = this.#staysUntilMs - this.#clock.monotonicMs()
    if (leftMs <= 0) this.#reopen()
    else this.#timer = this.#clock.after(leftMs, this.#reopen, { keepAlive: false })
  }
}
