/**
 * Keeps a "sweep" from finding keys that are newer than its call. A sweep is a call of an operation that goes through
 * a range of keys and changes only some of them, as a deletion by a filter does. It waits for its caller's earlier
 * writes to the range, but later writes do not wait for it.
 *
 * Suppose that a caller puts key a, starts a sweep, and puts key b, all without `await`. The two puts may be applied
 * together, before the sweep can look. It must find a, but not b. So the sweep proposes an empty transaction between
 * them, which gives it the revision of the store at that point of the log. Its scans skip the keys that were
 * created later.
 *
 * An earlier call that has not proposed its writes yet will make them after that point. So the sweep notes the keys that
 * such calls may write, and never skips those.
 */
import type { ScannedRecord, Touched } from '../../../core/api/operations.ts'
import type { Revision } from '../../../core/api/types.ts'
import { type TxnDone, encodeTxn } from '../../../core/machine/index.ts'
import type { Admitted } from '../../calls/access/admission.ts'
import type { Backend } from '../../calls/backend.ts'
import type { Call } from '../../calls/options/call-options.ts'
import type { CallOrder } from '../../calls/order/call-order.ts'
import { Overlaps, type Touches } from '../../calls/order/overlaps.ts'
import { linearizable } from '../../calls/txn/txn.ts'
import { proposeWrites } from '../../calls/write/propose-write.ts'
import { NO_ACCESS, type RequestedWrite } from '../../calls/write/requested-write.ts'

type PickRecord<T> = (record: ScannedRecord) => T | undefined

const EMPTY_TRANSACTION: RequestedWrite<TxnDone> = {
  operation: 'txn',
  writes: [],
  reads: NO_ACCESS,
  encode: (writer, header, _, maxBytes) =>
    encodeTxn(writer, header, { compares: [], success: [], failure: [] }, maxBytes),
}

/** A sweep declares nothing but prefixes of the application's keys that it reads. */
export const isSweep = (declared: readonly Touched[] | undefined): boolean =>
  declared !== undefined &&
  declared.length > 0 &&
  declared.every(({ prefix, isRead, space = '' }) => prefix !== undefined && isRead === true && space === '')

export class Sweep {
  /** Set if `begin` has proposed the empty transaction, and resolves when that has ended. It never rejects. */
  beginning: Promise<void> | undefined
  readonly #backend: Backend
  readonly #call: Call
  /** The keys of the caller's earlier writes that were not proposed yet when the call was made. */
  readonly #lateWrites = new Overlaps()
  /** The revision of the store when the sweep began. Undefined if it begins only with its scan. */
  #beganAt: Revision | undefined

  constructor(backend: Backend, call: Call, touches: Touches, order: CallOrder) {
    this.#backend = backend
    this.#call = call
    for (const holds of [order.unproposed, backend.writeState.postponedWrites.laneOf(backend, call)])
      if (holds?.overlaps(touches) === true) for (const keys of holds.touches()) this.#lateWrites.hold(keys)
  }

  /** @param areEarlierWritesApplied whether the caller's earlier writes to the range had ended when the call was made. */
  begin(admitted: Admitted, areEarlierWritesApplied: boolean): void {
    const { log } = this.#backend
    if (areEarlierWritesApplied && log.canReadNow(linearizable(this.#call).consistency))
      this.#beganAt = log.machine.revision
    else this.beginning = this.#beginInLog(admitted)
  }

  async #beginInLog(admitted: Admitted): Promise<void> {
    const call = { ...this.#call, guard: undefined, requestId: undefined, record: undefined }
    try {
      this.#beganAt = (await proposeWrites(this.#backend, call, EMPTY_TRANSACTION, admitted)).revision
    } catch {
      // The sweep then begins with its scan. If the cause lasts, the sweep's own reads and writes report it.
    }
  }

  /** Wraps the function that a scan calls for each record. */
  withoutNewKeys<T>(pick: PickRecord<T>): PickRecord<T> {
    const beganAt = this.#beganAt
    if (beganAt === undefined) return pick
    return (record) => {
      // A key that has not changed since is not new, and that test needs no entry.
      const isNew = record.revision > beganAt && record.entry(false).createRevision > beganAt
      return isNew && !this.#lateWrites.overlaps([{ key: record.key, isRead: true }])
        ? undefined
        : pick(record)
    }
  }
}
