/**
 * Which learners may become voters, and whether the nodes that a change needs respond (4.2.1, H59, H60). The
 * leader decides this by the responses of its peers.
 *
 * 4.2.1: "the replication of entries to the new server is split into rounds … If the last round lasts less
 * than an election timeout, then the leader adds the new server to the cluster". A round ends with the last
 * entry that was committed when it began, because a new voter delays commits only by what it lags behind the
 * quorum. The next round follows at once, as long as there is a leader.
 */
import { effectiveMembership } from './log.ts'
import { isJoint, type ChangeProblem, type MembershipChange } from './membership.ts'
import { changeDue } from './next-membership.ts'
import type { Peer } from './progress.ts'
import { majorityOf } from './quorum.ts'
import type { RaftState } from './raft.ts'
import { isEstablished, type Leader } from './role.ts'
import type { Membership, NodeId } from './types.ts'

/** The peer has responded in this term, and within an election timeout. */
export function isAnswering(raft: RaftState, peer: Peer): boolean {
  const hasAnswered = peer.ackedRound > 0 || peer.matchIndex > 0
  return hasAnswered && raft.time.monotonicMs - peer.heardAtMs < raft.config.electionTimeoutMs
}

/**
 * The peer has not responded for an election timeout, counted from the beginning of the term at the earliest.
 */
function isSilent(raft: RaftState, peer: Peer | undefined): boolean {
  return peer === undefined || raft.time.monotonicMs - peer.heardAtMs >= raft.config.electionTimeoutMs
}

/** The durable part of the peer's log is less than an election timeout behind the committed one. */
export function isCaughtUp(raft: RaftState, peer: Peer): boolean {
  const { throughIndex, startedAtMs, wasQuick } = peer.round
  const isLate =
    peer.matchIndex < throughIndex && raft.time.monotonicMs - startedAtMs >= raft.config.electionTimeoutMs
  return wasQuick && !isLate && isAnswering(raft, peer)
}

/**
 * A leader that was demoted to a learner is measured by its own disk, which may be slower than those of the
 * quorum that commits its entries.
 */
function keepsUp(raft: RaftState, leader: Leader, id: NodeId): boolean {
  if (id === raft.config.id) return raft.log.durableIndex >= raft.commitIndex
  const peer = leader.peers.get(id)
  return peer !== undefined && isCaughtUp(raft, peer)
}

/** Learners that may be promoted now, in the order of the membership; none on a node that does not lead. */
export function promotable(raft: RaftState): NodeId[] {
  const { role, log } = raft
  if (role.kind !== 'leader') return []
  return effectiveMembership(log).membership.learners.filter((id) => {
    const peer = role.peers.get(id)
    return peer !== undefined && isCaughtUp(raft, peer)
  })
}

/** The change that the policy requires now: replaces lost incarnations, and fills up the number of voters. */
export function membershipDue(raft: RaftState, voters: number): MembershipChange | undefined {
  const { role, log } = raft
  if (role.kind !== 'leader' || role.transfer !== null || !isEstablished(raft)) return undefined
  const latest = effectiveMembership(log)
  if (latest.index > raft.commitIndex || isJoint(latest.membership)) return undefined
  const answering = [...role.peers.values()].filter((peer) => !isSilent(raft, peer)).map(({ id }) => id)
  return changeDue(latest, {
    voters,
    caughtUp: promotable(raft),
    answering: [raft.config.id, ...answering],
  })
}

/** Why a change cannot be carried out with the peers that respond now; undefined when it can. */
export function problemWithPeers(
  raft: RaftState,
  leader: Leader,
  current: Membership,
  change: MembershipChange,
): ChangeProblem | undefined {
  const peers = (ids: readonly NodeId[]) =>
    ids.flatMap((id) => (id === raft.config.id ? [] : [{ id, peer: leader.peers.get(id) }]))
  const answers = (peer: Peer | undefined) => peer !== undefined && isAnswering(raft, peer)

  const promoted = change.voters.filter((id) => !current.voters.includes(id))
  const slow = promoted.find((id) => !keepsUp(raft, leader, id))
  if (slow !== undefined) {
    return {
      reason: 'notCaughtUp',
      message: `${slow} does not keep up with the log: a new voter must be a learner that is less than an election timeout behind`,
    }
  }
  const names = new Set(promoted.map((id) => change.members[id]!.name))
  const replaced = Object.keys(current.members).filter(
    (id) => !Object.hasOwn(change.members, id) && names.has(current.members[id]!.name),
  )
  for (const { id, peer } of peers(replaced)) {
    if (isSilent(raft, peer)) continue
    return { reason: 'stillAnswers', message: `${id} cannot be replaced while it still responds` }
  }
  const silent = peers(change.voters).filter(({ peer }) => !answers(peer))
  const alive = change.voters.length - silent.length
  if (alive >= majorityOf(change.voters.length)) return undefined
  const ids = silent.map(({ id }) => id).join(', ')
  return {
    reason: 'noQuorum',
    message: `${ids} of ${change.voters.length} voters do not respond: the change would leave no quorum`,
  }
}
