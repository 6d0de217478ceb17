/**
 * Keeps it cheap to pass one `AbortSignal` to many calls at once. `addEventListener` searches all listeners that a
 * signal already has. If each call added a listener to the application's signal, the total time would grow with the
 * square of the number of calls. Tens of thousands of calls could then block the event loop for seconds.
 *
 * So this file adds just one real listener to a signal, the "shared listener". The listeners of the calls are kept in a
 * set, and the shared listener calls them when the signal aborts. The shared listener is added when the first call
 * begins to listen, and is normally removed when the last call stops listening.
 */

type Listener = () => void

/** The listeners of one signal. */
class SharedListener {
  /** If true, `notify` stays on the signal even while there are no listeners. See `reusableAbort`. */
  isPermanent = false
  /** The oldest listener is kept outside the set. Most signals have one listener at a time, and so never need a set. */
  #first: Listener | undefined
  #others: Set<Listener> | undefined

  get isEmpty(): boolean {
    return this.#first === undefined && (this.#others === undefined || this.#others.size === 0)
  }

  add(listener: Listener): void {
    if (this.isEmpty) this.#first = listener
    else if (this.#first !== listener) (this.#others ??= new Set()).add(listener)
  }

  /** Removes the listener. Returns false if it was not there. */
  delete(listener: Listener): boolean {
    if (this.#first !== listener) return this.#others?.delete(listener) === true
    this.#first = undefined
    return true
  }

  /**
   * The shared listener. It calls the listeners in the order in which they were added. If one of them adds or removes
   * another listener, that other listener is not called.
   */
  readonly notify = (): void => {
    const others = [...(this.#others ?? [])]
    this.#first?.()
    for (const listener of others) if (this.#others!.has(listener)) listener()
  }
}

const bySignal = new WeakMap<AbortSignal, SharedListener>()

/**
 * Like `signal.addEventListener('abort', listener)`, but takes constant time however many listeners the signal has. The
 * listener must not throw. Remove the listener when its work ends, because the signal may live as long as the
 * application, and keeps everything that the listener refers to in memory.
 *
 * @param signal if undefined, nothing happens.
 */
export function addAbortListener(signal: AbortSignal | undefined, listener: Listener): void {
  if (signal == null) return
  let shared = bySignal.get(signal)
  if (shared === undefined) {
    // A signal without `dispatchEvent` is not a real `AbortSignal`, but the cheap imitation that plugins' operations
    // get (engine/plugin-host/operations/running-calls.ts). It has its own set of listeners, so it needs no shared
    // listener.
    if (typeof signal.dispatchEvent !== 'function') return signal.addEventListener('abort', listener)
    bySignal.set(signal, (shared = new SharedListener()))
  }
  if (!shared.isPermanent && shared.isEmpty) signal.addEventListener('abort', shared.notify)
  shared.add(listener)
}

/**
 * Removes a listener that `addAbortListener` has added. Does nothing if the signal is undefined, or does not have that
 * listener.
 */
export function removeAbortListener(signal: AbortSignal | undefined, listener: Listener): void {
  if (signal == null) return
  const shared = bySignal.get(signal)
  if (shared === undefined) signal.removeEventListener('abort', listener)
  else if (shared.delete(listener) && !shared.isPermanent && shared.isEmpty)
    signal.removeEventListener('abort', shared.notify)
}

/**
 * Returns a controller whose signal is meant to serve one call after another. The shared listener stays on this signal
 * between the calls. Adding and removing it for each call would take a tenth of the time that a client spends on a
 * `put`.
 */
export function reusableAbort(): AbortController {
  const abort = new AbortController()
  const shared = new SharedListener()
  shared.isPermanent = true
  bySignal.set(abort.signal, shared)
  abort.signal.addEventListener('abort', shared.notify)
  return abort
}
