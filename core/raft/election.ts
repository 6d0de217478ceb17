/**
 * Elections (3.4) with PreVote (9.6), CheckQuorum (6.2) and protection of an active leader (4.2.3).
 *
 * Before a node starts an election, it asks whether it would win: a pre-vote changes nothing in the voter. A
 * voter refuses while it has recently heard from a leader. How recently depends on the candidate's reason,
 * but it is never less than lease and drift, unless the leader itself has given up its lease.
 */
import { addVoterTime, startClock, voterTime } from './clock.ts'
import type { VoterTime } from './clock.ts'
import { effectiveMembership, isUpToDate, lastId } from './log.ts'
import { isSoleVoter, isVoter, memberIds } from './membership.ts'
import type { CampaignReason, PreVote, PreVoteResult, RequestVote, RequestVoteResult } from './message.ts'
import { isHardStateDurable, send, setVote, endTransfer } from './outbox.ts'
import { outcomeOf } from './quorum.ts'
import type { RaftState } from './raft.ts'
import { beginRound } from './read.ts'
import { appendOwn } from './replication.ts'
import { becomeCandidate, becomeFollower, becomeLeader, becomePreCandidate } from './role.ts'
import type { Candidate } from './role.ts'
import { startsThrough } from './term-starts.ts'
import { armElectionTimer } from './timer.ts'
import type { NodeId } from './types.ts'

/** This node has not heard from a leader within its election timeout. */
export function onElectionTimeout(raft: RaftState): void {
  endTransfer(raft, 'timedOut')
  if (raft.role.kind === 'follower') raft.role.leader = null
  const reason = raft.time.monotonicMs < raft.leaderLostUntilMs ? 'leaderLost' : 'timeout'
  if (mayCampaign(raft) && !protectsLeader(raft, reason)) campaign(raft, reason)
  else armElectionTimer(raft)
}

export function isAlone(raft: RaftState): boolean {
  return isSoleVoter(effectiveMembership(raft.log).membership, raft.config.id)
}

/**
 * 4.2.2: "a server that is not part of its own latest configuration should still start new elections, as it
 * might still be needed until the C_new entry is committed. It does not count its own vote".
 */
export function isElectable(raft: RaftState): boolean {
  const { config, log } = raft
  const latest = effectiveMembership(log)
  const before = log.memberships.at(-2)
  if (isVoter(latest.membership, config.id)) return true
  return before !== undefined && latest.index > raft.commitIndex && isVoter(before.membership, config.id)
}

function mayCampaign(raft: RaftState): boolean {
  return raft.time.monotonicMs >= raft.votesFromMs && canLead(raft) && !raft.staysFollower
}

/** Whether this node could lead, apart from a lease that it may have promised before it restarted. */
export function canLead(raft: RaftState): boolean {
  const isInstalling = raft.install?.finishing === true
  return isElectable(raft) && !isInstalling && !raft.tailInDoubt && raft.removal === null
}

/**
 * The only voter needs no timer to know that no other node leads, unless it has just heard from a leader: a
 * membership takes effect before it is committed, and the departing leader may still answer reads by its
 * lease.
 */
export function campaignIfAlone(raft: RaftState): void {
  if (raft.role.kind !== 'follower' || !isAlone(raft)) return
  if (mayCampaign(raft) && !protectsLeader(raft, 'timeout')) campaign(raft, 'timeout')
}

/** Asks for pre-votes, or, when the leader hands over (3.10), directly for votes. */
export function campaign(raft: RaftState, reason: CampaignReason): void {
  // A node that campaigns knows of no leader, so the successor that it had named has not taken over.
  endTransfer(raft, 'timedOut')
  if (reason === 'transfer') return standForElection(raft, reason)
  const role = becomePreCandidate(raft, reason)
  armElectionTimer(raft)
  const last = lastId(raft.log)
  role.answers.set(raft.config.id, true)
  for (const id of otherVoters(raft)) {
    send(raft, id, {
      type: 'preVote',
      term: raft.term + 1,
      round: role.round,
      lastIndex: last.index,
      lastTerm: last.term,
      reason,
    })
  }
  settlePreVote(raft)
}

function otherVoters(raft: RaftState): NodeId[] {
  const { membership } = effectiveMembership(raft.log)
  return memberIds(membership).filter((id) => id !== raft.config.id && isVoter(membership, id))
}

function settlePreVote(raft: RaftState): void {
  const { role } = raft
  if (role.kind !== 'preCandidate') return
  const outcome = outcomeOf(effectiveMembership(raft.log).membership, role.answers)
  if (outcome === 'won') standForElection(raft, role.reason)
  else if (outcome === 'lost') becomeFollower(raft, raft.term, null)
}

/** Starts a new term and requests votes. The requests are sent when the node's own vote is durable. */
function standForElection(raft: RaftState, reason: CampaignReason): void {
  becomeCandidate(raft, reason)
  armElectionTimer(raft)
  const last = lastId(raft.log)
  for (const id of otherVoters(raft)) {
    send(raft, id, {
      type: 'requestVote',
      term: raft.term,
      lastIndex: last.index,
      lastTerm: last.term,
      reason,
    })
  }
}

/** The node's own vote counts like any other, once it is durable (H01). */
export function countOwnVote(raft: RaftState): void {
  const { role, config } = raft
  if (role.kind !== 'candidate' || role.answers.has(config.id) || !isHardStateDurable(raft)) return
  countVote(raft, role, config.id, {
    granted: true,
    ...voterTime(raft, false),
  })
}

type Vote = Pick<RequestVoteResult, 'granted'> & VoterTime

function countVote(raft: RaftState, role: Candidate, from: NodeId, vote: Vote): void {
  const { membership } = effectiveMembership(raft.log)
  if (!isVoter(membership, from) || role.answers.has(from)) return
  role.answers.set(from, vote.granted)
  if (vote.granted) addVoterTime(raft, role, vote)
  const outcome = outcomeOf(membership, role.answers)
  // Until its own vote is on disk it cannot lead this term, however many voters have agreed.
  if (outcome === 'won' && isHardStateDurable(raft)) lead(raft, role)
  else if (outcome === 'lost') becomeFollower(raft, raft.term, null)
}

/** 3.4 and 6.4: announces the new leader to the others; its no-op commits all earlier entries. */
function lead(raft: RaftState, elected: Candidate): void {
  startClock(raft, elected)
  const leader = becomeLeader(raft)
  appendOwn(raft, leader, [{ kind: 'noop' }])
  leader.termStarts = startsThrough(raft.log.termStarts, leader.noopIndex)
  beginRound(raft, leader)
}

/** A voter with an active leader refuses to vote for another node (4.2.3). So does one that abstains. */
function protectsLeader(raft: RaftState, reason: CampaignReason): boolean {
  const { config, time } = raft
  if (reason === 'transfer') return false
  if (raft.role.kind === 'leader' || time.monotonicMs < raft.votesFromMs) return true
  if (raft.abstains) return true
  const least = reason === 'leaderLost' ? lostLeaderSilenceMs(raft) : config.electionTimeoutMs
  return time.monotonicMs - raft.leaderHeardAtMs < least
}

/**
 * The silence after which a voter believes that the leader is lost. The heartbeats of a quiet leader are further apart than a
 * lease lasts, so a voter that is still connected waits for the next one: else one broken link would depose the leader.
 */
function lostLeaderSilenceMs({ config, time, leaderLostUntilMs }: RaftState): number {
  const quietMs = time.monotonicMs < leaderLostUntilMs ? 0 : (config.quietMs ?? 0)
  return Math.max(config.leaseMs, quietMs) + config.driftMs
}

/** 9.6. Changes no state: neither the term, the vote, the timers nor the leader (H03). */
export function onPreVote(raft: RaftState, from: NodeId, message: PreVote): void {
  const granted =
    message.term > raft.term &&
    !raft.tailInDoubt &&
    !protectsLeader(raft, message.reason) &&
    isUpToDate(raft.log, { index: message.lastIndex, term: message.lastTerm })
  send(raft, from, { type: 'preVoteResult', term: raft.term, round: message.round, granted })
}

export function onPreVoteResult(raft: RaftState, from: NodeId, message: PreVoteResult): void {
  if (raft.role.kind !== 'preCandidate' || message.round !== raft.role.round) return
  raft.role.answers.set(from, message.granted)
  settlePreVote(raft)
}

/**
 * Whether a vote request is ignored. 4.2.3: "If a server receives a RequestVote request within the minimum
 * election timeout of hearing from a current leader, it does not update its term".
 */
export function ignoresVoteRequest(raft: RaftState, message: RequestVote): boolean {
  return message.term > raft.term && protectsLeader(raft, message.reason)
}

/**
 * 3.4, 3.6.1. Only the term and the log matter: a learner that does not know of its promotion yet also votes,
 * when a candidate that does know asks it (H59).
 */
export function onRequestVote(raft: RaftState, from: NodeId, message: RequestVote): void {
  const granted =
    (raft.votedFor === null || raft.votedFor === from) &&
    !raft.tailInDoubt &&
    !protectsLeader(raft, message.reason) &&
    isUpToDate(raft.log, { index: message.lastIndex, term: message.lastTerm })
  if (granted) {
    if (raft.role.kind === 'preCandidate') becomeFollower(raft, raft.term, null)
    setVote(raft, from)
    armElectionTimer(raft)
  }
  const last = lastId(raft.log)
  const isBehind = granted && (last.term < message.lastTerm || last.index < message.lastIndex)
  send(raft, from, {
    type: 'requestVoteResult',
    term: raft.term,
    granted,
    ...voterTime(raft, isBehind),
  })
}

export function onRequestVoteResult(raft: RaftState, from: NodeId, message: RequestVoteResult): void {
  if (raft.role.kind === 'candidate') countVote(raft, raft.role, from, message)
}

/** The connection to the leader was lost: asks for pre-votes as soon as its lease must have expired. */
export function onPeerLost(raft: RaftState, peer: NodeId): void {
  const { role, config, time } = raft
  if (role.kind !== 'follower' || role.leader !== peer) return
  raft.leaderLostUntilMs = time.monotonicMs + config.electionTimeoutMs
  armElectionTimer(raft)
  const leaseOver = raft.leaderHeardAtMs + config.leaseMs + config.driftMs
  const spread = raft.electionDeadlineMs - time.monotonicMs - config.heartbeatMs
  raft.electionDeadlineMs = Math.max(time.monotonicMs, leaseOver) + spread
}
