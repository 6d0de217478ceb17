/**
 * Executes conditional writes whose condition depends on the value: `expected` and `condition`. It is checked here, or in the
 * client.
 *
 * The condition must not be checked again for a retry with a request id, because the first attempt may have changed the value:
 * the replicated table of requests is read first (6.3). The fingerprint of the id covers the caller's arguments, since the
 * command itself differs between attempts by the revision that was checked.
 */
import type { Call } from '../call-options.ts'
import type { CheckedCondition } from './conditions.ts'
import type { Admission } from '../admission.ts'
import { ConcordError, refusedAs } from '../../errors.ts'
import { describe } from '../../base/describe.ts'
import { fingerprintOf } from '../write/fingerprint.ts'
import type { Write } from '../../api/hook-events.ts'
import { type TxnDone, USERS, findRequest } from '../../machine/index.ts'
import type { ReplicatedLog } from '../../node/replicated-log.ts'
import { type Precondition, expecting, satisfying, writeIfPermitted } from './optimistic.ts'
import { copyOf } from '../write/copied-values.ts'
import { readAccess } from '../read.ts'
import type { TxnPath } from './txn.ts'
import { writeAccess } from '../write/write.ts'
import type {
  ConditionalResult,
  PutResult,
  Revision,
  TxnOperation,
  TxnResult,
  Value,
} from '../../api/types.ts'

type ValueCondition = Exclude<CheckedCondition, { readonly kind: 'revision' }>

export class ValueConditionPath {
  readonly #log: ReplicatedLog
  readonly #admission: Admission
  readonly #txns: TxnPath

  constructor(log: ReplicatedLog, admission: Admission, txns: TxnPath) {
    this.#log = log
    this.#admission = admission
    this.#txns = txns
  }

  /** Checks the condition here, on a linearizable read, and again after a conflicting write. */
  async write(
    operation: 'putIf' | 'deleteIf',
    write: Write,
    condition: ValueCondition,
    call: Call,
  ): Promise<ConditionalResult> {
    // A caller that may not write must not learn whether the condition holds.
    const entered = this.#admission.enter(
      this.#log,
      operation,
      [writeAccess(write), readAccess(write.key)],
      call,
    )
    // Captured now: the caller may change its objects while the condition is checked.
    const requested = operationOf(write)
    const precondition: Precondition =
      condition.kind === 'expected' ? expecting(copyOf(condition.value)) : satisfying(condition.fn)
    const marked = { ...call, fingerprint: fingerprintOf(call, [operation, requested, markOf(condition)]) }
    await entered
    const recorded = await this.#recorded(marked)
    if (recorded !== undefined) return { ok: true, revision: recorded.revision }
    return writeIfPermitted(this.#txns.optimist(operation, marked), write.key, precondition, requested)
  }

  async recordedResult(requested: TxnOperation, call: Call): Promise<PutResult | undefined> {
    const recorded = await this.#recorded(this.#checkedByClient(requested, call).call)
    return recorded === undefined ? undefined : { revision: recorded.revision }
  }

  commit(requested: TxnOperation, revision: Revision, call: Call): Promise<TxnResult> {
    const checked = this.#checkedByClient(requested, call)
    const request = { compare: [{ key: requested.key, revision }], success: [requested] }
    return this.#txns.commit(checked.name, request, checked.call)
  }

  #checkedByClient(
    requested: TxnOperation,
    call: Call,
  ): { readonly name: 'putIf' | 'deleteIf'; readonly call: Call } {
    if (requested.op !== 'put' && requested.op !== 'delete') {
      throw new ConcordError(
        'INVALID_ARGUMENT',
        `op: found ${describe(requested.op)}, expected "put" or "delete": only they have a condition`,
      )
    }
    const name = requested.op === 'put' ? 'putIf' : 'deleteIf'
    return { name, call: { ...call, fingerprint: fingerprintOf(call, [name, requested, 'condition']) } }
  }

  /** The result recorded under the call's request id, if it took effect before. */
  async #recorded(call: Call): Promise<TxnDone | undefined> {
    const { requestId, fingerprint = '' } = call
    if (requestId === undefined) return undefined
    const admitted = await this.#admission.enter(this.#log, 'recall', [], call)
    await this.#log.readPoint('leader', 0, call)
    const { actor } = this.#admission.recheck(admitted).request
    const known = findRequest(this.#log.machine, { space: USERS, actor, requestId, call: fingerprint })
    if (known === undefined) return undefined
    if (known.call !== fingerprint) throw refusedAs('REQUEST_ID_REUSED', { requestId })
    return known.result as TxnDone
  }
}

/** Functions cannot be compared: two calls with a `condition` are the same if all other arguments are. */
const markOf = (condition: ValueCondition): unknown =>
  condition.kind === 'expected' ? ['expected', condition.value] : 'condition'

/** A put or delete as an operation of the public API, with a copy of the value. */
function operationOf(write: Write): TxnOperation {
  if (write.op !== 'put') return { op: 'delete', key: write.key }
  const { key, value, ttlMs } = write
  return {
    op: 'put',
    key,
    value: copyOf(value) as Value,
    ttl: ttlMs === undefined ? undefined : ttlMs / 1000,
  }
}
