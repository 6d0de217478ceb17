/**
 * Detects a leader whose history contradicts this node's, so that the node stops instead of overwriting committed data.
 *
 * Raft guarantees that a leader has every committed entry, and that a term has only one leader (sections 3.6.3 and 3.4
 * of the Raft thesis). Both can fail if a member loses what it had acknowledged, for example when it returns with an
 * older copy of its disk. Two different entries can then have the same index and the same term.
 *
 * So leaders also send their "term starts". A term start describes the first entry of a term, including the leader's
 * clock readings, which tell two leaders of one term apart. Two logs are equal up to an index if that index belongs to
 * the same term start in both. For example, if both logs start term 3 at index 40 but with different clock readings,
 * their entries from 40 on come from different leaders. A list of term starts may lack the oldest terms.
 *
 * "Compacted" entries have been dropped from the log because a snapshot covers them. The log's "base" is the last of
 * them. See also term-starts.ts and docs/decisions/0015-term-starts-identify-a-history.md.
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

/**
 * Returns what this node must save so that it knows after a restart which entries are committed.
 *
 * Returns undefined while the current term is not on disk, because the node could then restart in an earlier term. The
 * leader of that term may rightly lack entries that a later leader has committed (Figure 3.7 of the thesis), which
 * would be mistaken for a conflict.
 */
export function commitRecord(raft: RaftState): CommitRecord | undefined {
  const { log } = raft
  const index = Math.min(raft.commitIndex, log.durableIndex)
  const term = termAt(log, index)
  if (raft.durable.term !== raft.term || typeof term !== 'number') return undefined
  return { entry: { index, term }, termStarts: startsThrough(log.termStarts, index) }
}

/**
 * Throws `CommittedConflict` if `leaderEntry` has another term than the entry that this node knows as
 * committed at that index.
 */
export function checkCommitted(raft: RaftState, leader: NodeId, leaderEntry: EntryId): void {
  const { log } = raft
  const { index, term } = leaderEntry
  if (index > raft.commitIndex) return
  const ours = termAt(log, index)
  // The term of a compacted entry is not in the log any more, but it cannot be above the term of the base.
  if (ours === 'compacted' ? term > log.base.term : term !== ours) throw new CommittedConflict(index, leader)
}

/**
 * Compares the sender's history with this node's, before the message changes anything. There are three outcomes:
 * - No conflict is found, or the message has no term starts: returns true.
 * - There is a conflict, but this node already has another leader, in the message's term or a later one: returns false.
 *   This node stays with its leader, and the sender is the node that should stop.
 * - There is any other conflict: throws `CommittedConflict`.
 */
export function checkHistory(
  raft: RaftState,
  from: NodeId,
  message: AppendEntries | InstallSnapshot,
): boolean {
  const { termStarts: leaderStarts, term } = message
  if (leaderStarts === undefined) return true
  const index =
    term < raft.term ? conflictWithStale(raft, message, leaderStarts) : conflictWith(raft, leaderStarts)
  if (index === undefined) {
    // The histories agree, so the leader's list can supply old term starts that this node lacks.
    if (term >= raft.term && !knowsBase(raft)) adoptTermStarts(raft.log, leaderStarts)
    return true
  }
  const leader = leaderOf(raft)
  if (term <= raft.term && leader !== null && leader !== from) return false
  throw new CommittedConflict(index, from)
}

/** Whether this node's term starts reach back to the base of its log. */
const knowsBase = ({ log }: RaftState): boolean => (log.termStarts[0]?.index ?? Infinity) <= log.base.index

/** Returns the index of a conflict with a leader of this term or a later one, or undefined if none is found. */
function conflictWith(raft: RaftState, leaderStarts: readonly TermStart[]): Index | undefined {
  const committed = raft.commitIndex
  if (differsAt(raft, leaderStarts, committed))
    return firstDifference(raft.log.termStarts, leaderStarts, committed)
  return reusedTerm(raft.log.termStarts, leaderStarts, committed)
}

/**
 * Like `conflictWith`, but for a leader of an earlier term. That leader may rightly lack later commits, so only what
 * both nodes have committed is compared.
 *
 * Without this check, this node would answer with its higher term even though its history differs. That would depose a
 * leader that has a quorum, and this node might then become the leader.
 */
function conflictWithStale(
  raft: RaftState,
  message: AppendEntries | InstallSnapshot,
  leaderStarts: readonly TermStart[],
): Index | undefined {
  const theirCommit = message.type === 'appendEntries' ? message.commitIndex : message.meta.index
  const committed = Math.min(raft.commitIndex, theirCommit)
  return differsAt(raft, leaderStarts, committed)
    ? firstDifference(raft.log.termStarts, leaderStarts, committed)
    : undefined
}

/**
 * Whether the leader's log provably has another entry at `index` than this log, or no entry. Compares the term starts
 * if both lists reach back to `index`, and otherwise only the terms.
 */
function differsAt({ log }: RaftState, leaderStarts: readonly TermStart[], index: Index): boolean {
  const localStart = startAt(log.termStarts, index)
  const leaderStart = startAt(leaderStarts, index)
  if (localStart !== undefined && leaderStart !== undefined) return !isSameStart(localStart, leaderStart)
  const term = localStart?.term ?? termAt(log, index)
  if (typeof term !== 'number') return false
  // `leaderStart` is undefined if the leader's list begins after `index`. Say that the list begins with term 5.
  // The leader's entry at `index` then has a term below 5, so the entries differ if this node's has term 5 or later.
  return leaderStart === undefined ? (leaderStarts[0]?.term ?? Infinity) <= term : leaderStart.term !== term
}

/**
 * Finds where the logs diverge: the first index at which one list has a term start that the other lacks. Only the range
 * that both lists cover is compared. Returns `through` if there is no difference before that index.
 */
function firstDifference(
  localStarts: readonly TermStart[],
  leaderStarts: readonly TermStart[],
  through: Index,
): Index {
  const from = Math.max(localStarts[0]?.index ?? Infinity, leaderStarts[0]?.index ?? Infinity)
  const onlyIn = (some: readonly TermStart[], others: readonly TermStart[]): Index =>
    some.find((start) => start.index >= from && !others.some((otherStart) => isSameStart(start, otherStart)))
      ?.index ?? through
  return Math.min(through, onlyIn(localStarts, leaderStarts), onlyIn(leaderStarts, localStarts))
}

/**
 * Looks above `committed` for a term that both logs have, but with different starts, and returns the index of this
 * node's start. That term had two leaders, and Raft would mistake this node's entries of the term for the leader's.
 *
 * This counts as a conflict although the entries are not known as committed. They must not be overwritten, because they
 * may have been committed just before this node last stopped.
 */
function reusedTerm(
  localStarts: readonly TermStart[],
  leaderStarts: readonly TermStart[],
  committed: Index,
): Index | undefined {
  for (let at = localStarts.length - 1; at >= 0 && localStarts[at]!.index > committed; at--) {
    const start = localStarts[at]!
    const leaderStart = leaderStarts.findLast(({ term }) => term === start.term)
    if (leaderStart !== undefined && !isSameStart(start, leaderStart)) return start.index
  }
  return undefined
}
