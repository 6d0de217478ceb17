/**
 * Elects the leader: decides when this node campaigns, and whether it votes for another node. These functions change
 * the `RaftState` in response to a message or a timer. Numbers such as 3.4 are sections of the Raft thesis, and marks
 * such as H01 name hazards in docs/internals/hazards.md.
 *
 * An election (3.4) normally has two rounds. First a node asks for "pre-votes", to learn whether it would win (9.6). A
 * pre-vote changes nothing in the voter, so a node that cannot win does not disturb the cluster. Only then does the
 * node raise its term and ask for real votes.
 *
 * A voter "protects" its leader: it refuses both kinds of vote while it has recently heard from a leader (4.2.3). The
 * leader relies on that for its "lease", the time in which it answers reads without asking anyone. How long the
 * protection lasts depends on the candidate's reason:
 *
 * - `timeout`: the candidate has not heard from a leader. The protection lasts one election timeout.
 * - `leaderLost`: the leader's process seems to have ended. The protection can be shorter, but lasts at least
 *   `leaseMs` plus `driftMs`, the allowance for clocks that run at different speeds.
 * - `transfer`: the leader is handing over, and has given up its lease. There is no protection, and no pre-vote.
 *
 * The counterpart is in tick.ts: a leader steps down when no quorum responds to it (CheckQuorum, 6.2).
 */
import { addVoterTime, startClock, voterTime, type VoterTime } from './clock.ts'
import { effectiveMembership, isUpToDate, lastId } from './log.ts'
import { isSoleVoter, isVoter, memberIds } from './membership.ts'
import type { CampaignReason, PreVote, PreVoteResult, RequestVote, RequestVoteResult } from './message.ts'
import { isHardStateDurable, send, setVote, endTransfer } from './outbox.ts'
import { outcomeOf } from './quorum.ts'
import type { RaftState } from './raft.ts'
import { beginRound } from './read.ts'
import { appendOwn } from './replication.ts'
import { becomeCandidate, becomeFollower, becomeLeader, becomePreCandidate, type Candidate } from './role.ts'
import { startsThrough } from './term-starts.ts'
import { armElectionTimer } from './timer.ts'
import type { NodeId } from './types.ts'

/** Called when the election timer has run out. Campaigns if this node may, and otherwise restarts the timer. */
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
 * Whether the membership allows this node to campaign: it is a voter, or it has lost its vote by a change that is not
 * committed yet. 4.2.2: "a server that is not part of its own latest configuration should still start new elections, as
 * it might still be needed until the C_new entry is committed. It does not count its own vote".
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

/**
 * Whether this node is electable and fit to lead. It is unfit while it finishes installing a snapshot, while a power
 * failure may have taken entries from its log (`tailInDoubt`), or after its removal. This ignores the wait after a
 * restart (`votesFromMs`), in which the node honours a lease that it may have confirmed before.
 */
export function canLead(raft: RaftState): boolean {
  const isInstalling = raft.install?.finishing === true
  return isElectable(raft) && !isInstalling && !raft.tailInDoubt && raft.removal === null
}

/**
 * Lets the only voter campaign as soon as it may, because it needs no timer to know that no other node leads. It still
 * waits if it has recently heard from a leader. A membership takes effect before it is committed, so the departing
 * leader may still be answering reads under its lease.
 */
export function campaignIfAlone(raft: RaftState): void {
  if (raft.role.kind !== 'follower' || !isAlone(raft)) return
  if (mayCampaign(raft) && !protectsLeader(raft, 'timeout')) campaign(raft, 'timeout')
}

/** Asks for pre-votes, or, when the leader hands over (3.10), directly for votes. */
export function campaign(raft: RaftState, reason: CampaignReason): void {
  // End any handover that this node had begun as leader. A node that campaigns knows of no leader, so its successor has
  // not taken over.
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

/**
 * Counts the candidate's vote for itself, once that vote is on disk (H01). Before that, a crash could make the node
 * forget the vote, and vote again in the same term.
 */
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

/**
 * Makes this node the leader, and announces that to the others (3.4). It appends an empty entry, because committing an
 * entry of its own term also commits all earlier entries (6.4).
 */
function lead(raft: RaftState, elected: Candidate): void {
  startClock(raft, elected)
  const leader = becomeLeader(raft)
  appendOwn(raft, leader, [{ kind: 'noop' }])
  leader.termStarts = startsThrough(raft.log.termStarts, leader.noopIndex)
  beginRound(raft, leader)
}

/**
 * Whether this node must refuse a candidate with this reason (4.2.3). It refuses if it leads, has recently heard from a
 * leader, has only just restarted, or has been told to abstain. None of that applies to a leader's handover.
 */
function protectsLeader(raft: RaftState, reason: CampaignReason): boolean {
  const { config, time } = raft
  if (reason === 'transfer') return false
  if (raft.role.kind === 'leader' || time.monotonicMs < raft.votesFromMs) return true
  if (raft.abstains) return true
  const least = reason === 'leaderLost' ? lostLeaderSilenceMs(raft) : config.electionTimeoutMs
  return time.monotonicMs - raft.leaderHeardAtMs < least
}

/**
 * How long a voter must have heard nothing from its leader before it believes a candidate that says the leader is lost.
 *
 * An idle ("quiet") leader may pause its heartbeats for `quietMs`, which can be longer than a lease. So a voter that
 * has not lost its own connection to the leader waits long enough for the next heartbeat. Otherwise one broken link
 * could depose a healthy leader.
 */
function lostLeaderSilenceMs({ config, time, leaderLostUntilMs }: RaftState): number {
  const quietMs = time.monotonicMs < leaderLostUntilMs ? 0 : (config.quietMs ?? 0)
  return Math.max(config.leaseMs, quietMs) + config.driftMs
}

/**
 * Answers whether this node would vote for the sender (9.6). This changes neither the term, the vote, the timers nor
 * the known leader (H03).
 */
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
 * Grants or refuses a vote (3.4, 3.6.1). The membership is deliberately not checked. A learner may have been promoted
 * without knowing it yet, and must vote when a candidate that does know asks it (H59).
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

/**
 * Called when a peer's process seems to have ended. If that peer is this follower's leader, the election timer is
 * brought forward to the time at which the leader's lease must have expired. A random delay of up to one heartbeat
 * keeps the followers from all campaigning at once.
 */
export function onPeerLost(raft: RaftState, peer: NodeId): void {
  const { role, config, time } = raft
  if (role.kind !== 'follower' || role.leader !== peer) return
  raft.leaderLostUntilMs = time.monotonicMs + config.electionTimeoutMs
  armElectionTimer(raft)
  const leaseOver = raft.leaderHeardAtMs + config.leaseMs + config.driftMs
  const spread = raft.electionDeadlineMs - time.monotonicMs - config.heartbeatMs
  raft.electionDeadlineMs = Math.max(time.monotonicMs, leaseOver) + spread
}
