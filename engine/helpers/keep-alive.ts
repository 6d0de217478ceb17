/** Keeps the process alive while callers wait without a time limit. One timer serves all callers on a clock. */
import type { Clock, Timer } from '../../core/base/time.ts'

const RENEW_MS = 2 ** 31 - 1

const keepAlives = new WeakMap<Clock, KeepAlive>()

export class KeepAlive {
  readonly #clock: Clock
  #callers = 0
  #timer: Timer
  #hasTimer = false
  #isCheckScheduled = false

  private constructor(clock: Clock) {
    this.#clock = clock
  }

  static of(clock: Clock): KeepAlive {
    return keepAlives.getOrInsertComputed(clock, () => new KeepAlive(clock))
  }

  add(): void {
    this.#callers++
    if (!this.#hasTimer) this.#renew()
  }

  remove(): void {
    this.#callers--
    this.#cancelIfUnused()
  }

  /**
   * Like `remove`, but keeps the timer for a moment. A loop usually waits again at once, and a new timer would cost more
   * than reading a record.
   */
  removeSoon(): void {
    if (--this.#callers > 0 || this.#isCheckScheduled) return
    this.#isCheckScheduled = true
    this.#clock.soon(() => {
      this.#isCheckScheduled = false
      this.#cancelIfUnused()
    })
  }

  #cancelIfUnused(): void {
    if (this.#callers > 0) return
    this.#clock.cancel(this.#timer)
    this.#timer = undefined
    this.#hasTimer = false
  }

  #renew(): void {
    this.#hasTimer = true
    this.#timer = this.#clock.after(RENEW_MS, () => this.#renew(), { keepAlive: true })
  }
}

/** Keeps the process alive until the returned function is called. */
export function keepAlive(clock: Clock): () => void {
  const shared = KeepAlive.of(clock)
  shared.add()
  let isEnded = false
  return () => {
    if (!isEnded) shared.remove()
    isEnded = true
  }
}
