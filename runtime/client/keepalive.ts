/**
 * Detects that the node at the other end of a client's connection is gone, although the socket is still open. A machine
 * that is lost, or a process that is paused, does not close its connections. It only falls silent, and TCP keeps trying
 * for a quarter of an hour.
 *
 * The client becomes suspicious in two cases:
 * - A request has been given up, and nothing has arrived since it was sent. That alone proves nothing, because its
 *   timeout may have been one millisecond.
 * - A request without a deadline is open, such as the read of a stream, and nothing has arrived for 5 seconds.
 *
 * The client then sends a ping, which is a small request that a node answers at once. (A node that has paused reading
 * from this client cannot see the ping, so it sends a sign of life every second by itself. A node
 * that is still receiving a large upload sends receipts for it.) Any data that arrives ends
 * the suspicion. If none arrives within about 3 seconds, the connection is reported as lost.
 */
import type { Clock, Timer } from '../../engine/ports.ts'

/**
 * How long the node has to answer a ping. By default, a cluster gives up on a silent leader sooner than this. So if the
 * silent node was the leader, there is normally a new leader by the time the client gives up.
 */
export const SILENCE_MS = 3000
/**
 * The wait for the answer to a ping is split into this many timers, one after the other. With a single timer, a pause
 * of the client's own process would look like a silent node, because an overdue timer runs before the data that has
 * arrived meanwhile is read. Between two timers, the event loop reads that data.
 */
const CHECKS = 2
/**
 * The lowest expected speed of sending. A ping queues behind the data that the client has not sent yet, so the wait for
 * its answer is extended: by about one second for each MiB.
 */
const MIN_BYTES_PER_MS = 1024
/**
 * While a request without a deadline is open, the node gets a ping after this long without any data. Such a request
 * never times out, so nothing else would reveal the silence.
 */
const QUIET_MS = 5000
/** How often to check for silence and for suspension while a request without a deadline is open. */
const TICK_MS = 1000
/**
 * If the periodic check runs at least this late by the wall clock, the machine or the process was suspended. Its
 * connections may have died meanwhile.
 */
const SUSPENDED_MS = 5000

/** What `Keepalive` needs from the connection that it watches. */
export interface KeepaliveOwner {
  readonly clock: Clock
  /** Sends a ping. */
  ask(): void
  unsentBytes(): number
  /**
   * Reports that the machine or the process was suspended for this long. This is called only for 5 s or more, and only
   * while a request without a deadline is open.
   */
  suspended(forMs: number): void
  /** Reports that no data has arrived in time after a ping. */
  lost(error: Error): void
}

export class Keepalive {
  readonly #owner: KeepaliveOwner
  #heardAtMs = -Infinity
  /** Runs while the client waits for data after a ping. */
  #timer: Timer | undefined
  /** Whether a ping has been sent, and no data has arrived since. */
  #isAsked = false
  /** The number of open requests without a deadline. */
  #endless = 0
  /** The timer of the periodic check, which runs while `#endless` is above 0. */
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

  /** Called when a request has been given up. Pings the node, unless data has arrived since the request was sent. */
  suspect(sentAtMs: number): void {
    if (this.#heardAtMs <= sentAtMs) this.#question()
  }

  /** Called when a request without a deadline is sent. The first such request starts the periodic check. */
  beginEndless(): void {
    if (this.#endless++ === 0) this.#tickLater(this.#owner.clock.monotonicMs())
  }

  /** Called when a request without a deadline has ended. The last such request stops the periodic check. */
  endEndless(): void {
    if (--this.#endless === 0) this.#owner.clock.cancel(this.#tick)
  }

  /** Schedules the next periodic check. `sinceMs` is when the checks began, and silence before then does not count. */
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

  /** Sends a ping and begins to wait for data, unless a ping is under way already. */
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
