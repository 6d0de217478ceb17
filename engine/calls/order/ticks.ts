/**
 * Measures for how long a call has delayed others, without blaming it for a slow log or a stalled process.
 *
 * The unit is a "tick" of 50 ms, and ticks pass only while some call waits (timed-waits.ts). A stall of the process
 * counts as only one tick. Each tick also waits for the log to answer, because no write could proceed while the log is
 * silent. So a time without a leader adds few ticks.
 */
import type { Turn } from './turn.ts'

/** For how long a call may delay others: one second. */
export const OVERDUE_TICKS = 20

export class Ticks {
  /** Whether a write of this caller waits in write/postponed-writes.ts, for example for a plugin's slow hook. */
  readonly hasPostponedWrites: () => boolean
  /** Settles when the log answers. Returns undefined if the `CallOrder` was created without a node. */
  readonly #reachLog: () => Promise<unknown> | undefined
  #now = 0
  /** The result of a recent write. */
  #lastWrite: unknown

  constructor(reachLog: () => Promise<unknown> | undefined, hasPostponedWrites: () => boolean) {
    this.#reachLog = reachLog
    this.hasPostponedWrites = hasPostponedWrites
  }

  get now(): number {
    return this.#now
  }

  advance(): void {
    this.#now++
  }

  /** Whether the call was made at least `OVERDUE_TICKS` ago. */
  isOverdue({ takenAtTick }: Turn): boolean {
    return this.#now - takenAtTick >= OVERDUE_TICKS
  }

  /** Records the result of a write that has been proposed, so that `waitForLog` can wait for it. */
  noteWrite(result: unknown): void {
    this.#lastWrite = result
  }

  /** Resolves when the log has answered, so that the next tick may be counted. */
  waitForLog(): Promise<unknown> {
    // Waiting for a write that a hook delays would stop the ticks, and its call would never let other writes pass.
    const lastWrite = this.hasPostponedWrites() ? undefined : this.#lastWrite
    return Promise.allSettled([lastWrite, this.#reachLog()])
  }
}
