/**
 * Tells removed nodes of their removal. A node that missed its removal hears from no leader any more, and would ask for
 * votes forever (4.2.3, H58). So a node that knows the removal as committed answers with a `removed` message, and
 * ignores the requests for votes. The removed node then stops campaigning.
 *
 * The proof of a removal is a "tombstone", which is the node's id in the membership's list `removed`. It is not enough
 * that a node is absent from the membership, because the node that checks may be behind and not know the newest
 * members. A tombstone stays true however old it is, because ids are never used again (H44). Only the latest tombstones
 * are kept, so `absenceOf` covers older removals.
 *
 * A removed node can safely stop at once. Its removal is committed, so a majority of the new voters has the new
 * membership on disk. These voters can elect one of themselves without the removed node, and a node that lacks the
 * membership cannot be elected. A removed leader is the exception: it steps down by itself (H57, membership-change.ts).
 *
 * Numbers such as 4.2.3 are sections of the Raft thesis, and marks such as H58 refer to docs/internals/hazards.md.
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
  /** The node that reported the removal, or null if this node found the removal in its own log. */
  readonly reportedBy: NodeId | null
}

/**
 * If the sender of a message was removed, tells it so. Returns true if the message must be ignored, which is the case
 * for a removed node's requests for votes and pre-votes.
 */
export function rejectRemoved(raft: RaftState, from: NodeId, message: Message): boolean {
  const index = tombstoneOf(raft, from) ?? absenceOf(raft, from, message)
  if (index === undefined || isLeading(raft, message)) return false
  send(raft, from, { type: 'removed', term: raft.term, index })
  return message.type === 'preVote' || message.type === 'requestVote'
}

/** Returns the index of the latest committed membership, if that membership has a tombstone for `id`. */
function tombstoneOf(raft: RaftState, id: NodeId): Index | undefined {
  const { index, membership } = committedMembership(raft.log, raft.commitIndex)
  const isRemoved = !Object.hasOwn(membership.members, id) && membership.removed.includes(id)
  return isRemoved ? index : undefined
}

/**
 * Recognizes a removed candidate whose tombstone has been dropped, and returns the index of the committed membership.
 *
 * Every candidate was once a member: either from the cluster's start, or through a committed entry of its own log. So
 * if it is absent from this node's committed membership, either it was removed, or this node is behind and has not seen
 * it join. This node cannot be the one that is behind if the candidate lacks entries that this node has committed.
 */
function absenceOf(raft: RaftState, id: NodeId, message: Message): Index | undefined {
  if (message.type !== 'preVote' && message.type !== 'requestVote') return undefined
  const { index, membership } = committedMembership(raft.log, raft.commitIndex)
  if (Object.hasOwn(membership.members, id)) return undefined
  // The candidate lacks committed entries if its log ends before the membership's entry, or in an earlier term than the
  // last committed entry. The index alone would not do, because uncommitted entries can make a log longer.
  const lacks = message.lastIndex < index || message.lastTerm < committedTerm(raft)
  return lacks ? index : undefined
}

function committedTerm({ log, commitIndex }: RaftState): Term {
  const term = termAt(log, commitIndex)
  assert(typeof term === 'number', 'the log holds what is committed last')
  return term
}

/**
 * Whether the message comes from a leader of this term or a later one. A removed leader is followed until it steps
 * down.
 */
function isLeading(raft: RaftState, { type, term }: Message): boolean {
  const isLeaders = type === 'appendEntries' || type === 'installSnapshot' || type === 'timeoutNow'
  return isLeaders && term >= raft.term
}

/**
 * Handles a report that this node was removed. The report is ignored in two cases:
 * - This node leads. A removed leader steps down by itself.
 * - This node has already committed the entry at `index`. It then relies on its own log (see `noticeRemoval`).
 */
export function onRemoved(raft: RaftState, from: NodeId, { index }: Removed): void {
  if (raft.role.kind === 'leader' || index <= raft.commitIndex) return
  leave(raft, { index, reportedBy: from })
}

/**
 * Leaves the cluster if this node's own committed log has its tombstone. Called by `takeReady` after each batch of
 * inputs.
 */
export function noticeRemoval(raft: RaftState): void {
  if (raft.removal !== null || raft.role.kind === 'leader') return
  const index = tombstoneOf(raft, raft.config.id)
  if (index !== undefined) leave(raft, { index, reportedBy: null })
}

/** Records the removal, after which the node no longer campaigns. The caller of `takeReady` has to stop the node. */
function leave(raft: RaftState, removal: Removal): void {
  if (raft.removal !== null) return
  raft.removal = removal
  raft.out.removed = removal
  if (raft.role.kind !== 'follower') becomeFollower(raft, raft.term, null)
}
