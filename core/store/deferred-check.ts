/**
 * Checks the permissions of an operation with `isStoreOnly` where its answer is decided. Such a call starts on this node's state,
 * which may lack a revocation. Its first write or linearizable read settles that, without a round trip for the check alone.
 */
import type { ReadPoint } from '../node/read-waiters.ts'
import type { ReplicatedLog } from '../node/replicated-log.ts'
import type { Admission, Admitted } from './admission.ts'
import type { Call } from './call-options.ts'

const CHECK = Symbol('deferredCheck')

export class DeferredCheck {
  readonly #admission: Admission
  #admitted: Admitted
  /** This node's state has been current since the call began. */
  #isCurrent = false
  /** A write of the call has been applied under these permissions. It is too late to refuse the call then. */
  #hasWritten = false

  constructor(admission: Admission, admitted: Admitted) {
    this.#admission = admission
    this.#admitted = admitted
  }

  /** Adds the check to the defaults of the calls that the operation makes. */
  addTo(defaults: object): void {
    ;(defaults as Record<symbol, unknown>)[CHECK] = this
  }

  markCurrent(): void {
    this.#isCurrent = true
    this.#outer?.markCurrent()
  }

  markWritten(): void {
    this.#hasWritten = true
    this.#outer?.markWritten()
  }

  /** The check of the operation that has called this one. */
  get #outer(): DeferredCheck | undefined {
    return deferredCheckIn(this.#admitted.request.options)
  }

  /** Throws if this node's state refuses the operation now. */
  recheck(): void {
    if (!this.#hasWritten) this.#admitted = this.#admission.recheck(this.#admitted)
  }

  /**
   * Completes the check before the caller is answered. Waits only if `run` has answered from this node's state alone. Throws
   * or rejects like `recheck`.
   */
  finish(log: ReplicatedLog, consistency: Call['consistency'], call: Call): Promise<void> | undefined {
    if (!this.#hasWritten && !this.#isCurrent && !log.canReadNow(consistency))
      return log.readPoint(consistency, 0, call).then(() => {
        this.markCurrent()
        this.recheck()
      })
    this.recheck()
    return undefined
  }
}

/** The check of the operation that makes a call with these options. */
export const deferredCheckIn = (options: object): DeferredCheck | undefined =>
  (options as { readonly [CHECK]?: DeferredCheck })[CHECK]

/** Waits for the read point of a call, which also serves the check of its operation. */
export function readPointOf(
  log: ReplicatedLog,
  call: Call,
  consistency = call.consistency,
): Promise<ReadPoint> {
  const point = log.readPoint(consistency, call.minRevision, call)
  const check = deferredCheckIn(call.options)
  if (check === undefined || consistency === 'eventual') return point
  return point.then((reached) => {
    check.markCurrent()
    check.recheck()
    return reached
  })
}
