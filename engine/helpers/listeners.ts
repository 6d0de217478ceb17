/** The listeners of an object's events. */
import { inMicrotask } from './deferred.ts'
import { notify } from './untraced.ts'

type Listener = (payload: never) => unknown

/**
 * Listeners by event; `Events` maps each name to its payload. A listener that throws, or whose promise rejects, affects neither
 * the emitter, nor other listeners, nor the process.
 */
export class Listeners<Events> {
  readonly #onError: (error: unknown, event: keyof Events) => void
  readonly #byEvent = new Map<keyof Events, Set<Listener>>()

  /** @param onError gets each error of a listener, and must not throw. */
  constructor(onError: (error: unknown, event: keyof Events) => void) {
    this.#onError = onError
  }

  /**
   * Returns a function that removes the listener. A function that is added twice is called once.
   *
   * @param missed an event that has happened already: this listener alone gets it, in a microtask.
   */
  add<E extends keyof Events>(event: E, fn: (payload: Events[E]) => unknown, missed?: Events[E]): () => void {
    const listeners = this.#byEvent.getOrInsert(event, new Set()).add(fn)
    if (missed !== undefined) this.#callLater(event, fn, missed)
    return () => void listeners.delete(fn)
  }

  /** Calls the listeners synchronously, except those that an earlier one adds or removes. Returns whether there were any. */
  emit<E extends keyof Events>(event: E, payload: Events[E]): boolean {
    const listeners = [...(this.#byEvent.get(event) ?? [])]
    for (const fn of listeners) this.#call(event, fn, payload)
    return listeners.length > 0
  }

  /** Like `emit`, in a microtask: for an emitter whose state is not ready for calls of its listeners. */
  emitLater<E extends keyof Events>(event: E, payload: Events[E]): void {
    for (const fn of this.#byEvent.get(event) ?? []) this.#callLater(event, fn, payload)
  }

  /** Removes all listeners. */
  clear(): void {
    this.#byEvent.clear()
  }

  #callLater(event: keyof Events, fn: Listener, payload: unknown): void {
    inMicrotask(() => this.#call(event, fn, payload))
  }

  #call(event: keyof Events, fn: Listener, payload: unknown): void {
    if (this.#byEvent.get(event)?.has(fn) !== true) return
    notify(fn, payload as never, (error) => this.#onError(error, event))
  }
}
