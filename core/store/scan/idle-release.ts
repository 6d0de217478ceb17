/**
 * Releases the old versions that a scan keeps when its reader does not continue, such as a query that was started manually
 * and abandoned. While no old versions are kept, because nothing has changed, a reader may take any time.
 */
import type { View } from '../../machine/index.ts'
import type { ReplicatedLog } from '../../node/replicated-log.ts'
import type { Clock, Timer } from '../../ports.ts'

export const IDLE_MS = 60_000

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
