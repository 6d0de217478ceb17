/**
 * Keeps a reader with a backlog, such as a watch or a subscription, from blocking the event loop. Its records are ready,
 * so awaiting them lets no timer run, and the application's work on each record adds up.
 *
 * The pause is rare on purpose. A reader that paused every few milliseconds would fall behind the writes in a busy
 * process, and `close()` would often come before records that had already arrived. So only time without a pass of the
 * event loop counts, and a reader that keeps up never pauses.
 */
import type { Clock } from '../../core/base/time.ts'

/** How long the readers of a process may together occupy one pass of the event loop. */
const SHARED_MS = 250
/** A reader gets this long in each pass even if others have used up `SHARED_MS`, so that a slow one cannot starve it. */
const OWN_MS = 2

/** A pass of the event loop. `beganMs` is when a reader first asked for a record in it. */
interface Pass {
  readonly beganMs: number
}

const currentPasses = new WeakMap<Clock, Pass>()

function beginPass(clock: Clock): Pass {
  clock.soon(() => currentPasses.delete(clock))
  return { beganMs: clock.monotonicMs() }
}

/** Belongs to one reader. */
export class BacklogPause {
  readonly #clock: Clock
  /** The pass in which this reader last asked for a record, and when it first did so in that pass. */
  #pass: Pass | undefined
  #ownSinceMs = 0

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Call it before each record. If the event loop has to run first, returns a promise, which never rejects. */
  beforeRecord(): Promise<void> | undefined {
    const clock = this.#clock
    const pass = currentPasses.getOrInsertComputed(clock, beginPass)
    const nowMs = clock.monotonicMs()
    if (pass !== this.#pass) {
      this.#pass = pass
      this.#ownSinceMs = nowMs
    }
    if (nowMs - pass.beganMs < SHARED_MS || nowMs - this.#ownSinceMs < OWN_MS) return undefined
    this.#pass = undefined
    return new Promise((resolve) => clock.soon(resolve))
  }
}
