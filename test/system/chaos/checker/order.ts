/**
 * The common order of changes, combined from the reports of the nodes by revision. Each run reports its
 * changes in order and without gaps, except those that it got in a snapshot. Reports of the same revision
 * must be equal, and together they must have every revision.
 */
import type { Problem, ObservedHistory, ObservedChange } from '../history.ts'

/** All changes of one revision, which belong to one command. */
export type Change = readonly ObservedChange[]

export interface Order {
  /** By revision; the first is 1. */
  readonly changes: readonly (Change | undefined)[]
  readonly problems: readonly Problem[]
}

const NO_MORE_THAN = 20

export function orderOf(
  histories: readonly ObservedHistory[],
  startRevision = 0,
  keylessRevisions = 0,
): Order {
  const changes: (Change | undefined)[] = []
  const firsts: string[] = []
  const problems: Problem[] = []
  const blame = (rule: string, message: string, evidence: readonly unknown[]): void => {
    if (problems.length < NO_MORE_THAN) problems.push({ rule, message, evidence })
  }
  for (const { source, changes: reported } of histories) {
    let last: ObservedChange | undefined
    for (const change of byRevision(reported)) {
      const [one] = change
      const { revision, index } = one!
      if (last !== undefined && (revision <= last.revision || index < last.index)) {
        blame('one order', `${source} tells revision ${revision} after ${last.revision}`, [last, one])
      }
      last = one
      const known = changes[revision]
      if (known === undefined) {
        changes[revision] = change
        firsts[revision] = source
      } else if (!isSame(known, change)) {
        blame('one order', `${firsts[revision]} and ${source} differ at revision ${revision}`, [
          known,
          change,
        ])
      }
    }
  }
  for (let revision = startRevision + 1, gaps = 0; revision < changes.length; revision++) {
    if (changes[revision] === undefined && ++gaps > keylessRevisions)
      blame('no gap', `no node has reported revision ${revision}`, [])
  }
  return { changes, problems }
}

/** Adjacent changes with the same revision are one change. */
function* byRevision(reported: readonly ObservedChange[]): Generator<Change> {
  let from = 0
  for (let at = 1; at <= reported.length; at++) {
    if (at < reported.length && reported[at]!.revision === reported[from]!.revision) continue
    yield reported.slice(from, at)
    from = at
  }
}

function isSame(a: Change, b: Change): boolean {
  return a.length === b.length && a.every((one, at) => isSameTold(one, b[at]!))
}

const FIELDS: readonly (keyof ObservedChange)[] = [
  'revision',
  'index',
  'term',
  'type',
  'key',
  'value',
  'createRevision',
  'version',
  'previousRevision',
  'requestId',
]

const isSameTold = (a: ObservedChange, b: ObservedChange): boolean =>
  FIELDS.every((field) => a[field] === b[field])
