/**
 * Prepares writes: authorizes them, has plugins rewrite them, and keeps them behind earlier writes to the same keys that are
 * not ready yet. proposing.ts then proposes them.
 */
import type { Call } from '../call-options.ts'
import type { BareCommand } from './bare-command.ts'
import type { CheckedTxn } from '../txn/conditions.ts'
import type { Admitted, Admission } from '../admission.ts'
import { fingerprintOf } from './fingerprint.ts'
import type { Access, Write } from '../../api/hook-events.ts'
import { encodeDelete, encodeIncrement, encodePut, encodeTouch, encodeTxn } from '../../machine/index.ts'
import type { ReplicatedLog } from '../../node/replicated-log.ts'
import { type Observer, observe } from '../../node/waiters.ts'
import { copyWrites } from './copied-values.ts'
import { withGrace } from '../promised.ts'
import type { MapResult } from './guarded-write.ts'
import { type Encode, HELD_CALL_BYTES, Proposing } from './proposing.ts'
import type { Key } from '../../api/types.ts'

/** Memory of each write of a call that waits for admission, besides its key and value. */
const HELD_WRITE_BYTES = 64

/** A write that is ready to be proposed. */
interface Prepared {
  readonly admitted: Admitted
  readonly writes: readonly Write[]
  /** The encoded command, on a node that compresses values. */
  readonly bare?: BareCommand | undefined
}

export class WritePath {
  readonly #log: ReplicatedLog
  readonly #admission: Admission
  readonly #proposing: Proposing

  constructor(log: ReplicatedLog, admission: Admission) {
    this.#log = log
    this.#admission = admission
    this.#proposing = new Proposing(log, admission)
  }

  /** @param reads permissions to read that the call needs in addition to those of its writes. */
  write<R>(
    operation: string,
    writes: readonly Write[],
    call: Call,
    encode: Encode,
    map?: MapResult<R>,
    reads: readonly Access[] = [],
  ): Promise<R> {
    const access = this.#admission.hasNoTaps ? NOTHING : accessOf(writes, reads)
    const admitted = this.#admission.enter(this.#log, operation, access, call)
    const { writeOrder, rewrites } = this.#admission
    const { token } = call.options
    if (!rewrites && !(admitted instanceof Promise) && writeOrder.isTurnOf(token, writes)) {
      return this.#proposing.propose(admitted, writes, call, encode, map)
    }
    // Copied and fingerprinted now: the caller may change its objects afterwards, and a tap may rewrite each attempt differently.
    const { given, bytes } = captured(writes)
    const marked = rewrites
      ? { ...call, fingerprint: call.fingerprint ?? fingerprintOf(call, [operation, given]) }
      : call
    const prepare = (late: Admitted): Prepared | Promise<Prepared> =>
      this.#prepared(late, given, marked, encode)
    return writeOrder.inOrder(
      { token, keys: given.map(({ key }) => key), bytes },
      () => (admitted instanceof Promise ? admitted.then(prepare) : prepare(admitted)),
      (turn) => this.#log.within(turn, withGrace(call)),
      ({ admitted: held, writes: ready, bare }) =>
        bare === undefined
          ? this.#proposing.propose(held, ready, marked, encode, map)
          : this.#proposing.proposeBare(held, bare, map),
    )
  }

  /** The fast path of a put, when no plugin taps `authorize` or `write`. */
  put<R>(key: Key, value: unknown, ttlMs: number | undefined, call: Call, observer?: Observer): Promise<R> {
    // Only a plugin that compresses can make writes wait here.
    if (this.#admission.writeOrder.isIdle) return this.#proposing.put(key, value, ttlMs, call, observer)
    return observe(this.write('put', [{ op: 'put', key, value, ttlMs }], call, encodeOne), observer)
  }

  #prepared(
    admitted: Admitted,
    given: readonly Write[],
    call: Call,
    encode: Encode,
  ): Prepared | Promise<Prepared> {
    const writes = this.#admission.incoming(admitted.request, given)
    const prepare = (ready: readonly Write[]): Prepared | Promise<Prepared> => {
      if (!this.#admission.compresses) return { admitted, writes: ready }
      const bare = this.#proposing.bare(ready, call, encode)
      return 'ready' in bare
        ? bare.ready.then((late) => ({ admitted, writes: ready, bare: late }))
        : { admitted, writes: ready, bare }
    }
    return writes instanceof Promise ? writes.then(prepare) : prepare(writes)
  }
}

/** The command of a call that writes one key. */
export const encodeOne: Encode = (writer, header, [write], maxBytes) => {
  if (write === undefined) return
  if (write.op === 'put') encodePut(writer, header, write.key, write.value, write.ttlMs, maxBytes)
  else if (write.op === 'delete') encodeDelete(writer, header, write.key)
  else if (write.op === 'touch') encodeTouch(writer, header, write.key, write.ttlMs)
  else encodeIncrement(writer, header, write.key, write.by, write.ttlMs)
}

/** The writes are applied only if the keys have these revisions. */
export function encodeCompared(compares: CheckedTxn['compares']): Encode {
  return (writer, header, success, maxBytes) =>
    encodeTxn(writer, header, { compares, success, failure: [] }, maxBytes)
}

/** A transaction whose writes are replaced by the rewritten ones, in order. */
export function encodeRewritten(txn: CheckedTxn): Encode {
  return (writer, header, writes, maxBytes) => {
    let at = 0
    const next = (op: CheckedTxn['success'][number]): CheckedTxn['success'][number] =>
      op.op === 'get' ? op : (writes[at++] ?? op)
    const success = txn.success.map(next)
    const failure = txn.failure.map(next)
    encodeTxn(writer, header, { compares: txn.compares, success, failure }, maxBytes)
  }
}

/** The permissions of a call are computed only if a plugin taps a hook that runs before calls. */
const NOTHING: readonly Access[] = []

function accessOf(writes: readonly Write[], reads: readonly Access[]): readonly Access[] {
  const isOne = writes.length === 1 && reads.length === 0
  return isOne ? [writeAccess(writes[0]!)] : [...writes.map(writeAccess), ...reads]
}

/** The writes with copied values, and their approximate memory. */
function captured(writes: readonly Write[]): { readonly given: readonly Write[]; readonly bytes: number } {
  const { own, bytes } = copyWrites(writes)
  const keys = writes.reduce((sum, { key }) => sum + HELD_WRITE_BYTES + key.length, 0)
  return { given: own, bytes: HELD_CALL_BYTES + keys + bytes }
}

export const writeAccess = ({ op, key }: Write): Access => ({
  permission: op === 'delete' ? 'delete' : 'write',
  key,
})
