/**
 * Lets any number of callers share one listener of a signal. `addEventListener` searches all listeners that a signal has,
 * so 10,000 waiters would block the event loop for seconds, and with it the renewals of holders.
 */

const listenersBySignal = new WeakMap<EventTarget, Set<() => void>>()

function notify(this: EventTarget): void {
  for (const listener of listenersBySignal.get(this)!) listener()
}

/** Like `addEventListener('abort')`. The listener must not throw. */
export function addAbortListener(signal: AbortSignal, listener: () => void): void {
  if (!listenersBySignal.has(signal)) listenersBySignal.set(signal, new Set())
  const listeners = listenersBySignal.get(signal)!
  if (listeners.size === 0) signal.addEventListener('abort', notify)
  listeners.add(listener)
}

export function removeAbortListener(signal: AbortSignal, listener: () => void): void {
  const listeners = listenersBySignal.get(signal)
  if (listeners?.delete(listener) === true && listeners.size === 0)
    signal.removeEventListener('abort', notify)
}
