/**
 * Membership changes (4.3): proposes the joint membership, completes the change when that is committed, and
 * releases nodes that are no longer members, the leader included. Memberships themselves are in
 * membership.ts.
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
 * Appends the first step of a change; the second follows automatically when the first is committed. Refused
 * until an entry of this term is committed (H54), while another change is in progress, when the membership is
 * not the expected one (H55), and when too few peers respond to carry it out (promotion.ts).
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

/** Once a turn: "once C_old,new has been committed, … it is now safe for the leader to create C_new" (4.3). */
export function completeMembershipChange(raft: RaftState, leader: Leader): void {
  const { index, membership } = effectiveMembership(raft.log)
  if (index > raft.commitIndex || !isEstablished(raft) || !isJoint(membership)) return
  // Leave the entry to a successor that already campaigns: with a longer log, this node would refuse to vote for it.
  if (leader.transfer !== null && leader.transfer.sentAtMs !== -Infinity) return
  appendOwn(raft, leader, [{ kind: 'membership', membership: leaveJoint(membership) }])
}

/** With each heartbeat: drops removed nodes that know of their removal, or do not respond anyway. */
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
 * 4.2.2: a leader that is not in C_new leads until a quorum of C_new knows that C_new is committed (H57);
 * then it hands over.
 */
function stepDownIfRemoved(raft: RaftState, leader: Leader): void {
  const { index, membership } = effectiveMembership(raft.log)
  const informedIndex = quorumValue(membership, (id) => leader.peers.get(id)?.sentCommitIndex ?? 0)
  if (informedIndex >= index) leaveToSuccessor(raft, leader)
}
