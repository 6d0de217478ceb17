/**
 * Turns the clock into ticks, and detects stalls of the event loop: a tick that comes much too late is a
 * stall, whatever caused it (a long synchronous task, the garbage collector, a debugger).
 *
 * While a caller waits for the node, the next tick keeps the process alive: it may produce the answer. It
 * does so until it has fired, since another call may follow at once.
 */
import type { Clock, Timer } from '../ports.ts'

/** The longest time between two ticks: it bounds how late a deadline of a call is noticed. */
const TICK_MS = 50
const MIN_TICK_MS = 1
/** Delays above this are reported. */
const STALL_MS = 200

interface TickerOwner {
  /** Monotonic time at which Raft needs its next tick. */
  deadlineMs(): number
  /** Whether a call waits for this node. */
  isAwaited(): boolean
  tick(): void
  /** The event loop was blocked. */
  stall(durationMs: number): void
}

export class Ticker {
  readonly #clock: Clock
  readonly #owner: TickerOwner
  #timer: Timer | undefined
  #dueMs = Infinity
  #keepsAlive = false
  #running = false
  /** A late tick is pending: it runs after the input that has accumulated. */
  #isDeferred = false
  #count = 0
  #worstMs = 0

  constructor(clock: Clock, owner: TickerOwner) {
    this.#clock = clock
    this.#owner = owner
  }

  get stalls(): { readonly count: number; readonly worstMs: number } {
    return { count: this.#count, worstMs: this.#worstMs }
  }

  start(): void {
    this.#running = true
    this.#arm(Infinity)
  }

  /** Raft's deadline may have come nearer, or a caller has begun to wait. */
  reschedule(): void {
    if (!this.#running || this.#isDeferred) return
    const isSooner = this.#owner.deadlineMs() < this.#dueMs - MIN_TICK_MS
    if (isSooner || (!this.#keepsAlive && this.#owner.isAwaited())) {
      this.#cancel()
      this.#arm(this.#dueMs)
    }
  }

  stop(): void {
    this.#running = false
    this.#cancel()
  }

  /** A rescheduled tick never comes later than before. */
  #arm(latestMs: number): void {
    // A turn of the tick that has just fired may have armed one already.
    this.#cancel()
    const now = this.#clock.monotonicMs()
    const soonestMs = now + MIN_TICK_MS
    this.#dueMs = Math.min(latestMs, now + TICK_MS, Math.max(soonestMs, this.#owner.deadlineMs()))
    const delayMs = Math.max(MIN_TICK_MS, this.#dueMs - now)
    this.#keepsAlive = this.#owner.isAwaited()
    this.#timer = this.#clock.after(delayMs, () => this.#fire(), { keepAlive: this.#keepsAlive })
  }

  #fire(): void {
    const lateMs = this.#clock.monotonicMs() - this.#dueMs
    if (lateMs > STALL_MS) {
      this.#count++
      this.#worstMs = Math.max(this.#worstMs, lateMs)
      // Armed before the owner is notified: a listener may throw, and the ticks go on.
      this.#deferTick()
      return this.#owner.stall(lateMs)
    }
    this.#tick()
  }

  /**
   * Messages that arrived during the stall wait in the sockets, and are better evidence than the clock: one
   * round of the event loop reads them before a timer is checked (H08).
   */
  #deferTick(): void {
    this.#isDeferred = true
    this.#clock.soon(() => {
      this.#isDeferred = false
      if (this.#running) this.#tick()
    })
  }

  #tick(): void {
    try {
      this.#owner.tick()
    } finally {
      if (this.#running) this.#arm(Infinity)
    }
  }

  #cancel(): void {
    if (this.#timer !== undefined) this.#clock.cancel(this.#timer)
    this.#timer = undefined
  }
}
