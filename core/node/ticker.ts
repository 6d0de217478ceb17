/**
 * Turns the clock into ticks, and detects stalls of the event loop: a tick that comes much too late is a
 * stall, whatever caused it (a long synchronous task, the garbage collector, a debugger).
 *
 * While a caller waits for the node, the next tick keeps the process alive: it may produce the answer. It
 * does so until it has fired, since another call may follow at once.
 *
 * A node without work rests: it sleeps until its next deadline, but no longer than a stall lasts, so that it misses none.
 */
import { untilBeat } from '../base/time.ts'
import type { Clock, Timer } from '../ports.ts'

/** The longest time between two ticks, unless the node rests: it bounds how late a deadline of a call is noticed. */
const TICK_MS = 50
const MIN_TICK_MS = 1
/** Delays above this are reported. */
const STALL_MS = 200
/** A node does not rest if its event loop has worked for longer since the last tick: that work would be taken for a stall. */
const BUSY_MS = 10
/** Nor if it has worked for a larger share of that time: a tick may follow the last one after a millisecond. */
const BUSY_SHARE = BUSY_MS / TICK_MS
/** So many late ticks are remembered for `stalledMsSince`. */
const MAX_GAPS = 64

/** A period, in monotonic time, in which a tick was overdue. */
interface Gap {
  readonly fromMs: number
  readonly toMs: number
}

interface TickerOwner {
  /** Monotonic time at which Raft needs its next tick. */
  deadlineMs(): number
  /** Monotonic time until which the node needs no tick, not even for `deadlineMs`. Absent or past: it does not rest. */
  restsUntilMs?(): number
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
  #isResting = false
  /** The node has rested since the last tick. */
  #hasRested = false
  /** The time of the last tick, and `Clock.busyMs` at that time. */
  #last = { atMs: 0, busyMs: 0 }
  /** The event loop was busy before the last tick, or there has been none yet. */
  #wasBusy = true
  #running = false
  /** A late tick is pending: it runs after the input that has accumulated. */
  #isDeferred = false
  #stallCount = 0
  #worstMs = 0
  /** The latest ones, oldest first. */
  readonly #gaps: Gap[] = []

  constructor(clock: Clock, owner: TickerOwner) {
    this.#clock = clock
    this.#owner = owner
  }

  get stalls(): { readonly count: number; readonly worstMs: number } {
    return { count: this.#stallCount, worstMs: this.#worstMs }
  }

  /**
   * How much of the time since `sinceMs` the process could not listen, because its event loop stood still. Includes a stall that
   * has just ended, and that no tick has noticed yet.
   */
  stalledMsSince(sinceMs: number): number {
    return this.#gapsUntilNow.reduce(
      (sum, { fromMs, toMs }) => sum + Math.max(0, toMs - Math.max(fromMs, sinceMs)),
      0,
    )
  }

  /** The earliest time at which a message that was read at `readMs` may have arrived: it may have waited out a stall in its socket. */
  earliestArrivalMs(readMs: number): number {
    const stall = this.#gapsUntilNow.find(
      ({ fromMs, toMs }) => toMs - fromMs > STALL_MS && readMs >= fromMs && readMs <= toMs + TICK_MS,
    )
    return stall?.fromMs ?? readMs
  }

  get #gapsUntilNow(): readonly Gap[] {
    const nowMs = this.#clock.monotonicMs()
    const isOverdue = this.#running && nowMs - this.#dueMs > TICK_MS
    return isOverdue ? [...this.#gaps, { fromMs: this.#dueMs, toMs: nowMs }] : this.#gaps
  }

  start(): void {
    this.#running = true
    this.#last = { atMs: this.#clock.monotonicMs(), busyMs: this.#clock.busyMs?.() ?? 0 }
    this.#arm(Infinity)
  }

  /** Raft's deadline may have come nearer, or a caller has begun to wait. */
  reschedule(): void {
    if (!this.#running || this.#isDeferred) return
    const neededMs = this.#isResting ? this.#restsUntilMs() : this.#owner.deadlineMs()
    const isSooner = neededMs < this.#dueMs - MIN_TICK_MS
    if (isSooner || (!this.#keepsAlive && this.#owner.isAwaited())) this.#arm(this.#dueMs)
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
    const usualMs = Math.min(now + TICK_MS, Math.max(soonestMs, this.#owner.deadlineMs()))
    const restMs = Math.min(now + untilBeat(this.#clock, STALL_MS), this.#restsUntilMs())
    this.#dueMs = Math.min(latestMs, Math.max(usualMs, restMs))
    this.#isResting = this.#dueMs > usualMs
    this.#hasRested ||= this.#isResting
    const delayMs = Math.max(MIN_TICK_MS, this.#dueMs - now)
    this.#keepsAlive = this.#owner.isAwaited()
    this.#timer = this.#clock.after(delayMs, () => this.#fire(), { keepAlive: this.#keepsAlive })
  }

  #restsUntilMs(): number {
    return this.#wasBusy ? -Infinity : (this.#owner.restsUntilMs?.() ?? -Infinity)
  }

  #fire(): void {
    const atMs = this.#clock.monotonicMs()
    const busyMs = this.#clock.busyMs?.() ?? 0
    const lateMs = atMs - this.#dueMs
    const workedMs = busyMs - this.#last.busyMs
    this.#wasBusy = workedMs > Math.min(BUSY_MS, (atMs - this.#last.atMs) * BUSY_SHARE)
    this.#last = { atMs, busyMs }
    // A stall may have begun long before the tick of a resting node was due.
    const mayHaveStalled = this.#hasRested && lateMs > TICK_MS
    this.#isResting = this.#hasRested = false
    if (lateMs <= STALL_MS && !mayHaveStalled) return this.#tick()
    // Armed before the owner is notified: a listener may throw, and the ticks go on.
    this.#deferTick()
    const stallMs = Math.max(lateMs, mayHaveStalled ? workedMs : 0)
    if (stallMs <= STALL_MS) return
    this.#stallCount++
    this.#worstMs = Math.max(this.#worstMs, stallMs)
    this.#owner.stall(stallMs)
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
      this.#noteGap()
      if (this.#running) this.#arm(Infinity)
    }
  }

  #noteGap(): void {
    const nowMs = this.#clock.monotonicMs()
    if (nowMs - this.#dueMs <= TICK_MS) return
    if (this.#gaps.push({ fromMs: this.#dueMs, toMs: nowMs }) > MAX_GAPS) this.#gaps.shift()
  }

  #cancel(): void {
    if (this.#timer !== undefined) this.#clock.cancel(this.#timer)
    this.#timer = undefined
  }
}
