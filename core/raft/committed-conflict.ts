/**
 * A leader's log has every committed entry (3.6.3), and a term has one leader (3.4). If a leader's messages contradict
 * either, a member has lost what it had acknowledged, and no log can agree with both: this node cannot follow that
 * leader, and must not overwrite its own entries. See docs/decisions/0015-term-starts-identify-a-history.md.
 */
import { adoptTermStarts, termAt } from './log.ts'
import type { AppendEntries, InstallSnapshot } from './message.ts'
import type { RaftState } from './raft.ts'
import { leaderOf } from './role.ts'
import { isSameStart, startAt, startsThrough } from './term-starts.ts'
import type { CommitRecord, EntryId, Index, NodeId, TermStart } from './types.ts'

export class CommittedConflict extends Error {
  override readonly name = 'CommittedConflict'
  /** The logs differ at this index, and perhaps before it. */
  readonly index: Index
  readonly leader: NodeId

  constructor(index: Index, leader: NodeId) {
    super(`the log of leader ${leader} conflicts with entry ${index}`)
    this.index = index
    this.leader = leader
  }
}

/** The highest index that this node knows as committed, from this run or an earlier one. */
const knownCommit = (raft: RaftState): Index => Math.max(raft.commitIndex, raft.recordedCommitIndex)

/**
 * What the next run needs for these checks. Undefined while the term is not durable: that run could start in an earlier
 * term, whose leader may rightly lack what a later one has committed (Figure 3.7).
 */
export function commitRecord(raft: RaftState): CommitRecord | undefined {
  const { log } = raft
  const index = Math.min(knownCommit(raft), log.durableIndex)
  const term = termAt(log, index)
  if (raft.durable.term !== raft.term || typeof term !== 'number') return undefined
  return { entry: { index, term }, termStarts: startsThrough(log.termStarts, index) }
}

/** Checks an entry of the leader's log, given by index and term. Throws `CommittedConflict`. */
export function checkCommitted(raft: RaftState, leader: NodeId, theirs: EntryId): void {
  const { log } = raft
  const { index, term } = theirs
  if (index > knownCommit(raft)) return
  const ours = termAt(log, index)
  // The term of a compacted entry is at most that of the base of the log.
  if (ours === 'compacted' ? term > log.base.term : term !== ours) throw new CommittedConflict(index, leader)
}

/**
 * Compares the history of a leader with this node's, before its message changes anything. If they conflict, a node that has
 * another leader in that term or a later one stays with it, and returns false: the sender is the one to stop. Any other node
 * throws `CommittedConflict`.
 */
export function checkHistory(
  raft: RaftState,
  from: NodeId,
  message: AppendEntries | InstallSnapshot,
): boolean {
  const { termStarts: theirs, term } = message
  if (theirs === undefined) return true
  const index = term < raft.term ? conflictWithStale(raft, message, theirs) : conflictWith(raft, theirs)
  if (index === undefined) {
    if (term >= raft.term && !knowsBase(raft)) adoptTermStarts(raft.log, theirs)
    return true
  }
  const leader = leaderOf(raft)
  if (term <= raft.term && leader !== null && leader !== from) return false
  throw new CommittedConflict(index, from)
}

const knowsBase = ({ log }: RaftState): boolean => (log.termStarts[0]?.index ?? Infinity) <= log.base.index

function conflictWith(raft: RaftState, theirs: readonly TermStart[]): Index | undefined {
  const committed = knownCommit(raft)
  if (differsAt(raft, theirs, committed)) return firstDifference(raft.log.termStarts, theirs, committed)
  return reusedTerm(raft.log.termStarts, theirs, committed)
}

/**
 * The leader of an earlier term may lack later commits, so only what both have committed is compared. Without this check,
 * a node of another history would depose a leader that has a quorum, and might replace it.
 */
function conflictWithStale(
  raft: RaftState,
  message: AppendEntries | InstallSnapshot,
  theirs: readonly TermStart[],
): Index | undefined {
  const theirCommit = message.type === 'appendEntries' ? message.commitIndex : message.meta.index
  const committed = Math.min(knownCommit(raft), theirCommit)
  return differsAt(raft, theirs, committed)
    ? firstDifference(raft.log.termStarts, theirs, committed)
    : undefined
}

/** Whether the leader provably has another entry at `index`, or none. Where a list does not reach back, terms decide. */
function differsAt({ log }: RaftState, theirs: readonly TermStart[], index: Index): boolean {
  const own = startAt(log.termStarts, index)
  const other = startAt(theirs, index)
  if (own !== undefined && other !== undefined) return !isSameStart(own, other)
  const term = own?.term ?? termAt(log, index)
  if (typeof term !== 'number') return false
  return other === undefined ? (theirs[0]?.term ?? Infinity) <= term : other.term !== term
}

/** The first index up to `through` at which one log starts a term and the other does not, as far as both lists reach. */
function firstDifference(own: readonly TermStart[], theirs: readonly TermStart[], through: Index): Index {
  const from = Math.max(own[0]?.index ?? Infinity, theirs[0]?.index ?? Infinity)
  const onlyIn = (some: readonly TermStart[], others: readonly TermStart[]): Index =>
    some.find((start) => start.index >= from && !others.some((other) => isSameStart(start, other)))?.index ??
    through
  return Math.min(through, onlyIn(own, theirs), onlyIn(theirs, own))
}

/**
 * The start of a term above `committed` that had another leader in the other log. Its entries would pass for the leader's.
 * They are not overwritten, because they may have been committed just before this node ended.
 */
function reusedTerm(
  own: readonly TermStart[],
  theirs: readonly TermStart[],
  committed: Index,
): Index | undefined {
  for (let at = own.length - 1; at >= 0 && own[at]!.index > committed; at--) {
    const start = own[at]!
    const other = theirs.findLast(({ term }) => term === start.term)
    if (other !== undefined && !isSameStart(start, other)) return start.index
  }
  return undefined
}
