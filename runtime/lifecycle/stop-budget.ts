/**
 * Divides the time that a node has for stopping, the option `shutdownMs`, among the steps.
 *
 * Suppose that 10 s are left, and the calls in progress take 4 s. The log may then drain for 6 s, another member gets
 * 3 s to take over the leadership, and the snapshot gets 1.5 s. Had the calls taken all 10 s, the reserve would be left: 2 s.
 */
import { timeLeft } from '../../engine/plugin-host/client-methods.ts'
import type { Clock } from '../../engine/ports.ts'

export class StopBudget {
  readonly #clock: Clock
  readonly #beganAtMs: number
  /** Only `spendOn` reduces this. The later steps each get their share of the same amount. */
  leftMs: number

  constructor(clock: Clock, beganAtMs: number, leftMs: number) {
    this.#clock = clock
    this.#beganAtMs = beganAtMs
    this.leftMs = leftMs
  }

  /**
   * Waits for `work`, and subtracts its time. A quarter of the budget remains as a reserve, which `timeLeft` caps at 2 s.
   * A larger reserve could overrun `shutdownMs` by too much, because the budget may itself be the 2 s that the node
   * grants after a slow cleanup has used up `shutdownMs`.
   */
  async spendOn(work: Promise<unknown>): Promise<void> {
    const startedMs = this.#clock.monotonicMs()
    await work
    const spentMs = Math.floor(this.#clock.monotonicMs() - startedMs)
    const reserveMs = timeLeft(Math.floor(this.leftMs / 4), this.leftMs)
    this.leftMs = Math.max(this.leftMs - spentMs, reserveMs)
  }

  /** The time in which another member may take over the leadership. */
  get yieldMs(): number {
    return this.leftMs / 2
  }

  /**
   * The time after which the closing snapshot is given up, unless its last fsyncs have begun. Calls may be waiting for
   * the process that runs the node next, so the snapshot must not hold them up for long.
   */
  get snapshotMs(): number {
    return this.leftMs / 4
  }

  /** The time since the node began to close. */
  get elapsedMs(): number {
    return this.#clock.monotonicMs() - this.#beganAtMs
  }
}
