/**
 * Tells claims that their store or client has closed. Thousands of claims may come and go, so they share one abort
 * listener, and are kept in a `Bag`, which is cheaper for that than the set of `addAbortListener`.
 */
import { addAbortListener } from '../../../core/base/abort-listeners.ts'
import { Bag } from '../../../engine/helpers/bag.ts'

const listenersByHandle = new WeakMap<AbortSignal, Bag<() => void>>()

/** Returns the functions that are called when `signal` aborts, which it does when its store or client closes. */
export function closeListenersOf(signal: AbortSignal): Bag<() => void> {
  if (!listenersByHandle.has(signal)) {
    const listeners = new Bag<() => void>()
    listenersByHandle.set(signal, listeners)
    addAbortListener(signal, () => {
      for (const listener of listeners) listener()
    })
  }
  return listenersByHandle.get(signal)!
}
