/**
 * Keeps the readers of the change log from blocking the node. A reader that always finds another batch (the changes of
 * one revision) would never yield to the event loop. So all readers together may take only a limited number of batches
 * in one turn of the event loop.
 */
import type { Clock } from '../ports.ts'

/** How many batches readers may take in one turn of the event loop. Fast readers need a few milliseconds for them. */
const BATCHES = 4096

export class BatchLimit {
  readonly #clock: Clock
  #left = BATCHES
  #turn: Promise<void> | undefined

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Counts one batch, and returns whether it may be handed out in this turn of the event loop. */
  take(): boolean {
    this.#turn ??= new Promise((resolve) => {
      this.#left = BATCHES
      this.#clock.soon(() => {
        this.#turn = undefined
        resolve()
      })
    })
    return this.#left-- > 0
  }

  /** Whether readers may still take a batch in this turn of the event loop. */
  get isFree(): boolean {
    return this.#turn === undefined || this.#left > 0
  }

  /** Resolves when other work on the event loop has had its turn. */
  next(): Promise<void> {
    return this.#turn ?? Promise.resolve()
  }
}
