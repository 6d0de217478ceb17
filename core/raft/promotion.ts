/**
 * Keeps a change of members from stalling the cluster. Commits could stop if a new voter were far behind (H59), or if
 * too few of the new voters were running (H60). The leader judges both by the responses of its peers.
 *
 * A new node first joins as a "learner", which receives the log but has no vote. Its speed is measured in consecutive
 * "catch-up rounds" (4.2.1), which progress.ts records. In the first round, the learner must fetch the log as it was
 * when the round began. In each later round, it must fetch only what was committed when that round began, because a new
 * voter delays commits only if it lags behind the quorum. A round is "quick" if it took less than an election timeout,
 * or left the learner with every committed entry. A learner has "caught up" if its last round was quick.
 *
 * For example, a learner takes a minute to fetch a large log, during which more entries are committed. If it then
 * fetches those within an election timeout, it may be promoted.
 *
 * Numbers such as 4.2.1 are sections of the Raft thesis, and marks such as H59 refer to docs/internals/hazards.md.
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
 * Whether the peer has not responded for an election timeout. Before its first response, the time counts from when this
 * leader began to track the peer. So just after an election, both `isSilent` and `isAnswering` are false.
 */
export function isSilent(raft: RaftState, peer: Peer | undefined): boolean {
  return peer === undefined || raft.time.monotonicMs - peer.heardAtMs >= raft.config.electionTimeoutMs
}

/**
 * Whether the peer keeps up with the commits: its last catch-up round was quick, its current round is not overdue, and
 * it responds.
 */
export function isCaughtUp(raft: RaftState, peer: Peer): boolean {
  const { throughIndex, startedAtMs, wasQuick } = peer.round
  const isLate =
    peer.matchIndex < throughIndex && raft.time.monotonicMs - startedAtMs >= raft.config.electionTimeoutMs
  return wasQuick && !isLate && isAnswering(raft, peer)
}

/**
 * Whether the node is fast enough to become a voter. The node can be the leader itself, if it was demoted to a learner.
 * The leader must then have all committed entries on its own disk, which may be slower than the disks of the quorum.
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

/**
 * Returns the change that the leader should make on its own now, if any. It replaces a lost member by a new one of the
 * same name, or promotes learners until there are `voters` voters (see `changeDue` in next-membership.ts).
 */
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
  // A member is being replaced if it leaves while a node of the same name is promoted. It must be silent by then.
  const names = new Set(promoted.map((id) => change.members[id]!.name))
  const replaced = Object.keys(current.members).filter(
    (id) => !Object.hasOwn(change.members, id) && names.has(current.members[id]!.name),
  )
  for (const { id, peer } of peers(replaced)) {
    if (isSilent(raft, peer)) continue
    return { reason: 'stillAnswers', message: `${id} cannot be replaced while it still responds` }
  }
  // A majority of the new voters must respond. The leader counts as responding if it is one of them.
  const silent = peers(change.voters).filter(({ peer }) => !answers(peer))
  const alive = change.voters.length - silent.length
  if (alive >= majorityOf(change.voters.length)) return undefined
  const ids = silent.map(({ id }) => id).join(', ')
  return {
    reason: 'noQuorum',
    message: `${ids} of ${change.voters.length} voters do not respond: the change would leave no quorum`,
  }
}
