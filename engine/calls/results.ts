/**
 * Converts results of the machine to those of the caller: records to entries, stored values to decoded ones,
 * and the outcome of a transaction to that of the call which was implemented by it.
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

/** Seconds left at a cluster time: more than 0 while the key is visible, null for a key that does not expire. */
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

export function toIncrement(
  result: CommandResult | OpResult,
  open: (stored: Stored) => unknown,
): IncrementResult {
  const done = result as IncrementDone
  return done.ok ? done : { ok: false, reason: done.reason, current: open(done.current) }
}

/** The result of a put or delete with one compare; `absentWanted`: the compare required an absent key. */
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

export function toTxn(done: TxnDone, entry: (record: RecordView) => Entry): TxnResult {
  throwIfFailed(done)
  const results = done.results.map((result): TxnOperationResult => {
    if ('entry' in result) return { entry: result.entry === undefined ? undefined : entry(result.entry) }
    // No increment has failed, so none has a stored value.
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

/** Throws `INVALID_VALUE` if an increment was impossible, so that nothing was written. */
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
