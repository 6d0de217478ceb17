/** Checks the permissions of an operation's caller: before the operation starts, and again while it runs. */
import type { Access } from '../../../core/api/hook-events.ts'
import { ConcordError } from '../../../core/errors.ts'
import { RECHECK_MS, type Monitoring } from '../../calls/access-monitor.ts'
import { type Admitted, admitLinearizably } from '../../calls/admission.ts'
import type { Call } from '../../calls/call-options.ts'
import type { CalledStore } from '../../calls/plugin-calls.ts'
import { withGuardAccess } from '../../calls/write/guard.ts'
import type { Registered } from './operation-calls.ts'
import type { OperationTurn } from './operation-turn.ts'

/**
 * Authorizes a call at once, so that waiting calls share their reads of the permissions. A refusal is final only after the earlier
 * calls, because one of them may grant what is missing.
 *
 * @param turn undefined if the call is not ordered.
 */
export function authorize(
  one: Registered,
  store: CalledStore,
  access: readonly Access[],
  call: Call,
  turn?: OperationTurn,
): Admitted | Promise<Admitted> {
  const { name, operation } = one
  const { log, admission } = store
  // The log cannot refuse what `run` does outside of the store, so such an operation starts on current permissions.
  const admitting =
    operation.isStoreOnly === true
      ? admission.admitOrRefresh(log, name, access, call)
      : admitLinearizably(log, admission, name, access, call)
  if (turn === undefined || !(admitting instanceof Promise)) return admitting
  return admitting.catch(async (error: unknown) => {
    if (!ConcordError.is(error) || error.code !== 'FORBIDDEN') throw error
    await turn.waitToStart()
    await turn.waitToWrite()
    // This node's state is current by now. If each refused call asked the leader in its turn, a burst would hold up all writes.
    admission.reauthorize({ ...call, operation: name, access })
    return authorize(one, store, access, call)
  })
}

export class CallRights {
  readonly #operation: Registered
  readonly #store: CalledStore
  readonly #call: Call
  readonly #monitoring: Monitoring | undefined
  /** Undefined if the operation declares no permissions of its own. */
  #admitted: Admitted | undefined
  /** The authorization of the first scan, if the operation declares no permissions. */
  #firstScan: Admitted | undefined
  #hasRecords = false
  #isIdentified = false

  /** @param monitoring of the operation's stream, if it has one. */
  constructor(
    operation: Registered,
    store: CalledStore,
    call: Call,
    admitted: Admitted | undefined,
    monitoring: Monitoring | undefined,
  ) {
    this.#operation = operation
    this.#store = store
    this.#call = call
    this.#admitted = admitted
    this.#monitoring = monitoring
    if (admitted !== undefined) monitoring?.add(admitted)
    else this.#monitorCaller()
  }

  /**
   * Checks the caller again, after a wait for earlier calls and before each record of a stream. Throws if permissions have
   * changed, and the caller is refused now.
   */
  recheck(): void {
    if (this.#admitted !== undefined) this.#admitted = this.#store.admission.recheck(this.#admitted)
    // This node may not have known a new token when the stream began.
    else if (!this.#hasRecords) this.#monitorCaller()
    this.#hasRecords = true
  }

  /** Before the result of a read is returned: like `recheck`, and after a long call also for an expired token. */
  checkResult(durationMs: number): void {
    const admitted = this.#admitted ?? this.#firstScan
    if (admitted === undefined) return
    if (durationMs < RECHECK_MS) this.#store.admission.recheck(admitted)
    else this.#store.admission.reauthorize(admitted.request)
  }

  /** See `WriteAuthority.admit`. */
  admitWrite(): Admitted | Promise<Admitted> | undefined {
    const { name, operation } = this.#operation
    if (this.#admitted !== undefined) return this.#store.admission.reauthorize(this.#admitted.request)
    const access = withGuardAccess([], this.#call.guard)
    if (operation.access === 'public' && access.length === 0) return undefined
    return this.#store.admission.admitOrRefresh(this.#store.log, name, access, this.#call)
  }

  /** A call that declares no permissions depends on those of its first scan, with which a new call would begin. */
  onScan(admitted: Admitted): void {
    if (this.#admitted !== undefined || this.#firstScan !== undefined) return
    this.#firstScan = admitted
    this.#monitoring?.add(admitted)
  }

  /** A stream with `access: 'store'` ends with the token of its caller, whichever keys it has read. */
  #monitorCaller(): void {
    const { name, operation } = this.#operation
    if (this.#monitoring === undefined || operation.access !== 'store' || this.#isIdentified) return
    const identified = this.#store.admission.identify(name, this.#call)
    if (identified === undefined) return
    this.#isIdentified = true
    this.#monitoring.add(identified)
  }
}
