/**
 * The first entry of each term in a log. Raft takes an index and a term as the name of an entry, which holds only while no
 * voter forgets its vote. One that returns with an older copy of its disk does, and a term can then have two leaders. The
 * clock readings in a leader's first entry tell the two apart, and two logs that share that entry are equal before it.
 * The list outlives compaction, so it also describes the entries behind a snapshot.
 *
 * A list is ascending, and has no gaps: it may only lack the oldest terms.
 */
import type { Entry, Index, TermStart } from './types.ts'

/** Most terms in a message, in a `CommitRecord`, and behind the base of a log. */
export const TERM_STARTS_MAX = 64

export const startOf = ({ index, term, clusterTime, wallTime }: Entry): TermStart => ({
  index,
  term,
  clusterTime,
  wallTime,
})

export const isSameStart = (a: TermStart, b: TermStart): boolean =>
  a.index === b.index && a.term === b.term && a.clusterTime === b.clusterTime && a.wallTime === b.wallTime

/** The start of the term that entry `index` belongs to; undefined if the list does not reach back to it. */
export function startAt(starts: readonly TermStart[], index: Index): TermStart | undefined {
  let at = starts.length - 1
  while (at >= 0 && starts[at]!.index > index) at--
  return at < 0 ? undefined : starts[at]
}

/** The latest starts at or below `index`, at most `TERM_STARTS_MAX`. */
export function startsThrough(starts: readonly TermStart[], index: Index): TermStart[] {
  return starts.filter((start) => start.index <= index).slice(-TERM_STARTS_MAX)
}
