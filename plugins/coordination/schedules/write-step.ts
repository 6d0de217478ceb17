/** Writes the result of a schedule's step (see step.ts) to its two keys, in one transaction. */
import {
  deepEqualValues,
  type Entry,
  type Store,
  type TxnOperation,
  untraced,
} from '../../../engine/plugin.ts'
import { runKey, type ScheduleRecord, stateKey, type Stored, storedIn, writeFitting } from './record.ts'
import type { ProcessState } from './step-input.ts'
import type { Step } from './step.ts'

/** A step whose record is in the store. */
export interface StoredStep {
  readonly step: Step
  /** What the process knew when it computed the step, and when that was. */
  readonly ownState: ProcessState
  readonly monotonicMs: number
  /** The revision of the record. */
  readonly revision: number
}

interface StepWrite {
  readonly name: string
  /** The TTL of the run key, in seconds. */
  readonly ttl: number
  readonly step: Step
  /** The keys from which the step was computed. */
  readonly stored: Stored
  readonly occasion: ProcessState['occasion']
}

interface Written {
  /** False if someone else has changed the record, so that nothing was written. */
  readonly succeeded: boolean
  /** Both keys as they are now. */
  readonly stored: Stored
}

/** Writes the step, provided that the record is still as in `stored`. A step that changes nothing costs no call. */
export const writeStep = (store: Store, write: StepWrite): Promise<Written> =>
  writeFitting(write.step.record, (record) => untraced(() => send(store, record, write)))

async function send(store: Store, record: ScheduleRecord, write: StepWrite): Promise<Written> {
  const { name, ttl, step, stored, occasion } = write
  const { claimed } = step
  // The first step sends the delete even if there is no run key, so that an access token without the permission
  // `delete` is refused at once, not at the end of the first run.
  const deletesRunKey = step.releases || (occasion === 'first' && stored.run === undefined)
  const isSame = stored.state !== undefined && deepEqualValues(record, stored.state.value)
  if (isSame && !deletesRunKey && claimed === undefined) return { succeeded: true, stored }

  const [state, run] = [stateKey(name), runKey(name)]
  const changes: TxnOperation[] = [{ op: 'put', key: state, value: record }]
  // Delete the old run key even if a claim writes it again below. A job's guard lets its writes pass while the key
  // has the same `createRevision`, so without the delete the previous run's guard would still pass.
  if (deletesRunKey) changes.push({ op: 'delete', key: run })
  if (claimed !== undefined)
    changes.push({ op: 'put', key: run, value: { scheduleFormat: 1, id: claimed.id }, ttl })
  const reads = [state, run].map((key): TxnOperation => ({ op: 'get', key }))
  // Comparing the record is enough. Every claim changes it, so an unchanged record shows that no other run has begun.
  const { succeeded, results } = await store.txn({
    compare: [{ key: state, revision: stored.state?.revision ?? 0 }],
    success: [...changes, ...reads],
    failure: reads,
  })
  const entries = results.slice(-2).map((result) => (result as { readonly entry?: Entry }).entry)
  return { succeeded, stored: storedIn(entries) }
}
