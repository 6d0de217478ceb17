/**
 * Keeps a handwritten route from telling its caller that nothing has changed when it has written. Suppose that a route
 * makes two puts, and the second is refused with `OVERLOADED`. That error has the outcome `not-applied`, so the caller
 * would repeat the request, and with it the first put.
 */
import type { Store } from '../../api/store.ts'
import { AbortError, ConcordError } from '../../errors.ts'
import { ON_CHANGE } from '../../store/internal.ts'
import { withUnknownOutcome } from '../operations/operation-calls.ts'
import type { Route, RouteCall } from './routes.ts'

/** Returns the route with a handler whose errors have the outcome `unknown` after a write through `call.store`. */
export function withTrackedWrites(route: Route): Route {
  const name = `${route.method} ${route.path}`
  async function handle(call: RouteCall): Promise<unknown> {
    let hasWritten = false
    let store: Store | undefined
    const tracking: object = { [ON_CHANGE]: () => (hasWritten = true) }
    // The call is not copied, because it creates its store and its signals only when they are used.
    const get = (_: RouteCall, field: keyof RouteCall): unknown =>
      field === 'store' ? (store ??= call.store.with(tracking)) : call[field]
    try {
      return await route.handle(new Proxy(call, { get }))
    } catch (error) {
      if (!hasWritten) throw error
      if (ConcordError.is(error)) throw withUnknownOutcome(name, error)
      if (error instanceof AbortError) throw new AbortError(error.cause, 'unknown')
      // The server would report an error of its own, such as that of a stalled upload, as `not-applied`.
      throw new Error(`${name} failed after a write`, { cause: error })
    }
  }
  return { ...route, handle }
}
