/**
 * Everything that one watching application received, in order: recorded during the run, and checked when the
 * history is known.
 */
import { Violation } from '../../../sim/raft/invariants.ts'
import { History as TrueHistory } from '../../../sim/node/history.ts'
import { WatchChecker } from '../../../support/watches/watch-checker.ts'
import type { SeenBatch } from '../../../support/watches/change-history.ts'
import type { WatchPlan } from '../../../support/watches/watch-plan.ts'
import type { Problem } from '../history.ts'
import type { Change } from '../checker/order.ts'
import { hasTtl } from './ttl-writer.ts'

export type WatchEvent =
  | { readonly kind: 'begins' }
  | { readonly kind: 'batch'; readonly batch: SeenBatch }
  /** The watch ended with a permanent error. */
  | { readonly kind: 'refused'; readonly code: string; readonly text: string }

export interface WatchRecord {
  readonly name: string
  readonly plan: WatchPlan
  readonly events: readonly WatchEvent[]
  /** Whether it had the time to receive all changes. */
  readonly isWhole: boolean
}

export function checkWatchRecords(
  watchRecords: readonly WatchRecord[],
  changes: readonly (Change | undefined)[],
): Problem[] {
  if (watchRecords.length === 0) return []
  const history = historyOf(changes)
  const store = new Map<string, string>()
  for (const key of history.keys) {
    const value = history.valueAt(key, history.top)
    if (value !== undefined) store.set(key, value)
  }
  return watchRecords.flatMap((record) => checkRecord(record, history, store) ?? [])
}

function historyOf(changes: readonly (Change | undefined)[]): TrueHistory {
  const history = new TrueHistory()
  for (const [revision, change] of changes.entries()) {
    if (change === undefined) continue
    const report = change.map(({ value, requestId, ...rest }) => {
      return { ...rest, value: value === null ? undefined : String(value), requestId: requestId ?? undefined }
    })
    history.report('the history', revision, report)
  }
  return history
}

function checkRecord(
  record: WatchRecord,
  history: TrueHistory,
  store: ReadonlyMap<string, string>,
): Problem | undefined {
  // Nodes are wiped, fall behind and keep little, so any change may be missing if that is reported.
  const allowed = {
    isGone: () => true,
    isOverdue: ({ key }: { readonly key: string }) => hasTtl(key),
  }
  const checker = new WatchChecker(record.name, record.plan, history, allowed)
  for (const [at, one] of record.events.entries()) {
    try {
      if (one.kind === 'begins') checker.begin()
      else if (one.kind === 'batch') checker.receive(one.batch)
      else checker.refused(one.code, one.text)
    } catch (error) {
      if (!(error instanceof Violation)) throw error
      const evidence = record.events.slice(Math.max(0, at - 3), at + 1)
      const message = error.message.slice(error.invariant.length + 2)
      return { rule: error.invariant, message, evidence: [record.plan, ...evidence] }
    }
  }
  if (!record.isWhole) return undefined
  const { position } = checker.application
  const evidence = [record.plan, ...record.events.slice(-3)]
  if (!checker.isDone)
    return {
      rule: 'watches come to the end',
      message: `${record.name} is at ${position} of ${history.top}`,
      evidence,
    }
  const difference = checker.differsFrom(store)
  return difference === undefined
    ? undefined
    : { rule: 'copies are the store', message: difference, evidence }
}

export function watchFacts(watchRecords: readonly WatchRecord[]): Record<string, number> {
  const all = watchRecords.flatMap(({ events }) => events)
  const count = (isIt: (one: WatchEvent) => boolean): number => all.filter(isIt).length
  return {
    applications: watchRecords.length,
    watches: count(({ kind }) => kind === 'begins'),
    batches: count(({ kind }) => kind === 'batch'),
    snapshots: count((one) => one.kind === 'batch' && one.batch.snapshot === 'end'),
    compacted: count(({ kind }) => kind === 'refused'),
  }
}
