/**
 * Advances simulated time only while a caller waits: calls on simulated nodes complete, and between its calls a
 * test finds everything unchanged.
 */
import { sleep } from '../../core/base/time.ts'
import { handleMethodOf } from '../../engine/calls/handle-methods.ts'
import { systemPorts } from '../system/system-ports.ts'
import type { Simulation } from './simulation.ts'
import type { ProcessEnd } from './process-end.ts'

/** Real milliseconds between checks for work outside of the simulation, such as that of a thread. */
const OUTSIDE_MS = 1

interface Target {
  readonly atMs: number
  readonly reached: () => void
}

export class Waiting {
  readonly #simulation: Simulation
  readonly #targets = new Set<Target>()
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

  /** Advances time by `ms`, and processes all events that are due; other waits continue. */
  advance(ms: number): Promise<void> {
    return new Promise((reached) => {
      this.#targets.add({ atMs: this.#simulation.now + ms, reached })
      this.#run()
    })
  }

  #run(): void {
    if (this.#isRunning) return
    this.#isRunning = true
    void this.#loop()
  }

  async #loop(): Promise<void> {
    const simulation = this.#simulation
    // The caller may make further calls in the same tick.
    await Promise.resolve()
    for (;;) {
      const target = this.#nextTarget()
      const { nextAt } = simulation
      if (target !== undefined && (nextAt === undefined || nextAt > target.atMs)) await this.#reach(target)
      else if (target === undefined && this.#calls === 0) break
      else if (nextAt === undefined) await outside()
      else await simulation.step()
    }
    this.#isRunning = false
  }

  #nextTarget(): Target | undefined {
    let next: Target | undefined
    for (const target of this.#targets) if (next === undefined || target.atMs < next.atMs) next = target
    return next
  }

  /** Resumes the callers that wait for this time, before the next event. */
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
  readonly end: ProcessEnd
}

/**
 * Wraps a node for a test: simulated time passes while a call is in progress, and when the process is killed, its calls
 * reject with `STOPPED` and an unknown outcome. Objects that its methods return are wrapped too.
 */
export function held<T extends object>(target: T, holding: Holding): T {
  // Not `target` itself: a proxy of a frozen object, such as a plugin's service, must return the original methods.
  const shape = Object.create(Object.getPrototypeOf(target) as object | null) as T
  return new Proxy(shape, {
    has: (_, property) => Reflect.has(target, property),
    get: (_, property) => {
      const value: unknown = Reflect.get(target, property, target)
      if (typeof value === 'function') {
        const call = (...args: unknown[]): unknown => {
          const given = args.map((one) => holding.end.argument(one))
          return answer(property, Reflect.apply(value, target, given), holding)
        }
        // A method is also a group if one plugin has `cache`, and another `cache.get`.
        for (const name of Object.keys(value))
          Object.defineProperty(call, name, {
            value: Reflect.get(held(value, holding), name),
            enumerable: true,
          })
        return call
      }
      return isGroup(value) ? held(value, holding) : value
    },
  })
}

/** Methods that return an object with methods. */
const RETURNS_METHODS: ReadonlySet<string | symbol> = new Set(['with', 'plugin'])

function answer(method: string | symbol, value: unknown, holding: Holding): unknown {
  if (typeof value !== 'object' || value === null) return value
  if (isPromise(value)) {
    const result = holding.end.race(value)
    return holding.waiting.for(result.then((found) => (isHandle(found) ? held(found, holding) : found)))
  }
  const hasMethods = RETURNS_METHODS.has(method) || handleMethodOf(String(method)) !== undefined
  return hasMethods || Symbol.asyncIterator in value ? held(value, holding) : value
}

/** A live object that a method of a plugin has resolved to, such as a mirror or a lock. */
const isHandle = (value: unknown): value is object =>
  typeof value === 'object' && value !== null && Symbol.asyncDispose in value

/** An object that groups methods, such as `db.cluster` and `db.tokens`. */
function isGroup(value: unknown): value is object {
  if (typeof value !== 'object' || value === null || Object.getPrototypeOf(value) !== Object.prototype)
    return false
  const fields = Object.values(value)
  return fields.length > 0 && fields.every((field) => typeof field === 'function')
}

const isPromise = (value: object): value is Promise<unknown> =>
  'then' in value && typeof value.then === 'function'
