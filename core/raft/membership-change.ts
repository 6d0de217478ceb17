/**
 * Carries out a change of the cluster's members on the leader.
 *
 * If the voters changed in one step, the old and the new voters could each elect a leader. So the change takes two log
 * entries (4.3). The first is a "joint" membership, in which decisions need a majority of both the old and the new
 * voters. When that is committed, the leader appends the final membership. A change that keeps the voters needs only
 * the final entry.
 *
 * The leader then keeps sending to removed nodes for a while, so that they can learn of their removal. If it is no
 * longer a voter itself, it hands over its leadership. membership.ts builds the memberships.
 *
 * A leader is "established" once an entry of its own term is committed. Numbers such as 4.3 are sections of the Raft
 * thesis, and marks such as H54 refer to docs/internals/hazards.md.
 */
import { effectiveMembership } from './log.ts'
import { enterJoint, isJoint, isVoter, leaveJoint, memberIds, problemWith } from './membership.ts'
import type { ChangeProblem, ChangeRefusal, MembershipChange } from './membership.ts'
import { problemWithPeers } from './promotion.ts'
import { quorumValue } from './quorum.ts'
import type { RaftState } from './raft.ts'
import { appendOwn } from './replication.ts'
import { isEstablished, type Leader } from './role.ts'
import { leaveToSuccessor } from './transfer.ts'
import type { EntryId } from './types.ts'

export type MembershipProposal =
  | { readonly ok: true; readonly id: EntryId }
  /** Nothing was appended. */
  | ({ readonly ok: false } & ChangeProblem)

const refusal = (reason: ChangeRefusal, message: string): MembershipProposal => ({
  ok: false,
  reason,
  message,
})

/**
 * Appends the first entry of a change. `completeMembershipChange` appends the second, if one is needed. The change is
 * refused if:
 * - this node does not lead, is handing over its leadership, or is not established yet (H54);
 * - another change is in progress;
 * - the change was derived from a membership that is no longer the latest (H55);
 * - it is invalid (membership.ts), or the peers are not ready for it (promotion.ts).
 */
export function proposeMembership(raft: RaftState, change: MembershipChange): MembershipProposal {
  const { role, log } = raft
  if (role.kind !== 'leader' || role.transfer !== null) return refusal('notLeader', 'this node does not lead')
  if (!isEstablished(raft)) return refusal('notEstablished', 'no entry of this term is committed yet')
  const { index, membership } = effectiveMembership(log)
  if (index > raft.commitIndex || isJoint(membership)) {
    return refusal('inProgress', `the change at index ${index} is not finished`)
  }
  if (index !== change.expected) {
    return refusal('changedMeanwhile', `expected the membership of index ${change.expected}, found ${index}`)
  }
  const problem = problemWith(membership, change) ?? problemWithPeers(raft, role, membership, change)
  if (problem !== undefined) return { ok: false, ...problem }
  const [id] = appendOwn(raft, role, [{ kind: 'membership', membership: enterJoint(membership, change) }])
  return { ok: true, id: id! }
}

/**
 * Appends the final membership once the joint membership is committed (4.3). Called by `takeReady` after each batch of
 * inputs.
 */
export function completeMembershipChange(raft: RaftState, leader: Leader): void {
  const { index, membership } = effectiveMembership(raft.log)
  if (index > raft.commitIndex || !isEstablished(raft) || !isJoint(membership)) return
  // If this leader has already told a successor to campaign, leave the entry to the successor. Appending it here would
  // make this log longer than the successor's, and this node would then refuse to vote for the successor.
  if (leader.transfer !== null && leader.transfer.sentAtMs !== -Infinity) return
  appendOwn(raft, leader, [{ kind: 'membership', membership: leaveJoint(membership) }])
}

/**
 * Stops sending to removed nodes, once the final membership is committed. A node is dropped when it has been sent the
 * commit index that covers its removal, or when it has not responded for an election timeout. Called with each
 * heartbeat.
 */
export function releaseRemoved(raft: RaftState, leader: Leader): void {
  const { index, membership } = effectiveMembership(raft.log)
  if (index > raft.commitIndex || isJoint(membership)) return
  const members = new Set(memberIds(membership))
  const silentBefore = raft.time.monotonicMs - raft.config.electionTimeoutMs
  for (const peer of leader.peers.values()) {
    const isDone = peer.sentCommitIndex >= index || peer.heardAtMs < silentBefore
    if (!members.has(peer.id) && isDone) leader.peers.delete(peer.id)
  }
  if (!isVoter(membership, raft.config.id)) stepDownIfRemoved(raft, leader)
}

/**
 * Hands over the leadership of a node that is no longer a voter (4.2.2). The node keeps leading until a quorum of the
 * new voters has been told that the final membership is committed (H57).
 */
function stepDownIfRemoved(raft: RaftState, leader: Leader): void {
  const { index, membership } = effectiveMembership(raft.log)
  const informedIndex = quorumValue(membership, (id) => leader.peers.get(id)?.sentCommitIndex ?? 0)
  if (informedIndex >= index) leaveToSuccessor(raft, leader)
}
