/**
 * Decides when signals end something that a plugin's method has opened, such as a schedule, an election or a mirror.
 * Such an object may make no call for hours, so it cannot wait for one of its calls to be aborted.
 */
import { AbortError } from '../../core/errors.ts'
import { addAbortListener, removeAbortListener } from '../../core/base/abort-listeners.ts'
import { limitsOf } from '../private-interfaces/call-limits.ts'

/** The fields of `MethodContext` that `lifetimeOf` needs. */
interface Opener {
  readonly store: Parameters<typeof limitsOf>[0]
  /** Aborts when the store closes. */
  readonly signal: AbortSignal
}

/**
 * Returns a controller that aborts when the object has to end, which may be at once. If the store has closed, the
 * reason is the store's error. If `callSignal` or the signal from `db.with` has aborted, the reason is an `AbortError`.
 *
 * Abort the controller when the object ends in any other way. That removes the listeners from those signals, which may
 * live as long as the application.
 *
 * @param callSignal the method's option `signal`.
 */
export function lifetimeOf({ store, signal: closed }: Opener, callSignal?: AbortSignal): AbortController {
  const lifetime = new AbortController()
  const signals = [closed, callSignal, limitsOf(store).signal]
  const follow = (): void => {
    const aborted = signals.find((signal) => signal?.aborted)
    if (aborted === closed) lifetime.abort(closed.reason)
    else if (aborted !== undefined) lifetime.abort(new AbortError(aborted.reason, 'not-applied'))
  }
  for (const signal of signals) addAbortListener(signal, follow)
  addAbortListener(lifetime.signal, () => signals.forEach((signal) => removeAbortListener(signal, follow)))
  follow()
  return lifetime
}
