/**
 * Signals that serve one call after another. Adding and removing a listener of an `AbortSignal` costs a client's put a tenth
 * of its time, so such a signal has one permanent listener, which calls that of the current call.
 */

interface Current {
  listener: (() => void) | undefined
}

const currents = new WeakMap<AbortSignal, Current>()

export function reusableAbort(): AbortController {
  const abort = new AbortController()
  const current: Current = { listener: undefined }
  currents.set(abort.signal, current)
  abort.signal.addEventListener('abort', () => current.listener?.())
  return abort
}

/** Like `addEventListener('abort', listener)`, for any signal. */
export function addAbortListener(signal: AbortSignal, listener: () => void): void {
  const current = currents.get(signal)
  if (current !== undefined && current.listener === undefined) current.listener = listener
  else signal.addEventListener('abort', listener)
}

export function removeAbortListener(signal: AbortSignal, listener: () => void): void {
  const current = currents.get(signal)
  if (current?.listener === listener) current.listener = undefined
  else signal.removeEventListener('abort', listener)
}
