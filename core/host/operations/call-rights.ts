/** Checks the permissions of an operation's caller again while the operation runs. */
import { RECHECK_MS, type Monitoring } from '../../store/access-monitor.ts'
import type { Admitted } from '../../store/admission.ts'
import type { Call } from '../../store/call-options.ts'
import type { CalledStore } from '../../store/plugin-calls.ts'
import { withGuardAccess } from '../../store/write/guard.ts'
import type { Registered } from './operation-calls.ts'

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

  /** Before each record of a stream. Throws if permissions have changed, and the caller is refused now. */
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
