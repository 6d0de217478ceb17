/**
 * Authorizes and reports actions that are not calls of a store, such as a command or a request to an HTTP route. They
 * pass the same `authorize` hooks and emit the same events as calls do, in the name of the given store's caller.
 */
import type { Access } from '../../../core/api/hook-events.ts'
import type { CallOptions } from '../../../core/api/types.ts'
import { type Admitted, admitLinearizably } from '../access/admission.ts'
import type { BegunCall } from './call-events.ts'
import { type CalledVerb, callRecord } from '../options/call-record.ts'
import { OPTIONS } from '../options/call-options.ts'
import type { StoreContext } from './store-context.ts'

/**
 * Rejects unless the caller has the permissions in `access`. The check uses up-to-date (linearizable) permissions, so
 * that a revoked token is refused. `whileAuthorized` wraps a stream so that it ends when they are revoked later.
 *
 * @param kind a closing node refuses a new call, but not a step of an operation in progress.
 */
export async function authorizeAction(
  store: StoreContext,
  name: string,
  access: readonly Access[],
  options?: CallOptions,
  kind: 'new call' | 'step' = 'new call',
): Promise<Admitted & { readonly whileAuthorized: <T>(source: AsyncIterable<T>) => AsyncIterable<T> }> {
  const { parts, backend, events, caller } = store
  const record = callRecord({ name, effect: 'cluster' }, caller)
  try {
    const call = store.check(options, OPTIONS.call, { record }, kind)
    // The action may reveal something without the store, such as a backup. A member that has just started may have
    // missed the cluster's first token, so it asks a leader first.
    if (access.length > 0) await backend.admission.gate?.tryToCatchUp(call)
    const admitted = await admitLinearizably(backend.log, backend.admission, name, access, call)
    return {
      ...admitted,
      whileAuthorized: (source) => parts.operations.whileAuthorized(source, admitted, backend),
    }
  } catch (error) {
    // Only a refusal is reported here. An admitted action reports itself.
    if (events.isWanted()) events.begin(record).ended({ error })
    throw error
  }
}

/**
 * Reports the start of an action. The caller reports the end through the returned object. Returns undefined if there is
 * nothing to admit, the action is not traced, and its events have no listener.
 *
 * With `toAdmit`, it throws if an `authorize` hook refuses the action. The hooks see a call of a plugin that demands no
 * permission, so the action needs no token, but a policy such as the audit log's `failClosed` applies.
 */
export function beginAction(store: StoreContext, action: CalledVerb): BegunCall | undefined {
  const { parts, events, caller } = store
  const { actor, target, toAdmit, isDryRun, prefix, ...called } = action
  const span = events.startSpan(called.name, caller, undefined)
  if (toAdmit === undefined && span === undefined && !events.isWanted()) return undefined
  const record = callRecord(called, caller)
  record.actor = actor
  record.target = target
  record.isDryRun = isDryRun
  record.prefix = prefix
  const begun = events.begin(record, span)
  try {
    if (toAdmit !== undefined)
      parts.admission.admit(called.name, [], { ...toAdmit, options: {}, caller: 'plugin' })
  } catch (error) {
    begun.ended({ error })
    throw error
  }
  return called.effect === 'read' ? begun : { ...begun, hold: parts.hold }
}
