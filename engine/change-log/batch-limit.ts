/**
 * Keeps the readers of the change log from blocking the node. A reader that always finds another batch (the changes of
 * one revision) would never yield to the event loop. So all readers together may take only a limited number of batches
 * in one pass of the event loop.
 *
 * In a busy application the passes are long, and more batches than that may be due in each. So readers earn time for
 * further batches by waiting, as long jobs do (core/base/pause-job.ts).
 */
import { earnTime, hasEarnedTime } from '../../core/base/pause-job.ts'
import type { Clock } from '../ports.ts'

/** How many batches readers may take in one pass of the event loop. Fast readers need a few milliseconds for them. */
const BATCHES = 4096
/** While readers use earned time, the time is checked after this many batches. */
const BATCHES_PER_CHECK = 256

export class BatchLimit {
  readonly #clock: Clock
  #left = BATCHES
  #endOfPass: Promise<void> | undefined
  /** When `#left` last fell to 0. */
  #usedUpAtMs = 0

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Counts one batch, and returns whether it may be handed out in this pass of the event loop. */
  take(): boolean {
    this.#endOfPass ??= new Promise((resolve) => {
      this.#left = BATCHES
      this.#clock.soon(() => {
        this.#endOfPass = undefined
        if (this.#left === 0) earnTime(this.#clock, this.#usedUpAtMs)
        resolve()
      })
    })
    if (this.#left === 0) return false
    this.#left--
    if (this.#left > 0) return true
    if (hasEarnedTime(this.#clock)) this.#left = BATCHES_PER_CHECK
    else this.#usedUpAtMs = this.#clock.monotonicMs()
    return true
  }

  /** Whether readers may still take a batch in this pass of the event loop. */
  get isFree(): boolean {
    return this.#endOfPass === undefined || this.#left > 0
  }

  /** Resolves when other work on the event loop has had a chance to run. */
  next(): Promise<void> {
    return this.#endOfPass ?? Promise.resolve()
  }
}
