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
import { quote } from '../../../core/base/quote.ts'
import { ConcordError } from '../../../core/errors.ts'
import type { BatchDone, CommandResult, OpResult, RecordView, TxnDone } from '../../../core/machine/index.ts'
import type { IncrementFailure } from '../../../core/machine/commands/result.ts'
import type {
  ConditionalResult,
  Entry,
  IncrementResult,
  Key,
  TxnOperationResult,
  TxnResult,
} from '../../../core/api/types.ts'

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

/** What the state machine answers to an increment, and what a node sends to its client. */
export type IncrementAnswer = IncrementResult | { readonly ok: false; readonly reason: IncrementFailure }

const IMPOSSIBLE_INCREMENT: Readonly<Record<IncrementFailure, string>> = {
  'not-a-number': 'the key does not hold a number of the type of `by`',
  overflow: 'the sum leaves the safe integers',
}

/** The error of an increment that changed nothing. It does not show the stored value, which may be a secret. */
function impossibleIncrement(key: Key, reason: IncrementFailure): ConcordError {
  const remedy =
    reason === 'overflow' ? 'Store a bigint for larger sums' : 'Put a number there, or delete the key'
  const text = `increment of ${quote(key)}: ${IMPOSSIBLE_INCREMENT[reason]}. ${remedy}`
  return new ConcordError('INVALID_VALUE', text, { details: { key, reason } })
}

/** @throws `INVALID_VALUE` - the increment was impossible. */
export function toIncrement(key: Key, answer: IncrementAnswer): IncrementResult {
  if (!answer.ok) throw impossibleIncrement(key, answer.reason)
  return answer
}

/** Turns an error of `toIncrement` back into its answer. Throws all other errors. */
export function answerOfIncrement(error: unknown): IncrementAnswer {
  const reason = ConcordError.is(error) && error.code === 'INVALID_VALUE' && error.details?.['reason']
  if (reason !== 'not-a-number' && reason !== 'overflow') throw error
  return { ok: false, reason }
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
    return result as TxnOperationResult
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
  const text = `operation ${index}: ${IMPOSSIBLE_INCREMENT[reason]}; nothing was written`
  throw new ConcordError('INVALID_VALUE', text, { details: { index, reason } })
}
