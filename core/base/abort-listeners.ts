/**
 * Lets any number of calls share one listener of a signal. `addEventListener` searches all listeners that a signal has, so
 * 10,000 calls with the signal of an application would block the event loop for seconds.
 */

type Listener = () => void

/** The listeners of one signal. */
class SharedListener {
  /** It stays on its signal while there are no listeners. */
  isPermanent = false
  /** Most signals have one listener at a time, and need no set. */
  #first: Listener | undefined
  #others: Set<Listener> | undefined

  get isEmpty(): boolean {
    return this.#first === undefined && (this.#others === undefined || this.#others.size === 0)
  }

  add(listener: Listener): void {
    if (this.isEmpty) this.#first = listener
    else if (this.#first !== listener) (this.#others ??= new Set()).add(listener)
  }

  /** Returns whether it was a listener. */
  delete(listener: Listener): boolean {
    if (this.#first !== listener) return this.#others?.delete(listener) === true
    this.#first = undefined
    return true
  }

  /** Calls the listeners in their order, except those that an earlier one adds or removes. */
  readonly notify = (): void => {
    const others = [...(this.#others ?? [])]
    this.#first?.()
    for (const listener of others) if (this.#others!.has(listener)) listener()
  }
}

/**
 * Replaces the signal from `db.with` in calls that must go ahead after that signal has aborted, such as the release of
 * a lock. It keeps no listeners, because it would never call them, and they would keep their stores in memory.
 */
export const NEVER_ABORTS: AbortSignal = Object.assign(new AbortController().signal, {
  addEventListener: () => {},
  removeEventListener: () => {},
})

const bySignal = new WeakMap<AbortSignal, SharedListener>()

/**
 * Like `signal.addEventListener('abort', listener)`, in constant time however many listeners the signal has. The listener must
 * not throw. Remove it when its work ends: the signal may live as long as the application, and keeps all that it references.
 *
 * @param signal undefined: nothing happens.
 */
export function addAbortListener(signal: AbortSignal | undefined, listener: Listener): void {
  if (signal == null || signal === NEVER_ABORTS) return
  let shared = bySignal.get(signal)
  if (shared === undefined) {
    // The light signal of a running call dispatches no events, and has a list of its own.
    if (typeof signal.dispatchEvent !== 'function') return signal.addEventListener('abort', listener)
    bySignal.set(signal, (shared = new SharedListener()))
  }
  if (!shared.isPermanent && shared.isEmpty) signal.addEventListener('abort', shared.notify)
  shared.add(listener)
}

/** Removes a listener of `addAbortListener`. Nothing happens if the signal is undefined, or does not have that listener. */
export function removeAbortListener(signal: AbortSignal | undefined, listener: Listener): void {
  if (signal == null) return
  const shared = bySignal.get(signal)
  if (shared === undefined) signal.removeEventListener('abort', listener)
  else if (shared.delete(listener) && !shared.isPermanent && shared.isEmpty)
    signal.removeEventListener('abort', shared.notify)
}

/**
 * For a signal that serves one call after another. Adding and removing a listener of an `AbortSignal` costs a client's put a
 * tenth of its time, so this one keeps its shared listener.
 */
export function reusableAbort(): AbortController {
  const abort = new AbortController()
  const shared = new SharedListener()
  shared.isPermanent = true
  bySignal.set(abort.signal, shared)
  abort.signal.addEventListener('abort', shared.notify)
  return abort
}
