/** The pause before a process runs a node again after it has failed to. With `shared`, the others go first meanwhile. */
import { Backoff } from '../../../core/base/time.ts'
import type { Clock } from '../../../engine/ports.ts'

const FIRST_PAUSE_MS = 200
const MAX_PAUSE_MS = 10_000
/** A node that has run for this long resets the pause. */
const STABLE_MS = 60_000

/** The pause grows while each node fails soon after its start. */
export class FailurePause {
  readonly #clock: Clock
  readonly #backoff = new Backoff(FIRST_PAUSE_MS, MAX_PAUSE_MS)
  #startedAtMs = Infinity

  constructor(clock: Clock) {
    this.#clock = clock
  }

  started(): void {
    this.#startedAtMs = this.#clock.monotonicMs()
  }

  /** In milliseconds. */
  next(): number {
    if (this.#clock.monotonicMs() - this.#startedAtMs >= STABLE_MS) this.#backoff.reset()
    this.#startedAtMs = Infinity
    return this.#backoff.next()
  }
}
