/**
 * Lets work that must keep up with the writes, such as applying entries or taking a snapshot, do so in a busy application.
 *
 * Such work yields to the event loop after a few milliseconds, so that it does not delay the application. But if each
 * pass of the event loop takes 200 ms, a few milliseconds in each pass are only 1 % of the time, and the work falls
 * behind for good. So work that had to wait goes on for a share of its wait. In an idle process, the waits are short and
 * nothing changes.
 *
 * Use this only for work of which a node runs one at a time. Many tasks that each count the others' time as a wait
 * would make each other run longer and longer. Such tasks use `pauseJob` (pause-job.ts), which grants the time to all
 * together.
 */
import type { Clock } from './time.ts'

const SHARE_OF_WAIT = 0.25
/** The manual states this bound. */
const LONGEST_MS = 50

/** Returns for how many milliseconds unfinished work may occupy the event loop after it has waited `waitedMs`. */
export const catchUpMs = (waitedMs: number): number => Math.min(LONGEST_MS, waitedMs * SHARE_OF_WAIT)

/** Like `TimeSlice` (core/base/time.ts), but a slice that has had to wait for the event loop lasts `catchUpMs`. */
export class CatchUpSlice {
  readonly #clock: Pick<Clock, 'monotonicMs' | 'soon'>
  readonly #leastMs: number
  #endMs: number

  /** @param leastMs the length of a slice in an idle process, in milliseconds. */
  constructor(clock: Pick<Clock, 'monotonicMs' | 'soon'>, leastMs: number) {
    this.#clock = clock
    this.#leastMs = leastMs
    this.#endMs = clock.monotonicMs() + leastMs
  }

  get isOver(): boolean {
    return this.#clock.monotonicMs() >= this.#endMs
  }

  /** Yields to the event loop, then begins a new slice. */
  async next(): Promise<void> {
    const yieldedAtMs = this.#clock.monotonicMs()
    await new Promise<void>((resolve) => this.#clock.soon(resolve))
    const nowMs = this.#clock.monotonicMs()
    this.#endMs = nowMs + Math.max(this.#leastMs, catchUpMs(nowMs - yieldedAtMs))
  }
}
