/**
 * Logs the progress of a node that belongs to no cluster yet. Machines are usually started one after the other, so waiting for
 * a while is normal; after a long wait a warning says what the node sees, and what is missing.
 */
import type { Log } from '../../engine/plugin-host/context-types.ts'
import type { Clock, Timer } from '../../engine/ports.ts'

/** Pauses before the warnings; the last one repeats. */
const PAUSES_MS = [10_000, 60_000, 600_000]

export interface BootstrapLogParts {
  readonly clock: Clock
  readonly log: Log
  /** Whether the node belongs to a cluster now. */
  readonly isOver: () => boolean
  /** Fields for a warning: which nodes respond, which addresses do not, what discovery has found. */
  readonly seen: () => object
}

export class BootstrapLog {
  readonly #parts: BootstrapLogParts
  #problem = ''
  #warnings = 0
  #waitedMs = 0
  #timer: Timer

  constructor(parts: BootstrapLogParts) {
    this.#parts = parts
  }

  /** @param problem what the node waits for, when that has changed. */
  for(problem: string): void {
    this.#parts.log.info(`waits for ${problem}`)
    if (this.#problem === '') this.#warnLater()
    this.#problem = problem
  }

  stop(): void {
    this.#parts.clock.cancel(this.#timer)
  }

  #warnLater(): void {
    const { clock, log, isOver, seen } = this.#parts
    const pauseMs = PAUSES_MS[Math.min(this.#warnings++, PAUSES_MS.length - 1)]!
    this.#timer = clock.after(pauseMs, () => {
      if (isOver()) return
      this.#waitedMs += pauseMs
      const text = `no cluster for ${Math.round(this.#waitedMs / 1000)} s: waits for ${this.#problem}`
      log.warn(seen(), text)
      this.#warnLater()
    })
  }
}
