/**
 * Lets any number of callers share one listener of a signal. `addEventListener` searches all listeners that a signal has,
 * so 10,000 waiters would block the event loop for seconds, and with it the renewals of holders.
 */

interface Shared {
  readonly listeners: Set<() => void>
  readonly notify: () => void
}

const bySignal = new WeakMap<AbortSignal, Shared>()

/** Like `addEventListener('abort')`. The listener must not throw. */
export function addSharedListener(signal: AbortSignal, listener: () => void): void {
  if (!bySignal.has(signal)) {
    const listeners = new Set<() => void>()
    bySignal.set(signal, { listeners, notify: () => listeners.forEach((one) => one()) })
  }
  const { listeners, notify } = bySignal.get(signal)!
  if (listeners.size === 0) signal.addEventListener('abort', notify)
  listeners.add(listener)
}

export function removeSharedListener(signal: AbortSignal, listener: () => void): void {
  const shared = bySignal.get(signal)
  if (shared?.listeners.delete(listener) === true && shared.listeners.size === 0)
    signal.removeEventListener('abort', shared.notify)
}
