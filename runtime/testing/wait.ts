/**
 * Lets a test simply `await` its calls on simulated nodes.
 *
 * Simulated time does not pass by itself. It moves when someone processes the next event of the simulation, such as a
 * timer or a message. Without that, `await db.put(…)` would hang. `Waiting` therefore processes events while the test
 * waits for a call or for a time, and stops when nobody waits. So the cluster stands still between the test's calls.
 *
 * `wrapForTest` wraps a node's `db` in a proxy that passes the promise of each call to `Waiting`, so the test need
 * not do so.
 */
import { sleep } from '../../core/base/time.ts'
import { handleMethodOf } from '../../engine/calls/store/special-methods.ts'
import { systemPorts } from '../system/system-ports.ts'
import type { Simulation } from './simulation.ts'
import type { ProcessEnd } from './process-end.ts'

/** Real milliseconds between checks for work outside of the simulation, such as that of a thread. */
const OUTSIDE_MS = 1

/** A simulated time that a caller of `advance` waits for. `reached` resolves the promise of that caller. */
interface Target {
  readonly atMs: number
  readonly reached: () => void
}

export class Waiting {
  readonly #simulation: Simulation
  readonly #targets = new Set<Target>()
  /** The number of promises that `for` is waiting for. */
  #calls = 0
  #isRunning = false

  constructor(simulation: Simulation) {
    this.#simulation = simulation
  }

  /** Lets time pass until `work` has settled, and returns its result. */
  async for<T>(work: PromiseLike<T>): Promise<T> {
    this.#calls++
    this.#run()
    try {
      return await work
    } finally {
      this.#calls--
    }
  }

  /** Lets `ms` of simulated time pass, and processes the events that become due. Other waits progress meanwhile. */
  advance(ms: number): Promise<void> {
    return new Promise((reached) => {
      this.#targets.add({ atMs: this.#simulation.now + ms, reached })
      this.#run()
    })
  }

  /** Starts the loop, unless it is running already. */
  #run(): void {
    if (this.#isRunning) return
    this.#isRunning = true
    void this.#loop()
  }

  /** Processes events until nobody waits for a promise or for a time. */
  async #loop(): Promise<void> {
    const simulation = this.#simulation
    // Let the caller finish its synchronous code first. It may make further calls, which should begin at the same time.
    await Promise.resolve()
    for (;;) {
      const target = this.#nextTarget()
      const { nextAt } = simulation
      // The four cases, in order:
      // - A target comes before the next event: move the time to the target.
      // - Nobody waits: stop.
      // - A call is pending, but there is no event: it needs work outside the simulation, so let real time pass.
      // - Otherwise, process the next event.
      if (target !== undefined && (nextAt === undefined || nextAt > target.atMs)) await this.#reach(target)
      else if (target === undefined && this.#calls === 0) break
      else if (nextAt === undefined) await outside()
      else await simulation.step()
    }
    this.#isRunning = false
  }

  /** Returns the earliest target. */
  #nextTarget(): Target | undefined {
    let next: Target | undefined
    for (const target of this.#targets) if (next === undefined || target.atMs < next.atMs) next = target
    return next
  }

  /** Moves the time to the target, and lets the caller of `advance` continue before the next event is processed. */
  #reach(target: Target): Promise<void> {
    this.#targets.delete(target)
    this.#simulation.now = Math.max(this.#simulation.now, target.atMs)
    target.reached()
    return this.#simulation.settled()
  }
}

const outside = (): Promise<void> => sleep(systemPorts.clock, OUTSIDE_MS, { keepAlive: true })

interface Holding {
  readonly waiting: Waiting
  /**
   * Knows when the node's process is killed. It then rejects the pending calls, and removes the node's listeners from
   * the `AbortSignal`s that the test has passed in.
   */
  readonly end: ProcessEnd
}

/**
 * Wraps a node's `db`, or an object that belongs to it, for a test. Simulated time passes while a call on the wrapper
 * is pending. If the process is killed, the call rejects with `STOPPED` and an unknown outcome. Objects that offer
 * further calls, such as `db.cluster` or a lock, are wrapped too.
 */
export function wrapForTest<T extends object>(target: T, holding: Holding): T {
  // Proxy an empty object with the same prototype, instead of `target` itself. `target` may be frozen, and JavaScript
  // does not allow the proxy of a frozen object to return wrappers in place of its methods.
  const shape = Object.create(Object.getPrototypeOf(target) as object | null) as T
  return new Proxy(shape, {
    has: (_, property) => Reflect.has(target, property),
    set: (_, property, value) => Reflect.set(target, property, value),
    defineProperty: (_, property, descriptor) => Reflect.defineProperty(target, property, descriptor),
    deleteProperty: (_, property) => Reflect.deleteProperty(target, property),
    ownKeys: () => Reflect.ownKeys(target),
    getOwnPropertyDescriptor: (_, property) => {
      const descriptor = Reflect.getOwnPropertyDescriptor(target, property)
      // A proxy may report a property as non-configurable only if `shape` has it too.
      return descriptor && { ...descriptor, configurable: true }
    },
    get: (_, property) => {
      const value: unknown = Reflect.get(target, property, target)
      if (typeof value === 'function') {
        const call = (...args: unknown[]): unknown => {
          const processArgs = args.map((arg) => holding.end.argument(arg))
          return answer(property, Reflect.apply(value, target, processArgs), holding)
        }
        // A function can have methods of its own: one plugin may add `db.cache()` and another `db.cache.get()`. Put
        // wrapped versions of those methods on the wrapper.
        for (const name of Object.keys(value))
          Object.defineProperty(call, name, {
            value: Reflect.get(wrapForTest(value, holding), name),
            enumerable: true,
          })
        return call
      }
      return isGroup(value) ? wrapForTest(value, holding) : value
    },
  })
}

/** `db.with()` and `db.plugin()` return objects with further methods, which must be wrapped too. */
const RETURNS_METHODS: ReadonlySet<string | symbol> = new Set(['with', 'plugin'])

/**
 * Turns the return value of a method into what the test gets. For a promise, time passes until it settles or the
 * process is killed. An object that offers further calls is wrapped. Any other value is returned as it is.
 */
function answer(method: string | symbol, value: unknown, holding: Holding): unknown {
  if (typeof value !== 'object' || value === null) return value
  if (isPromise(value)) {
    const result = holding.end.race(value)
    return holding.waiting.for(
      result.then((resolvedValue) =>
        isHandle(resolvedValue) ? wrapForTest(resolvedValue, holding) : resolvedValue,
      ),
    )
  }
  // Some methods of built-in plugins also return an object with methods synchronously. `handleMethodOf` knows which.
  const hasMethods = RETURNS_METHODS.has(method) || handleMethodOf(String(method)) !== undefined
  return hasMethods || Symbol.asyncIterator in value ? wrapForTest(value, holding) : value
}

/** Whether a result is an object that stays in use until it is disposed of, such as a lock. */
const isHandle = (value: unknown): value is object =>
  typeof value === 'object' && value !== null && Symbol.asyncDispose in value

/** Whether the value is a plain object that holds nothing but methods, such as `db.cluster` or `db.tokens`. */
function isGroup(value: unknown): value is object {
  if (typeof value !== 'object' || value === null || Object.getPrototypeOf(value) !== Object.prototype)
    return false
  const fields = Object.values(value)
  return fields.length > 0 && fields.every((field) => typeof field === 'function')
}

const isPromise = (value: object): value is Promise<unknown> =>
  'then' in value && typeof value.then === 'function'
