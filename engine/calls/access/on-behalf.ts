/**
 * Lets a plugin's operation write as its plugin, but in the name of its caller (`call.asPlugin`).
 *
 * Such a write has no token, so the `authorize` hooks admit it as the plugin's own. By itself it would have no author,
 * and would be applied even if the caller's token had been revoked. So its options carry a check of the operation's
 * caller, which runs whenever the write is authorized.
 */
import type { CallRequest } from '../../../core/api/hook-events.ts'
import { inheritKeys } from '../../../core/hooks/taps.ts'

const CHECK_CALLER = Symbol('checkCaller')

/** Authorizes the call of the operation again, and says who has made it. Throws if that caller is refused now. */
export type CheckCaller = () => Pick<CallRequest, 'actor' | 'credential' | 'decidedBy'>

/** Returns the defaults for a store whose calls are made in the name of the caller that `check` checks. */
export const onBehalfOf = <O extends object>(defaults: O, check: CheckCaller): O => ({
  ...defaults,
  [CHECK_CALLER]: check,
})

/**
 * If the request is made in the name of another caller, checks that caller and names it in the request. With that
 * caller's `decidedBy`, a write is authorized again if permissions change before it is applied.
 */
export function inheritCaller(request: CallRequest): void {
  const check = (request.options as { readonly [CHECK_CALLER]?: CheckCaller })[CHECK_CALLER]
  if (check === undefined) return
  const caller = check()
  request.actor = caller.actor
  request.credential = caller.credential
  inheritKeys(request, caller)
}
