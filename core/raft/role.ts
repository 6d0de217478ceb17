/**
 * Defines the four roles of a Raft node, and the changes between them (Figure 3.3). A follower that hears from no
 * leader becomes a pre-candidate, which asks whether it would win an election (9.6). If it would, it becomes a
 * candidate and asks for real votes. If it wins those, it becomes the leader.
 *
 * Each role is an object with its own fields, and a change of role replaces the whole object. So votes, pending reads
 * and the like cannot survive into a role in which they are no longer valid.
 *
 * A new leader first appends an empty entry, the "no-op", and is "established" once that entry is committed. It sends
 * heartbeats in numbered "rounds". When a quorum has answered a round, the round is "confirmed". That gives the leader
 * a "lease", a time in which it may answer reads without asking the voters (read.ts).
 *
 * Numbers such as 9.6 are sections of the Raft thesis, and marks such as H06 refer to docs/internals/hazards.md.
 */
import { assert } from '../base/assert.ts'
import { lastIndex, effectiveMembership } from './log.ts'
import { memberIds, isSoleVoter } from './membership.ts'
import type { CampaignReason } from './message.ts'
import { dropInstall, raiseTerm, setVote } from './outbox.ts'
import { createPeer, type Peer } from './progress.ts'
import { initialQuiet, type Quiet } from './quiet.ts'
import type { RaftState } from './raft.ts'
import { initialDiskDelay, type DiskDelay } from './slow-disk.ts'
import { armElectionTimer } from './timer.ts'
import type { Index, NodeId, Term, TermStart, Time } from './types.ts'

export interface Follower {
  readonly kind: 'follower'
  /** The leader of this term; null until this node has heard from it. */
  leader: NodeId | null
  /** Up to here this log equals the leader's; entries above may have to be truncated. */
  receivedIndex: Index
  /** Accepted entries are still being written: the leader gets a result when they are durable. */
  owesResult: boolean
}

export interface PreCandidate {
  readonly kind: 'preCandidate'
  readonly reason: CampaignReason
  /** Numbers this node's polls (`preVoteRound`). It is not related to a leader's rounds. */
  readonly round: number
  readonly answers: Map<NodeId, boolean>
}

/**
 * Besides votes, a candidate collects what it needs to continue "cluster time", the clock by which keys expire. A vote
 * can carry the voter's estimate of that time, and the term of the leader that the estimate comes from. An estimate is
 * "certain" if the voter has heard from a leader since it started, and has all of the candidate's entries.
 *
 * The winner starts its clock from `clusterOffsetMs` if it can, and otherwise tries `lowestOffsetMs` (`offsetOf` in
 * clock.ts). Both are offsets: cluster time minus this node's monotonic clock.
 */
export interface Candidate {
  readonly kind: 'candidate'
  readonly reason: CampaignReason
  /** Includes the node's own vote once that is durable (H01). */
  readonly answers: Map<NodeId, boolean>
  /** The lowest of the certain estimates whose term is `clockTerm`. Null if there is none. */
  clusterOffsetMs: number | null
  /** The latest term among the certain estimates, or 0 if there is none. */
  clockTerm: Term
  /** The lowest of all estimates, certain or not. */
  lowestOffsetMs: number | null
  /** Despite its name, the latest term among all estimates. */
  lowestTerm: Term
  /** Every vote granted so far came with an estimate, so each of those voters has heard from a leader at some time. */
  allHaveEstimate: boolean
}

export interface PendingRead {
  readonly id: number
  /** The commit index when the read arrived. Null while the leader is not established (6.4 step 1). */
  index: Index | null
  clusterTime: number
  /** The round that must be confirmed before the read is answered. Null until that round begins. */
  round: number | null
}

/** A leadership transfer in progress (3.10). */
export interface Transfer {
  to: NodeId
  /** Whether a caller chose the successor `to`. If not, the leader picks another voter when `to` stops responding. */
  isNamed: boolean
  readonly deadlineMs: number
  /** When the successor was last told to campaign (the message TimeoutNow). -Infinity if it has not been told yet. */
  sentAtMs: number
  /** A caller waits for the result. */
  isRequested: boolean
  /** This node is no longer a voter: it steps down even if the transfer fails. */
  isLeaving: boolean
}

export interface Leader {
  readonly kind: 'leader'
  /** The index of this leader's no-op. No read may be answered before that entry is committed. */
  readonly noopIndex: Index
  /**
   * Where each of the latest terms begins in the leader's log. The leader sends this with its messages, so that a
   * follower can notice that its own history differs (committed-conflict.ts). Set when the no-op is appended.
   */
  termStarts: readonly TermStart[]
  readonly peers: Map<NodeId, Peer>
  heartbeatDeadlineMs: number
  /**
   * Until this time, the leader does not step down for lack of a quorum. This gives the peers time to respond after an
   * election, or after this node was paused.
   */
  quorumGraceUntilMs: number
  /** Rounds of heartbeats begun in this term. */
  round: number
  /** For each unconfirmed round, the time just before it was sent. If the round is confirmed, the lease starts then. */
  samples: { readonly round: number; readonly time: Time }[]
  /** Clock readings just before the newest confirmed round was sent: the lease starts here (6.4.1). */
  leaseFrom: Time | null
  /** Duration of the lease. */
  leaseMs: number
  reads: PendingRead[]
  transfer: Transfer | null
  /** TimeoutNow was sent in this term: another leader may be elected at any moment, so there is no lease. */
  timeoutNowSent: boolean
  /** How far this node's disk lags behind a quorum. A leader with a slow disk hands over (slow-disk.ts). */
  readonly disk: DiskDelay
  /** Tracks whether the leader is idle, in which case it may delay its heartbeats (quiet.ts). */
  readonly quiet: Quiet
}

export type Role = Follower | PreCandidate | Candidate | Leader

/** The leader as far as this node knows. */
export function leaderOf(raft: RaftState): NodeId | null {
  if (raft.role.kind === 'leader') return raft.config.id
  return raft.role.kind === 'follower' ? raft.role.leader : null
}

/**
 * Whether this node leads and has committed an entry of its own term. All earlier entries are then committed too, so
 * the leader may answer reads (6.4, H06).
 */
export function isEstablished(raft: RaftState): boolean {
  return raft.role.kind === 'leader' && raft.commitIndex >= raft.role.noopIndex
}

/** Returns the node to which the leadership is being transferred, or null if no caller waits for a transfer. */
export function successorOf({ transfer }: Leader): NodeId | null {
  return transfer?.isRequested === true ? transfer.to : null
}

/**
 * Makes this node a follower in `term`. If it was the leader, its pending reads are refused. Its pending proposals are
 * not, because the next leader may still commit them. Whatever is committed at their indexes decides their result
 * (H24).
 */
export function becomeFollower(raft: RaftState, term: Term, leader: NodeId | null): void {
  const before = raft.role
  if (term > raft.term) raiseTerm(raft, term)
  raft.role = { kind: 'follower', leader, receivedIndex: 0, owesResult: false }
  if (before.kind !== 'follower') armElectionTimer(raft)
  if (before.kind === 'leader') {
    countLapse(raft, before)
    raft.successor = successorOf(before)
    for (const read of before.reads) raft.out.refusedReads.push({ id: read.id, leader })
  }
}

export function becomePreCandidate(raft: RaftState, reason: CampaignReason): PreCandidate {
  assert(raft.role.kind !== 'leader', 'a leader does not campaign')
  raft.preVoteRound++
  const role: PreCandidate = { kind: 'preCandidate', reason, round: raft.preVoteRound, answers: new Map() }
  raft.role = role
  return role
}

/**
 * Starts a new term, in which this node votes for itself (3.4). Neither the term nor the vote counts until it is on
 * disk.
 */
export function becomeCandidate(raft: RaftState, reason: CampaignReason): Candidate {
  assert(raft.role.kind !== 'leader', 'a leader does not campaign')
  raiseTerm(raft, raft.term + 1)
  setVote(raft, raft.config.id)
  const role: Candidate = {
    kind: 'candidate',
    reason,
    answers: new Map(),
    clusterOffsetMs: null,
    clockTerm: 0,
    lowestOffsetMs: null,
    lowestTerm: 0,
    allHaveEstimate: true,
  }
  raft.role = role
  return role
}

export function becomeLeader(raft: RaftState): Leader {
  const { config, log, time } = raft
  assert(raft.role.kind === 'candidate', 'only a candidate becomes leader')
  assert(raft.votedFor === config.id, 'a leader has voted for itself')
  dropInstall(raft)
  const nextIndex = lastIndex(log) + 1
  const others = memberIds(effectiveMembership(log).membership).filter((id) => id !== config.id)
  const role: Leader = {
    kind: 'leader',
    noopIndex: nextIndex,
    termStarts: [],
    peers: new Map(others.map((id) => [id, createPeer(id, nextIndex, time.monotonicMs)])),
    heartbeatDeadlineMs: time.monotonicMs,
    quorumGraceUntilMs: time.monotonicMs + config.electionTimeoutMs,
    round: 0,
    samples: [],
    leaseFrom: null,
    leaseMs: 0,
    reads: [],
    transfer: null,
    timeoutNowSent: false,
    disk: initialDiskDelay(raft),
    quiet: initialQuiet(time.monotonicMs),
  }
  raft.role = role
  return role
}

/**
 * Adds one to the statistic `leaseLapseCount` if the leader's lease has expired. Called before a lease is renewed or
 * dropped. It does not count a lease that an idle leader let expire on purpose (quiet.ts), or the lease of a sole
 * voter.
 */
export function countLapse(raft: RaftState, { leaseFrom, leaseMs, quiet }: Leader): void {
  if (leaseFrom === null || raft.time.monotonicMs - leaseFrom.monotonicMs < leaseMs) return
  if (leaseFrom.monotonicMs <= quiet.roundAtMs) return
  if (!isSoleVoter(effectiveMembership(raft.log).membership, raft.config.id)) raft.leaseLapseCount++
}
