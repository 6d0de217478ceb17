/**
 * Finds what a plugin leaves behind after its node has closed: timers, sockets and other handles, listeners on
 * `process`, and globals. This is part of `pluginConformance`, the test that authors run on their plugins.
 *
 * The test creates an `Inventory` before it opens a node, and calls `left()` after it has closed the node. Whatever has
 * been added to the process in between counts as a leak, even if unrelated code has added it.
 *
 * Handles, listeners and globals are found by comparing before and after. That would miss some timers, because Node.js
 * lists only those that keep the process alive, and an `unref()`ed timer is a leak too. So an async hook tracks each
 * timer, with the line of code that started it. Two kinds of timer are left out: those that Node.js starts itself, as
 * for `fetch`, and those of the plugin's `ctx.clock`, which observed.ts tracks.
 */
import { createHook } from 'node:async_hooks'
import { sleep } from '../../../core/base/time.ts'
import { stderrLog } from '../../lifecycle/stderr-log.ts'
import { systemPorts } from '../../system/system-ports.ts'

/** How long `left()` waits for resources to go away, because sockets take a moment to close. */
const GRACE_MS = 1000
const POLL_MS = 10
/**
 * Types of resource that do not count as handles. A `Timeout` is tracked by the async hook instead. An `Immediate` or a
 * `TickObject` is short-lived.
 */
const NOT_HANDLES: ReadonlySet<string> = new Set(['Timeout', 'Immediate', 'TickObject'])
/** Matches the stack frames inside Node.js that lie between a call such as `setTimeout` and the async hook. */
const OF_TIMERS = /\(?node:(?:internal\/(?:async_hooks|timers|util|promise_hooks)|timers)\b/
/** The URL, without its extension, of the module that starts the timers of `ctx.clock`. */
const OF_CLOCK = new URL('../../system/system-ports', import.meta.url).href

export class Inventory {
  /** The timers that have not ended yet. Maps the async id of each to the stack frame that started it. */
  readonly #timers = new Map<number, string>()
  readonly #handles = handlesNow()
  readonly #listeners = listenersNow()
  readonly #globals = new Set(Object.getOwnPropertyNames(globalThis))
  readonly #hook = createHook({
    init: (id, type) => {
      if (type !== 'Timeout') return
      const origin = originOf(new Error().stack ?? '')
      if (origin !== undefined) this.#timers.set(id, origin)
    },
    destroy: (id) => void this.#timers.delete(id),
  })

  constructor() {
    this.#hook.enable()
  }

  /** Describes the resources that remain after a grace period, and ends the tracking. */
  async left(): Promise<string[]> {
    const since = systemPorts.clock.monotonicMs()
    let left = this.#difference()
    while (left.length > 0 && systemPorts.clock.monotonicMs() - since < GRACE_MS) {
      await sleep(systemPorts.clock, POLL_MS, { keepAlive: true })
      left = this.#difference()
    }
    this.#hook.disable()
    return left
  }

  #difference(): string[] {
    const timers = [...new Set(this.#timers.values())].map((origin) => `a timer that was started ${origin}`)
    const handles = more(handlesNow(), this.#handles).map(([type, count]) => `a handle, ${type} (${count})`)
    const listeners = more(listenersNow(), this.#listeners).map(
      ([event, count]) => `a listener of process.on('${event}') (${count})`,
    )
    const globals = Object.getOwnPropertyNames(globalThis)
      .filter((name) => !this.#globals.has(name))
      .map((name) => `the global ${name}`)
    return [...timers, ...handles, ...listeners, ...globals]
  }
}

/** Returns the stack frame that started a timer. Undefined if Node.js itself or `ctx.clock` started it. */
function originOf(stack: string): string | undefined {
  // Skip the line "Error" and the frame of the async hook itself.
  const [, , ...frames] = stack.split('\n')
  const starter = frames.find((frame) => !OF_TIMERS.test(frame))?.trim()
  if (starter === undefined || starter.includes('node:') || starter.includes(OF_CLOCK)) return undefined
  return starter
}

function handlesNow(): Map<string, number> {
  // Node.js opens these two streams on first access. Open them before counting, so that they do not look like a leak.
  void process.stdout
  void process.stderr
  const counts = new Map<string, number>()
  for (const type of process.getActiveResourcesInfo()) {
    if (!NOT_HANDLES.has(type)) counts.set(type, (counts.get(type) ?? 0) + 1)
  }
  return counts
}

function listenersNow(): Map<string, number> {
  // The first call of `stderrLog` adds a permanent listener. Call it before counting, so that the listener does not
  // look like a leak.
  stderrLog()
  return new Map(process.eventNames().map((event) => [String(event), process.listenerCount(event as string)]))
}

/** Returns the names whose count has risen, each with the amount by which it has risen. */
const more = (now: ReadonlyMap<string, number>, before: ReadonlyMap<string, number>): [string, number][] =>
  [...now]
    .map(([name, count]): [string, number] => [name, count - (before.get(name) ?? 0)])
    .filter(([, count]) => count > 0)
