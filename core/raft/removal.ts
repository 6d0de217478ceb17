/**
 * Stops removed nodes from requesting votes (4.2.3, H58). A node that missed its removal would request votes
 * forever. A node that knows the removal as committed notifies it, and ignores its requests.
 *
 * The proof of a removal is a tombstone, not absence from the membership: a node that is behind does not know
 * the newest members, but ids are never used again (H44). So it does not matter which node reports the
 * removal, or how old its knowledge is, with one exception: for the part of the log that a node has committed
 * itself, it relies on that log, and ignores reports.
 *
 * Only the latest tombstones are kept (membership.ts). For a candidate whose log lacks what the reporting
 * node has committed, absence is sufficient proof: a node campaigns only after a committed entry of its own
 * log has admitted it (a founder is a member from the start), so it must have been removed since.
 *
 * The cluster no longer needs the removed node: a majority of the new voters have the membership on disk,
 * each of them can be elected by these alone, and no node without it can. The departing leader is different:
 * it steps down by itself (H57, membership-change.ts).
 */
import { assert } from '../base/assert.ts'
import { committedMembership, termAt } from './log.ts'
import type { Message, Removed } from './message.ts'
import { send } from './outbox.ts'
import type { RaftState } from './raft.ts'
import { becomeFollower } from './role.ts'
import type { Index, NodeId, Term } from './types.ts'

/** This node was removed, by the membership committed at `index`. */
export interface Removal {
  readonly index: Index
  /** The node that reported it; null: its own log. */
  readonly reportedBy: NodeId | null
}

/** Notifies a removed node of its removal. Returns true when its message must be ignored. */
export function rejectRemoved(raft: RaftState, from: NodeId, message: Message): boolean {
  const index = tombstoneOf(raft, from) ?? absenceOf(raft, from, message)
  if (index === undefined || isLeading(raft, message)) return false
  send(raft, from, { type: 'removed', term: raft.term, index })
  return message.type === 'preVote' || message.type === 'requestVote'
}

/** The index of the committed membership that has this id's tombstone. */
function tombstoneOf(raft: RaftState, id: NodeId): Index | undefined {
  const { index, membership } = committedMembership(raft.log, raft.commitIndex)
  const isRemoved = !Object.hasOwn(membership.members, id) && membership.removed.includes(id)
  return isRemoved ? index : undefined
}

/**
 * The index of the committed membership, if this candidate was removed although its tombstone has been
 * dropped.
 */
function absenceOf(raft: RaftState, id: NodeId, message: Message): Index | undefined {
  if (message.type !== 'preVote' && message.type !== 'requestVote') return undefined
  const { index, membership } = committedMembership(raft.log, raft.commitIndex)
  if (Object.hasOwn(membership.members, id)) return undefined
  // Uncommitted entries may make its log longer, but a log that ends in an earlier term lacks committed ones.
  const lacks = message.lastIndex < index || message.lastTerm < committedTerm(raft)
  return lacks ? index : undefined
}

function committedTerm({ log, commitIndex }: RaftState): Term {
  const term = termAt(log, commitIndex)
  assert(typeof term === 'number', 'the log holds what is committed last')
  return term
}

/** A leader that was removed is followed until it steps down. */
function isLeading(raft: RaftState, { type, term }: Message): boolean {
  const isLeaders = type === 'appendEntries' || type === 'installSnapshot' || type === 'timeoutNow'
  return isLeaders && term >= raft.term
}

export function onRemoved(raft: RaftState, from: NodeId, { index }: Removed): void {
  if (raft.role.kind === 'leader' || index <= raft.commitIndex) return
  leave(raft, { index, reportedBy: from })
}

/** Once a turn: checks whether this node's own log has its removal. */
export function noticeRemoval(raft: RaftState): void {
  if (raft.removal !== null || raft.role.kind === 'leader') return
  const index = tombstoneOf(raft, raft.config.id)
  if (index !== undefined) leave(raft, { index, reportedBy: null })
}

/** The node does not campaign any more. Stopping it is up to the driver. */
function leave(raft: RaftState, removal: Removal): void {
  if (raft.removal !== null) return
  raft.removal = removal
  raft.out.removed = removal
  if (raft.role.kind !== 'follower') becomeFollower(raft, raft.term, null)
}
