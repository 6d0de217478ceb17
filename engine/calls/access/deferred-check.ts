/**
 * Saves a round trip through the cluster when a plugin's operation (a method that the plugin adds to the store) is
 * authorized. This node's state may lag, and so may still accept a token that was just revoked. An operation therefore
 * normally waits for a read point before it starts, which is the moment at which the node's state is confirmed to be
 * current.
 *
 * An operation that declares `isStoreOnly` changes nothing except through the store, so it can start at once and be
 * checked later. A `DeferredCheck` travels in the options of the store calls that the operation makes, and is settled
 * in one of three ways:
 * - A write is refused when it is applied if the caller's permissions have changed. So a write that succeeds proves
 *   them.
 * - A linearizable read may have to wait for a read point anyway. `readPointOf` repeats the check there.
 * - If neither has happened, `finish` makes up for it before the caller gets the result. If the operation only reads
 *   and its caller has asked for `eventual` consistency, this node's state is enough for that.
 *
 * engine/plugin-host/operations/admitted-call.ts creates the check. `Admission` runs the `authorize` hooks for it.
 */
import type { ReadPoint } from '../../node/read-waiters.ts'
import type { ReplicatedLog } from '../../node/replicated-log.ts'
import type { Admission, Admitted } from './admission.ts'
import type { Call } from '../options/call-options.ts'

const CHECK = Symbol('deferredCheck')

export class DeferredCheck {
  readonly #admission: Admission
  #admitted: Admitted
  /** This node's state has been confirmed as current at some moment since the call began. */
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

  /**
   * Throws if the caller's permissions have changed on this node, and no longer allow the operation. Does nothing once
   * the operation has written.
   */
  recheck(): void {
    if (!this.#hasWritten) this.#admitted = this.#admission.recheck(this.#admitted)
  }

  /**
   * Completes the check before the caller is answered. It waits for a read point only if no write or read has settled
   * the check, and the state cannot be read at once with this `consistency`. Throws or rejects like `recheck`.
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

/**
 * Waits for the read point of a store call. If the call belongs to an operation with a deferred check, that check is
 * repeated there. An `eventual` read does not count, because it does not confirm that the state is current.
 */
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
