/**
 * Releases states that only readers keep in memory. When a restore, or a snapshot from the leader, replaces the state, all of
 * the old one is kept for its open readers: idle readers lose it after a while, and all of them do when the node has closed.
 */
import { type Budget, type Reader, dropReader } from '../../machine/index.ts'
import type { Clock, Timer } from '../../ports.ts'
import { IDLE_MS } from './idle-release.ts'

export class OpenReaders {
  readonly #clock: Clock
  readonly #budget: Budget
  /** Readers of a replaced state, with the number of reads at the last check. */
  readonly #past = new Map<Reader, number>()
  #timer: Timer | undefined

  constructor(clock: Clock, budget: Budget) {
    this.#clock = clock
    this.#budget = budget
  }

  /** The state of the node has been replaced. */
  replaced(): void {
    for (const reader of this.#budget.readers) this.#past.set(reader, reader.reads)
    this.#wait()
  }

  close(): void {
    this.#clock.cancel(this.#timer)
    this.#past.clear()
    for (const reader of this.#budget.readers) dropReader(reader, 'closed')
  }

  #wait(): void {
    this.#clock.cancel(this.#timer)
    if (this.#past.size > 0) this.#timer = this.#clock.after(IDLE_MS, () => this.#look())
  }

  #look(): void {
    for (const [reader, reads] of this.#past) {
      if (reader.reads === reads) dropReader(reader, { idleMs: IDLE_MS })
      if (this.#budget.readers.has(reader)) this.#past.set(reader, reader.reads)
      else this.#past.delete(reader)
    }
    this.#wait()
  }
}
