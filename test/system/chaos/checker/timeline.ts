/**
 * Replays all changes in the order of their revisions, as a small independent store. It knows the content of
 * each key at every revision, and checks the revisions and versions that the nodes have reported.
 */
import type { Held, Problem, Seen } from '../history.ts'
import type { Change } from './order.ts'

/** The content of a key from one revision to the next. */
export interface Version {
  readonly from: number
  readonly seen: Seen | null
}

export interface Timeline {
  /** The revision of the last change. */
  readonly revision: number
  readonly problems: readonly Problem[]
  /** The content of the key at a revision. */
  at(key: string, revision: number): Version
  /** The first revision from `revision` on at which the key matches; undefined if there is none. */
  next(key: string, revision: number, isWanted: (seen: Seen | null) => boolean): number | undefined
  keys(): Iterable<string>
}

const ABSENT: Version = { from: 0, seen: null }

export function timelineOf(changes: readonly (Change | undefined)[]): Timeline {
  const keys = new Map<string, Version[]>()
  const problems: Problem[] = []
  for (const change of changes) {
    for (const entry of change ?? []) {
      const versions = keys.get(entry.key) ?? [ABSENT]
      keys.set(entry.key, versions)
      const before = versions.at(-1)!.seen
      const seen = after(before, entry.revision, entry.value)
      const isRight =
        entry.previousRevision === (before?.revision ?? 0) &&
        (entry.type === 'put' || entry.type === 'touch' ? seen !== null : seen === null && before !== null) &&
        (seen === null || (seen.createRevision === entry.createRevision && seen.version === entry.version))
      if (!isRight && problems.length < 20) {
        const message = `the change of ${entry.key} at ${entry.revision} does not follow from what it was`
        problems.push({ rule: 'changes follow from each other', message, evidence: [before, entry] })
      }
      versions.push({ from: entry.revision, seen })
    }
  }
  const versionsOf = (key: string): readonly Version[] => keys.get(key) ?? [ABSENT]
  return {
    revision: Math.max(0, changes.length - 1),
    problems,
    at: (key, revision) => {
      const versions = versionsOf(key)
      return versions[indexAt(versions, revision)]!
    },
    next: (key, revision, isWanted) => {
      const versions = versionsOf(key)
      for (let at = indexAt(versions, revision); at < versions.length; at++) {
        if (isWanted(versions[at]!.seen)) return Math.max(revision, versions[at]!.from)
      }
      return undefined
    },
    keys: () => keys.keys(),
  }
}

function after(before: Seen | null, revision: number, value: Held | null): Seen | null {
  if (value === null) return null
  if (before === null) return { value, revision, createRevision: revision, version: 1 }
  return { value, revision, createRevision: before.createRevision, version: before.version + 1 }
}

/** The last version that began at or before the revision. */
function indexAt(versions: readonly Version[], revision: number): number {
  let low = 0
  let high = versions.length - 1
  while (low < high) {
    const middle = (low + high + 1) >> 1
    if (versions[middle]!.from <= revision) low = middle
    else high = middle - 1
  }
  return low
}
