/** Simulated time for tests with real sockets and files. Whole clusters on simulated time: `testCluster`. */
import type { TestContext } from 'node:test'
import type { Clock } from '../../core/ports.ts'
import { systemPorts } from '../../runtime/system/system-ports.ts'
import { atEnd } from './node.ts'
import { until } from './until.ts'

class PendingTimer {
  readonly atMs: number
  readonly run: () => void

  constructor(atMs: number, run: () => void) {
    this.atMs = atMs
    this.run = run
  }
}

/** Time advances only when the test says so. I/O and `soon` are real. */
export class ManualClock implements Clock {
  nowMs = 0
  readonly #timers = new Set<PendingTimer>()

  monotonicMs(): number {
    return this.nowMs
  }

  wallMs(): number {
    return 1_700_000_000_000 + this.nowMs
  }

  after(delayMs: number, run: () => void): unknown {
    const timer = new PendingTimer(this.nowMs + delayMs, run)
    this.#timers.add(timer)
    return timer
  }

  cancel(timer: unknown): void {
    this.#timers.delete(timer as PendingTimer)
  }

  soon(run: () => void): void {
    setImmediate(run)
  }

  /** The time left for each pending timer, shortest first. */
  get delaysMs(): number[] {
    return [...this.#timers].map(({ atMs }) => atMs - this.nowMs).sort((a, b) => a - b)
  }

  /** Advances time and runs due timers; then lets their continuations run. */
  async advance(ms: number): Promise<void> {
    this.nowMs += ms
    for (const timer of this.#timers) {
      if (timer.atMs > this.nowMs) continue
      this.#timers.delete(timer)
      timer.run()
    }
    await settled()
  }

  /** Like `until`, and advances time by `stepMs` after each check that fails. */
  async advanceUntil(what: string, condition: () => unknown, stepMs: number): Promise<void> {
    await until(what, async () => (await condition()) || this.advance(stepMs))
  }
}

/** Lets chains of `soon` and promises end, such as the operations on the model of a disk. */
export async function settled(): Promise<void> {
  for (let i = 0; i < 20; i++) await new Promise((resolve) => setImmediate(resolve))
}

/**
 * Puts everything that the test opens or connects from now on under a `ManualClock`, until all of it has been closed
 * at the end of the test.
 */
export function stopSystemClock(t: TestContext): ManualClock {
  const manual = new ManualClock()
  const real = { ...systemPorts.clock }
  const [startMs, startWallMs] = [Math.floor(real.monotonicMs()), real.wallMs()]
  const stopped: Omit<Clock, 'soon'> = {
    monotonicMs: () => startMs + manual.nowMs,
    wallMs: () => startWallMs + manual.nowMs,
    after: (delayMs, run) => manual.after(delayMs, run),
    // The test before may still have a real timer to cancel.
    cancel: (timer) => (timer instanceof PendingTimer ? manual.cancel(timer) : real.cancel(timer)),
  }
  Object.assign(systemPorts.clock, stopped)
  // Stopped timers do not keep the process alive while the test waits for a socket.
  const alive = setInterval(() => undefined, 60_000)
  atEnd(t, async () => {
    clearInterval(alive)
    Object.assign(systemPorts.clock, real)
  })
  return manual
}
