/** Releases the memory that only idle readers keep: replaced states, and old versions of keys. */
import { type Budget, type Reader, type View, dropReader } from '../../machine/index.ts'
import type { ReplicatedLog } from '../../node/replicated-log.ts'
import type { Clock, Timer } from '../../ports.ts'

const IDLE_MS = 60_000

/**
 * When a restore, or a snapshot from the leader, replaces the state, all of the old one is kept for its open readers: idle
 * readers lose it after a while, and all of them do when the node has closed.
 */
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
    if (this.#past.size > 0) this.#timer = this.#clock.after(IDLE_MS, () => this.#dropIdle())
  }

  #dropIdle(): void {
    for (const [reader, reads] of this.#past) {
      if (reader.reads === reads) dropReader(reader, { idleMs: IDLE_MS })
      if (this.#budget.readers.has(reader)) this.#past.set(reader, reader.reads)
      else this.#past.delete(reader)
    }
    this.#wait()
  }
}

/**
 * Releases the old versions that a scan keeps when its reader does not continue, such as a query that was started manually
 * and abandoned. While no old versions are kept, because nothing has changed, a reader may take any time.
 */
export class IdleRelease {
  readonly #clock: Clock
  readonly #view: View
  readonly #log: Pick<ReplicatedLog, 'isStopped'>
  #usedMs = 0
  #timer: Timer | undefined

  constructor(clock: Clock, view: View, log: Pick<ReplicatedLog, 'isStopped'>) {
    this.#clock = clock
    this.#view = view
    this.#log = log
    view.whenClosed(() => this.stop())
  }

  /** The reader has requested something. */
  used(): void {
    this.#usedMs = this.#clock.monotonicMs()
    this.#view.used()
  }

  /** Starts waiting for the reader. */
  start(): void {
    this.used()
    this.#wait(IDLE_MS)
  }

  stop(): void {
    this.#clock.cancel(this.#timer)
  }

  #wait(ms: number): void {
    this.#timer = this.#clock.after(ms, () => {
      if (this.#log.isStopped || !this.#view.isHeld) return
      const leftMs = this.#usedMs + IDLE_MS - this.#clock.monotonicMs()
      if (leftMs > 0) this.#wait(leftMs)
      else if (this.#view.heldBytes === 0) this.#wait(IDLE_MS)
      else this.#view.abandon(IDLE_MS)
    })
  }
}
