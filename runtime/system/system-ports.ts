/**
 * The clock and the randomness of the system. `open` (runtime/open/open.ts), `connect` (runtime/connect.ts) and the command
 * line use them directly; all other code gets `SystemPorts` as an argument, which the simulators replace.
 *
 * The functions are taken when this module is loaded. Fake timers in an application's tests (vitest, jest, sinon) replace
 * the global ones later, and a node whose clock stands still, or goes back to 0, neither elects a leader nor ends a call.
 * They are imported from Node.js's modules, because jsdom replaces the globals.
 */
import { AsyncLocalStorage } from 'node:async_hooks'
import { performance } from 'node:perf_hooks'
import timers from 'node:timers'
import { nanoid } from 'nanoid'
import { atEndOfTick } from '../../core/base/deferred.ts'
import type { Clock, Entropy } from '../../core/ports.ts'

/** The time and the randomness of a node or a client. */
export interface SystemPorts {
  readonly clock: Clock
  readonly entropy: Entropy
  /** No application runs on this thread, so a node may block it for a short write. Default false. */
  readonly ownsEventLoop?: boolean | undefined
}

/**
 * Runs a function outside of the caller's `AsyncLocalStorage` context. Everything that is created in a request keeps its
 * context in memory, and a node creates timers, sockets and files that outlive all requests.
 */
export const outside = AsyncLocalStorage.snapshot()

const { setTimeout, clearTimeout, setImmediate } = timers
const monotonicMs = performance.now.bind(performance)
const wallMs = Date.now
const { nodeTiming } = performance

/** Node.js runs a longer timer at once. The longest timeout of a call exceeds this as soon as a margin is added. */
const MAX_DELAY_MS = 2 ** 31 - 1

const resolved = Promise.resolve()

/** A tick that is requested by a microtask runs when no microtask is left; any other one runs before the first. */
function afterMicrotasks(run: () => void): void {
  void resolved.then(() => atEndOfTick(run))
}

const clock: Clock = {
  monotonicMs: () => monotonicMs(),
  wallMs: () => wallMs(),
  // Deno has no `idleTime`, and Bun a constant one. All their time counts as work, so their nodes do not rest.
  busyMs: () => monotonicMs() - ((nodeTiming.idleTime as number | undefined) ?? 0),
  // An embedded node must not keep its process alive, except while the application waits for it.
  after: (delayMs, run, { keepAlive = false } = {}) => {
    const timer = outside(setTimeout, run, Math.min(delayMs, MAX_DELAY_MS))
    return keepAlive ? timer : timer.unref()
  },
  cancel: (timer) => clearTimeout(timer as NodeJS.Timeout),
  soon: (run) => void outside(setImmediate, run),
  endOfTick: (run) => outside(afterMicrotasks, run),
}

const entropy: Entropy = {
  random: () => Math.random(),
  // People paste ids into commands, where a word that starts with a hyphen is an option.
  id: () => {
    let id = nanoid()
    while (id.startsWith('-')) id = nanoid()
    return id
  },
}

export const systemPorts: SystemPorts = { clock, entropy }

/** The monotonic clock in ms since 1970, for comparisons with the timestamps of a library that uses it, such as Next.js. */
export const timestamp = (): number => performance.timeOrigin + performance.now()
