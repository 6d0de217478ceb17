/**
 * Converts the results of the state machine, which applies the log's commands to the keys, into what a caller gets.
 *
 * The two differ in three ways:
 *
 * - The machine gives the time at which a key expires, while the caller gets the seconds that are left.
 * - The machine's values may still be encoded. So the functions here take the decoded value, or a callback to decode
 *   it.
 * - Some calls, such as `putIf`, run as a transaction, whose result has to be translated back.
 *
 * "Cluster time" is the clock, in milliseconds, by which the cluster expires keys.
 */
import type { Stored } from '../../core/codec/index.ts'
import { ConcordError } from '../../core/errors.ts'
import type {
  BatchDone,
  CommandResult,
  IncrementDone,
  OpResult,
  RecordView,
  TxnDone,
} from '../../core/machine/index.ts'
import type {
  ConditionalResult,
  Entry,
  IncrementResult,
  TxnOperationResult,
  TxnResult,
} from '../../core/api/types.ts'

/**
 * The seconds until a key expires, or null if it never does (`expiresAt` is 0). The result is at least 0.001, so that a
 * key that can still be read never shows a TTL of 0.
 */
export function secondsLeft(expiresAt: number, clusterTime: number): number | null {
  return expiresAt === 0 ? null : Math.max(1, Math.ceil(expiresAt - clusterTime)) / 1000
}

export function toEntry(record: RecordView, clusterTime: number, value: unknown): Entry {
  return {
    key: record.key,
    value,
    revision: record.revision,
    createRevision: record.createRevision,
    version: record.version,
    ttl: secondsLeft(record.expiresAt, clusterTime),
  }
}

/** The result of an increment. If it was refused, it includes the key's current value, which `open` decodes. */
export function toIncrement(
  result: CommandResult | OpResult,
  open: (stored: Stored) => unknown,
): IncrementResult {
  const done = result as IncrementDone
  return done.ok ? done : { ok: false, reason: done.reason, current: open(done.current) }
}

/**
 * The result of `putIf` or `deleteIf`, which ran as a transaction with one comparison. If the comparison failed,
 * `reason` says why: the key is `absent`, is `present` although it should not be, or has `changed`.
 *
 * @param absentWanted whether the condition was that the key does not exist.
 */
export function toConditional(
  done: TxnDone,
  absentWanted: boolean,
  entry: (record: RecordView) => Entry,
): ConditionalResult {
  if (done.succeeded) return { ok: true, revision: done.revision }
  const current = done.conflict?.current
  if (current === undefined) return { ok: false, reason: 'absent' }
  return { ok: false, reason: absentWanted ? 'present' : 'changed', current: entry(current) }
}

/** The result of a transaction, with the records that it has read converted to entries. Throws like `throwIfFailed`. */
export function toTxn(done: TxnDone, entry: (record: RecordView) => Entry): TxnResult {
  throwIfFailed(done)
  const results = done.results.map((result): TxnOperationResult => {
    if ('entry' in result) return { entry: result.entry === undefined ? undefined : entry(result.entry) }
    // The other results need no decoding. Only a failed increment carries a stored value, and that has thrown above.
    return result
  })
  return { succeeded: done.succeeded, revision: done.revision, results }
}

/** The results of a batch, one per item. */
export function toMany(result: CommandResult): OpResult[] {
  const done = result as BatchDone
  throwIfFailed(done)
  return done.results as OpResult[]
}

/**
 * Throws `INVALID_VALUE` if a batch or a transaction contained an impossible increment. None of its writes was then
 * made.
 */
export function throwIfFailed({ failed }: BatchDone | TxnDone): void {
  if (failed === undefined) return
  const { index, reason } = failed
  throw new ConcordError(
    'INVALID_VALUE',
    reason === 'overflow'
      ? `operation ${index}: the sum leaves the safe integers; nothing was written`
      : `operation ${index}: the key does not hold a number of the type of \`by\`; nothing was written`,
    { details: { index, reason } },
  )
}
