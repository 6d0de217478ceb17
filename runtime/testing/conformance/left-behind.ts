/**
 * Finds leaks by comparing the resources of the process before and after: timers, sockets and other handles,
 * listeners of `process`, globals. Unrelated changes in the process during that time are counted as well.
 *
 * Timers are tracked individually, with the code that started them, because one that does not keep the process
 * alive is a leak too. Internal timers of Node.js (such as those of `fetch`) are not counted, and those of
 * `ctx.clock` are counted elsewhere.
 */
import { createHook } from 'node:async_hooks'
import { sleep } from '../../../core/base/time.ts'
import { stderrLog } from '../../lifecycle/stderr-log.ts'
import { systemPorts } from '../../system/system-ports.ts'

/** Sockets take a moment to close. */
const GRACE_MS = 1000
const POLL_MS = 10
/** Timers are tracked separately; the other two always exist for short times. */
const NOT_HANDLES: ReadonlySet<string> = new Set(['Timeout', 'Immediate', 'TickObject'])
/** Frames between the code that starts a timer and the hook. */
const OF_TIMERS = /\(?node:(?:internal\/(?:async_hooks|timers|util|promise_hooks)|timers)\b/
const OF_CLOCK = new URL('../../system/system-ports', import.meta.url).href

export class Inventory {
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

/** The line that started a timer; undefined when it was Node.js itself, or `ctx.clock`. */
function originOf(stack: string): string | undefined {
  const [, , ...frames] = stack.split('\n')
  const starter = frames.find((frame) => !OF_TIMERS.test(frame))?.trim()
  if (starter === undefined || starter.includes('node:') || starter.includes(OF_CLOCK)) return undefined
  return starter
}

function handlesNow(): Map<string, number> {
  // Node.js opens these two on first access, so that is not the plugin's fault.
  void process.stdout
  void process.stderr
  const counts = new Map<string, number>()
  for (const type of process.getActiveResourcesInfo()) {
    if (!NOT_HANDLES.has(type)) counts.set(type, (counts.get(type) ?? 0) + 1)
  }
  return counts
}

function listenersNow(): Map<string, number> {
  // The first log of a node adds a listener that stays, which is not the plugin's fault either.
  stderrLog()
  return new Map(process.eventNames().map((event) => [String(event), process.listenerCount(event as string)]))
}

const more = (now: ReadonlyMap<string, number>, before: ReadonlyMap<string, number>): [string, number][] =>
  [...now]
    .map(([name, count]): [string, number] => [name, count - (before.get(name) ?? 0)])
    .filter(([, count]) => count > 0)
