/**
 * The end of a simulated process, as its callers see it. A killed process runs no cleanup, so its listeners would stay on the
 * signals of the test, and each would keep the whole cluster in memory. They are removed here.
 */
import { inMicrotask } from '../../engine/helpers/deferred.ts'

export class ProcessEnd {
  #error: Error | undefined
  readonly #rejects = new Set<(error: unknown) => void>()
  readonly #views = new WeakMap<AbortSignal, AbortSignal>()
  /** The listeners of the process, for each signal that has any. */
  readonly #listeners = new Map<AbortSignal, Set<Listener>>()

  /** Rejects the calls in progress, and all later ones, with this error. */
  occur(error: Error): void {
    this.#error ??= error
    for (const reject of this.#rejects) this.#rejectSoon(reject)
    this.#rejects.clear()
    for (const [signal, listeners] of this.#listeners)
      for (const listener of listeners) signal.removeEventListener('abort', listener)
    this.#listeners.clear()
  }

  /** Settles like `work`, unless the process ends first. Unlike `Promise.race` it keeps nothing of work that has settled. */
  race<T>(work: Promise<T>): Promise<T> {
    const { promise, resolve, reject } = Promise.withResolvers<T>()
    const settle =
      <V>(by: (outcome: V) => void) =>
      (outcome: V): void => {
        this.#rejects.delete(reject)
        by(outcome)
      }
    work.then(settle(resolve), settle(reject))
    if (this.#error === undefined) this.#rejects.add(reject)
    else this.#rejectSoon(reject)
    return promise
  }

  /** In a microtask, so that work which has settled already keeps its outcome. */
  #rejectSoon(reject: (error: unknown) => void): void {
    inMicrotask(() => reject(this.#error))
  }

  /** An argument of a call, in which the option `signal` is replaced by a view of it that notes the listeners of the process. */
  argument(value: unknown): unknown {
    if (typeof value !== 'object' || value === null) return value
    const signal = Object.getOwnPropertyDescriptor(value, 'signal')?.value as AbortSignal | undefined
    if (typeof signal?.dispatchEvent !== 'function' || Object.getPrototypeOf(value) !== Object.prototype)
      return value
    return { ...value, signal: this.#views.getOrInsertComputed(signal, () => this.#viewOf(signal)) }
  }

  #viewOf(signal: AbortSignal): AbortSignal {
    const add = (type: string, listener: Listener, options?: never): void => {
      if (this.#error !== undefined) return
      this.#listeners.set(signal, (this.#listeners.get(signal) ?? new Set()).add(listener))
      signal.addEventListener(type, listener, options)
    }
    const remove = (type: string, listener: Listener, options?: never): void => {
      const listeners = this.#listeners.get(signal)
      if (listeners?.delete(listener) === true && listeners.size === 0) this.#listeners.delete(signal)
      signal.removeEventListener(type, listener, options)
    }
    return new Proxy(signal, {
      get(_, property) {
        if (property === 'addEventListener') return add
        return property === 'removeEventListener' ? remove : (Reflect.get(signal, property) as unknown)
      },
    })
  }
}

type Listener = (event: Event) => void
