// Loaded before each test, and by its threads and child processes: puts the clock of test-clock.ts behind all timeouts,
// `performance.now` and `Date`. The product takes its time from these, in the sources and in dist/, and so do the tests.
// Intervals, `process.hrtime` and `process.uptime` stay real.

/* oxlint-disable no-underscore-dangle, no-extend-native -- it changes fields of Node.js and the class Date */
import { type TestClock, testClock } from './test-clock.ts'

const PLAN = Symbol('plan')
/** A real timer may also fire that early. */
const EARLY_MS = 1

interface Plan {
  readonly run: (...args: unknown[]) => void
  readonly delayMs: number
  dueMs: number
  isPostponed?: boolean
}

/** With the fields that Node.js keeps to itself. test/support/test-clock.slow.test.ts fails if their meaning changes. */
interface Timer extends NodeJS.Timeout {
  /** The delay; -1 once the timer is cleared. */
  _idleTimeout: number
  readonly _repeat: number | null
  [PLAN]?: Plan | undefined
}

function replaceReadings(clock: TestClock): void {
  const offsetMs = performance.now() - clock.monotonicMs()
  performance.now = () => clock.monotonicMs() + offsetMs
  const now = (Date.now = () => clock.wallMs())
  globalThis.Date = Date.prototype.constructor = new Proxy(Date, {
    construct: (target, args, subclass) =>
      Reflect.construct(target, args.length === 0 ? [now()] : args, subclass) as Date,
  })
}

/**
 * A timer fires early if time was left out meanwhile, and is then armed again for the rest. That is done in the class of
 * timers, which `setTimeout`, its variant with a promise, `AbortSignal.timeout` and sockets all use.
 */
function replaceTimeouts(clock: TestClock): void {
  const sample = setTimeout(() => undefined)
  clearTimeout(sample)
  const prototype = Object.getPrototypeOf(sample) as { refresh: (this: Timer) => Timer }
  const { refresh } = prototype
  /** The timers that were armed again, the earliest first. A later timer waits for them, so that the order stays. */
  const postponed: Plan[] = []

  function dequeue(plan: Plan): void {
    if (plan.isPostponed) postponed.splice(postponed.indexOf(plan), 1)
    plan.isPostponed = false
  }

  function fire(this: Timer, ...args: unknown[]): void {
    const plan = this[PLAN]!
    const leftMs = plan.dueMs - clock.monotonicMs()
    const [first = plan] = postponed
    if (this._repeat !== null || (leftMs <= EARLY_MS && (first === plan || first.dueMs > plan.dueMs))) {
      dequeue(plan)
      return plan.run.apply(this, args)
    }
    if (!plan.isPostponed)
      postponed.splice(postponed.findLastIndex(({ dueMs }) => dueMs <= plan.dueMs) + 1, 0, plan)
    plan.isPostponed = true
    this._idleTimeout = Math.max(1, Math.ceil(leftMs))
    refresh.call(this)
  }

  // Node.js sets the callback after the delay, and removes it to clear the timer.
  Object.defineProperty(prototype, '_onTimeout', {
    get(this: Timer) {
      return this[PLAN] === undefined ? null : fire
    },
    set(this: Timer, run: Plan['run'] | null | undefined) {
      if (this[PLAN] !== undefined) dequeue(this[PLAN])
      const delayMs = this._idleTimeout
      this[PLAN] = run ? { run, delayMs, dueMs: clock.monotonicMs() + delayMs } : undefined
    },
  })
  prototype.refresh = function () {
    const plan = this[PLAN]
    if (plan !== undefined && this._idleTimeout >= 0) {
      dequeue(plan)
      plan.dueMs = clock.monotonicMs() + plan.delayMs
      this._idleTimeout = plan.delayMs
    }
    return refresh.call(this)
  }
}

if (testClock !== undefined) {
  replaceReadings(testClock)
  replaceTimeouts(testClock)
}
