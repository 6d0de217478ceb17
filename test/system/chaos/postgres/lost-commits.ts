/**
 * The checker for a history in which failovers have lost commits. The history is a tree: each old primary ends a branch,
 * and the last primary has the trunk. Every branch, and the trunk, must be a correct history by itself. Which changes a
 * failover has lost is read from the promoted standby, not from Concord, so the loss of any other change is a violation.
 */
import { checkHistory } from '../checker/checker.ts'
import { acknowledged } from '../checker/writes.ts'
import type { History, ObservedChange, Operation, Problem } from '../history.ts'
import type { WatchEvent, WatchRecord } from '../watchers/watch-record.ts'
import { checkJumps, eraOf, withoutJumps } from './consecutive.ts'

/** An asynchronous failover. Times are those of the recorder. */
export interface Failover {
  /** Commits waited for the standby until then. */
  readonly asynchronousMs: number
  /** The old primary had ended by then. */
  readonly endedMs: number
  /** The last entry of the log that the standby had received. */
  readonly keptIndex: number
  /** Of the revisions of the old primary. */
  readonly era: number
}

/** A failover, with the last revision that it kept. */
interface Fork extends Failover {
  readonly keptRevision: number
}

export interface Verdict {
  readonly problems: readonly Problem[]
  /** What the last primary has, with consecutive revisions. */
  readonly trunk: History
  /** The number of acknowledged writes that each failover has lost. */
  readonly lostWrites: readonly number[]
}

/** @param failovers in the order in which they happened. */
export function checkBranches(recorded: History, failovers: readonly Failover[]): Verdict {
  const forks = failovers.map((failover) => forkOf(failover, recorded))
  const isGone = (revision: number, among: readonly Fork[]): boolean =>
    among.some((fork) => isLost(revision, fork))
  const problems: Problem[] = []
  let rest = recorded
  for (const [at, fork] of forks.entries()) {
    const branch = branchOf(rest, fork)
    const found = checkHistory(withoutJumps(branch, (revision) => isGone(revision, forks.slice(0, at))))
    // A call that was under way at the end of the old primary may have got its answer from either server.
    const late = new Set(branch.operations.filter(({ endMs }) => endMs > fork.endedMs).map(({ id }) => id))
    const idOf = ({ rule, evidence }: Problem): number =>
      rule === 'real time' || rule === 'an answer holds at a moment' ? (evidence[0] as Operation).id : -1
    const answeredByNew = new Set(found.map(idOf).filter((id) => late.has(id)))
    problems.push(...checkJumps(branch), ...found.filter((problem) => !answeredByNew.has(idOf(problem))))
    const operations = rest.operations.flatMap((operation) => {
      if (answeredByNew.has(operation.id) || !wasAnsweredByOld(operation, fork)) return operation
      // The record of its request id is lost too, so an attempt that waits in a paused process may still be applied.
      return operation.hasOpenAttempt === true ? asUnknown(operation) : []
    })
    const histories = rest.histories.map(({ source, changes }) => ({
      source,
      changes: changes.filter(({ revision }) => !isLost(revision, fork)),
    }))
    const watchRecords = (rest.watchRecords ?? []).flatMap((record) => continuation(record, fork, problems))
    rest = { ...rest, operations, histories, watchRecords }
  }
  const trunk = withoutJumps(rest, (revision) => isGone(revision, forks))
  problems.push(...checkJumps(rest), ...checkHistory(trunk))
  const lostWrites = forks.map(
    (fork) => recorded.operations.filter((operation) => isLost(acknowledged(operation) ?? 0, fork)).length,
  )
  return { problems, trunk, lostWrites }
}

function forkOf(failover: Failover, { histories }: History): Fork {
  const isKept = ({ revision, index }: ObservedChange): boolean =>
    index <= failover.keptIndex && eraOf(revision) === failover.era
  const last = histories.map(({ changes }) => changes.findLast(isKept)?.revision ?? 0)
  return { ...failover, keptRevision: Math.max(0, ...last) }
}

const isLost = (revision: number, { era, keptRevision }: Fork): boolean =>
  eraOf(revision) === era && revision > keptRevision

const isLater = (revision: number, { era }: Fork): boolean => eraOf(revision) > era

const asUnknown = (operation: Operation): Operation => ({
  ...operation,
  outcome: 'unknown',
  endMs: Infinity,
  answer: undefined,
})

/** Whether the answer may depend on lost commits. An answer from before the standby fell behind may not. */
function wasAnsweredByOld(operation: Operation, fork: Fork): boolean {
  const { outcome, startMs, endMs } = operation
  if (outcome !== 'ok' || endMs < fork.asynchronousMs || startMs > fork.endedMs) return false
  const revision = acknowledged(operation)
  return revision === undefined || isLost(revision, fork)
}

/** The history as the old primary had it at its end. */
function branchOf({ operations, histories, watchRecords = [], startRevision }: History, fork: Fork): History {
  const begun = operations.filter(({ startMs }) => startMs <= fork.endedMs)
  return {
    // A write that was sent again may be on both servers.
    operations: begun.map((operation) =>
      operation.endMs > fork.endedMs && isLater(acknowledged(operation) ?? 0, fork)
        ? asUnknown(operation)
        : operation,
    ),
    histories: histories.map(({ source, changes }) => ({
      source,
      changes: changes.filter(({ revision }) => !isLater(revision, fork)),
    })),
    hashes: [],
    startRevision,
    watchRecords: watchRecords.map((record) => ({
      ...record,
      events: record.events.slice(0, lastLostPosition(record.events, fork) + 1),
      isWhole: false,
    })),
  }
}

/** The index of the last event that has moved the application to a lost revision; -1 if there is none. */
function lastLostPosition(events: readonly WatchEvent[], fork: Fork): number {
  return events.findLastIndex(
    (event) =>
      event.kind === 'batch' &&
      isLost(event.batch.revision, fork) &&
      (event.batch.snapshot === undefined || event.batch.snapshot === 'end'),
  )
}

/** What a watch has received of the new primary's history. After a lost revision, that must begin with a snapshot. */
function continuation(record: WatchRecord, fork: Fork, problems: Problem[]): WatchRecord[] {
  const last = lastLostPosition(record.events, fork)
  const events = record.events
    .slice(last + 1)
    .filter((event) => event.kind !== 'batch' || !isLost(event.batch.revision, fork))
  if (last < 0) return [{ ...record, events }]
  const first = events.findIndex(({ kind }) => kind === 'batch')
  const next = events[first]
  if (next?.kind === 'batch' && next.batch.snapshot === 'begin') {
    const plan = { ...record.plan, from: 'snapshot' } as const
    return [{ ...record, plan, events: [{ kind: 'begins' }, ...events.slice(first)] }]
  }
  if (next !== undefined || record.isWhole) {
    const message = `${record.name} has received a lost revision, and then no snapshot`
    const evidence = [record.events[last], next ?? events.at(-1)]
    problems.push({ rule: 'a watch does not continue a lost history', message, evidence })
  }
  return []
}
