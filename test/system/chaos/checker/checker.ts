/**
 * The history checker: the same order of changes on all nodes, every change belongs to one operation,
 * every result matches the state at its revision and the order in real time, and states at the same index
 * have equal hashes. It is a pure function, and knows nothing about processes.
 */
import type { Hashed, History, Problem } from '../history.ts'
import { orderOf } from './order.ts'
import { checkWatchRecords } from '../watchers/watch-record.ts'
import { checkRealTime } from './real-time.ts'
import { timelineOf } from './timeline.ts'
import { writesOf } from './writes.ts'

export function checkHistory(history: History): Problem[] {
  const { operations, histories, hashes, watchRecords = [] } = history
  const order = orderOf(histories, history.startRevision, history.keylessRevisions)
  const timeline = timelineOf(order.changes)
  const writes = writesOf(operations, order.changes, timeline, history.foreignPrefixes)
  return [
    ...order.problems,
    ...timeline.problems,
    ...writes.problems,
    ...checkRealTime(operations, writes.done, timeline),
    ...checkHashes(hashes),
    ...(order.problems.length === 0 ? checkWatchRecords(watchRecords, order.changes) : []),
  ]
}

function checkHashes(hashes: readonly Hashed[]): Problem[] {
  const first = new Map<number, Hashed>()
  const problems: Problem[] = []
  for (const hashed of hashes) {
    const known = first.get(hashed.index)
    if (known === undefined) first.set(hashed.index, hashed)
    else if (known.hash !== hashed.hash && problems.length < 20) {
      const message = `${known.source} and ${hashed.source} differ at index ${hashed.index}`
      problems.push({ rule: 'equal state at equal index', message, evidence: [known, hashed] })
    }
  }
  return problems
}
