/**
 * Decides when a silent connection is given up. A machine that is lost, or a process that is paused, does not
 * end its connections: it only falls silent, and TCP keeps trying for a quarter of an hour. A missed deadline
 * alone proves nothing: it may have been a millisecond. So the client sends a small request, which every node
 * answers at once, except one that is not reading from this client at the moment: that node sends a sign of
 * life every second by itself. The connection is lost when no data has arrived before the timeout.
 */
import type { Clock, Timer } from '../../engine/ports.ts'

/** Longer than the timeout between peers: a leader that is silent for this long has been replaced. */
export const SILENCE_MS = 3000
/**
 * Checks in a row that must have the same result. The process that checks may have been paused itself, and
 * its timers run before it reads what has arrived in the meantime: only the next check can tell.
 */
const CHECKS = 2
/** The lowest expected speed of data that this side still has to send: the ping waits behind it. */
const MIN_BYTES_PER_MS = 1024
/**
 * While a stream is read, which may be quiet for any time, the node gets a ping after this long without a byte.
 */
const QUIET_MS = 5000
const TICK_MS = 1000
/** A timer that is later than this by the wall clock: the machine was suspended, or the process, and connections may be dead. */
const SUSPENDED_MS = 5000

export interface KeepaliveOwner {
  readonly clock: Clock
  /** Sends a ping. */
  ask(): void
  unsentBytes(): number
  /**
   * The machine or the process was suspended for this long. Reported from 5 s on, and only while a stream is
   * read.
   */
  suspended(forMs: number): void
  /** No answer has arrived. */
  lost(error: Error): void
}

export class Keepalive {
  readonly #owner: KeepaliveOwner
  #heardAtMs = -Infinity
  #timer: Timer | undefined
  #isAsked = false
  /** Requests without a deadline. */
  #endless = 0
  #tick: Timer | undefined

  constructor(owner: KeepaliveOwner) {
    this.#owner = owner
  }

  /** Data has arrived, so the node is alive. */
  received(): void {
    this.#heardAtMs = this.#owner.clock.monotonicMs()
    if (!this.#isAsked) return
    this.#isAsked = false
    this.#owner.clock.cancel(this.#timer)
  }

  /** A call that was sent at this time has ended without an answer. */
  suspect(sentAtMs: number): void {
    if (this.#heardAtMs <= sentAtMs) this.#question()
  }

  /** A request without a deadline was sent: until its answer comes, silence is noticed here. */
  beginEndless(): void {
    if (this.#endless++ === 0) this.#tickLater(this.#owner.clock.monotonicMs())
  }

  endEndless(): void {
    if (--this.#endless === 0) this.#owner.clock.cancel(this.#tick)
  }

  #tickLater(sinceMs: number): void {
    const { clock } = this.#owner
    const dueMs = clock.wallMs() + TICK_MS
    this.#tick = clock.after(TICK_MS, () => {
      this.#tickLater(sinceMs)
      const lateMs = clock.wallMs() - dueMs
      if (lateMs >= SUSPENDED_MS) this.#owner.suspended(lateMs)
      else if (clock.monotonicMs() - Math.max(this.#heardAtMs, sinceMs) >= QUIET_MS) this.#question()
    })
  }

  #question(): void {
    if (this.#isAsked) return
    this.#isAsked = true
    const patienceMs = SILENCE_MS + this.#owner.unsentBytes() / MIN_BYTES_PER_MS
    this.#owner.ask()
    this.#scheduleCheck(patienceMs / CHECKS, CHECKS)
  }

  /** The connection has ended. */
  end(): void {
    this.#isAsked = false
    this.#owner.clock.cancel(this.#timer)
    this.#owner.clock.cancel(this.#tick)
  }

  #scheduleCheck(delayMs: number, checksLeft: number): void {
    const { clock } = this.#owner
    this.#timer = clock.after(delayMs, () => {
      if (checksLeft > 1) return this.#scheduleCheck(delayMs, checksLeft - 1)
      this.#isAsked = false
      const text = `no data has arrived from the node for ${Math.round(CHECKS * delayMs)} ms, in spite of a ping`
      this.#owner.lost(new Error(text))
    })
  }
}
