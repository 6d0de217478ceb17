/** Simulated time for tests with real sockets and files. Whole clusters on simulated time: `testCluster`. */
import type { TestContext } from 'node:test'
import type { Clock } from '../../engine/ports.ts'
import { systemPorts } from '../../runtime/system/system-ports.ts'
import { testClock } from '../../scripts/test-clock.ts'
import { atEnd } from './node.ts'
import { until } from './until.ts'

class PendingTimer {
  readonly atMs: number
  readonly run: () => void
  readonly keepAlive: boolean

  constructor(atMs: number, run: () => void, keepAlive: boolean) {
    this.atMs = atMs
    this.run = run
    this.keepAlive = keepAlive
  }
}

/** Time advances only when the test says so. I/O and `soon` are real. */
export class ManualClock implements Clock {
  nowMs = 0
  /** A test may set the wall clock, or simulate a suspended machine: monotonic time then stands still. */
  wallOffsetMs = 1_700_000_000_000
  readonly #timers = new Set<PendingTimer>()

  monotonicMs(): number {
    return this.nowMs
  }

  wallMs(): number {
    return this.wallOffsetMs + this.nowMs
  }

  after(delayMs: number, run: () => void, { keepAlive = false } = {}): unknown {
    const timer = new PendingTimer(this.nowMs + delayMs, run, keepAlive)
    this.#timers.add(timer)
    return timer
  }

  cancel(timer: unknown): void {
    this.#timers.delete(timer as PendingTimer)
  }

  soon(run: () => void): void {
    setImmediate(run)
  }

  /** The number of pending timers. */
  get pending(): number {
    return this.#timers.size
  }

  /** Whether a pending timer would keep the process alive. */
  get keepsAlive(): boolean {
    return [...this.#timers].some(({ keepAlive }) => keepAlive)
  }

  /** The time left for each pending timer, shortest first. */
  get delaysMs(): number[] {
    return [...this.#timers].map(({ atMs }) => atMs - this.nowMs).sort((a, b) => a - b)
  }

  /** Advances time synchronously, and runs each timer at its own time. */
  tick(ms: number): void {
    const endMs = this.nowMs + ms
    while (this.runNextTimer(endMs));
    this.nowMs = endMs
  }

  /** Advances time to the earliest timer and runs it. Returns false if none is due by `endMs`. */
  protected runNextTimer(endMs: number): boolean {
    const [next] = [...this.#timers].filter(({ atMs }) => atMs <= endMs).sort((a, b) => a.atMs - b.atMs)
    if (next === undefined) return false
    this.#timers.delete(next)
    this.nowMs = Math.max(this.nowMs, next.atMs)
    next.run()
    return true
  }

  /** Advances time in one jump and runs due timers; then lets their continuations run. */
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

/** A `ManualClock` that also holds back what is passed to `soon` and `endOfTick`, until the test runs it. */
export class HeldClock extends ManualClock {
  override nowMs = 1000
  readonly #queue: (() => void)[] = []
  readonly #ticks: (() => void)[] = []

  override soon(run: () => void): void {
    this.#queue.push(run)
  }

  endOfTick(run: () => void): void {
    this.#ticks.push(run)
  }

  /** One pass of the event loop: what its callbacks pass to `soon` runs in the next one. */
  async pass(): Promise<void> {
    await this.endTick()
    for (const run of this.#queue.splice(0)) {
      run()
      await this.endTick()
    }
  }

  /** Ends the current callback: runs the reactions of promises, and what was passed to `endOfTick`. */
  async endTick(): Promise<void> {
    for (;;) {
      await new Promise((resolve) => setImmediate(resolve))
      const next = this.#ticks.shift()
      if (next === undefined) return
      next()
    }
  }

  /** Runs everything that is queued, including the reactions of promises, until nothing is left. */
  async settle(): Promise<void> {
    for (let quiet = 0; quiet < 3;) {
      const next = this.#ticks.shift() ?? this.#queue.shift()
      next?.()
      quiet = next === undefined ? quiet + 1 : 0
      await new Promise((resolve) => setImmediate(resolve))
    }
  }

  /** Advances time from timer to timer, and settles after each. */
  override async advance(ms: number): Promise<void> {
    await this.settle()
    const endMs = this.nowMs + ms
    while (this.runNextTimer(endMs)) await this.settle()
    this.nowMs = endMs
    await this.settle()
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
    busyMs: () => 0,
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

/** Runs `work`, and resolves with its result. */
export type SlowMotion = <T>(work: () => Promise<T>) => Promise<T>

/** How many times slower the clock runs in slow motion. */
const SLOWDOWN = 100

/**
 * Lets a test slow down the clock of everything that it opens from now on. While the returned function runs its `work`, a
 * limit of 100 ms takes at least 10 real seconds to pass. Use it if a step must end within a limit of the product, but waits
 * for another program, such as PostgreSQL. A stopped clock would not do, because the step may need a short timer.
 */
export function allowSlowMotion(t: TestContext): SlowMotion {
  const clock = stopSystemClock(t)
  let stepMs = 1
  const running = setInterval(() => clock.tick(stepMs), 1)
  atEnd(t, async () => clearInterval(running))
  return (work) => {
    stepMs = 1 / SLOWDOWN
    return work().finally(() => (stepMs = 1))
  }
}

/** Tests may run side by side. */
let realClockUsers = 0

/**
 * Lets all time count until the end of the test, also in its threads and child processes. That is for a test whose subject
 * is a stall, which the clock of the tests would leave out (scripts/test-clock.ts). Call it before a node is opened.
 */
export function useRealClock(t: TestContext): void {
  if (realClockUsers++ === 0) testClock?.catchUp()
  testClock?.setReal(true)
  atEnd(t, async () => testClock?.setReal(--realClockUsers > 0))
}
