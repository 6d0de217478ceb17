/**
 * The four roles (Figure 3.3, with the pre-candidate of 9.6). Each role has its own fields, so that its
 * votes, progress, reads and lease end with it.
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
  readonly round: number
  readonly answers: Map<NodeId, boolean>
}

export interface Candidate {
  readonly kind: 'candidate'
  readonly reason: CampaignReason
  /** Includes the node's own vote once that is durable (H01). */
  readonly answers: Map<NodeId, boolean>
  /**
   * Lowest certain estimate of cluster time from voters with `clockTerm`, as its offset to this node's
   * monotonic clock.
   */
  clusterOffsetMs: number | null
  /** The latest term of a leader that a certain estimate comes from; 0: there is none. */
  clockTerm: Term
  /** From all estimates, including uncertain ones: the lowest offset, and the latest term. */
  lowestOffsetMs: number | null
  lowestTerm: Term
  /** Every voter has heard from a leader, in this run or an earlier one. */
  allHaveEstimate: boolean
}

export interface PendingRead {
  readonly id: number
  /** commitIndex when it arrived; null while no entry of this term is committed (6.4 step 1). */
  index: Index | null
  clusterTime: number
  /** The round whose confirmation answers it; null until one begins. */
  round: number | null
}

/** A leadership transfer in progress (3.10). */
export interface Transfer {
  to: NodeId
  /** A caller has named the successor; otherwise another voter may replace it. */
  isNamed: boolean
  readonly deadlineMs: number
  /** When TimeoutNow was sent last. */
  sentAtMs: number
  /** A caller waits for the result. */
  isRequested: boolean
  /** This node is no longer a voter: it steps down even if the transfer fails. */
  isLeaving: boolean
}

export interface Leader {
  readonly kind: 'leader'
  /** Index of its no-op: nothing may be answered before it is committed. */
  readonly noopIndex: Index
  /** For its messages; set when the no-op is appended. */
  termStarts: readonly TermStart[]
  readonly peers: Map<NodeId, Peer>
  heartbeatDeadlineMs: number
  /**
   * Does not step down for lack of a quorum before this time: after its election, or after a pause of this
   * node.
   */
  quorumGraceUntilMs: number
  /** Rounds of heartbeats begun in this term. */
  round: number
  /** Clock readings just before each unconfirmed round was sent. */
  samples: { readonly round: number; readonly time: Time }[]
  /** Clock readings just before the newest confirmed round was sent: the lease starts here (6.4.1). */
  leaseFrom: Time | null
  /** Duration of the lease. */
  leaseMs: number
  reads: PendingRead[]
  transfer: Transfer | null
  /** TimeoutNow was sent in this term: another leader may be elected at any moment, so there is no lease. */
  timeoutNowSent: boolean
  readonly disk: DiskDelay
  readonly quiet: Quiet
}

export type Role = Follower | PreCandidate | Candidate | Leader

/** The leader as far as this node knows. */
export function leaderOf(raft: RaftState): NodeId | null {
  if (raft.role.kind === 'leader') return raft.config.id
  return raft.role.kind === 'follower' ? raft.role.leader : null
}

/**
 * This node leads, and an entry of its own term is committed, and with it all earlier ones: it may answer
 * reads (6.4, H06).
 */
export function isEstablished(raft: RaftState): boolean {
  return raft.role.kind === 'leader' && raft.commitIndex >= raft.role.noopIndex
}

/** The successor in a transfer whose result a caller waits for. */
export function successorOf({ transfer }: Leader): NodeId | null {
  return transfer?.isRequested === true ? transfer.to : null
}

/**
 * Ends the current role. A leader's reads are refused; its proposals are settled by what is committed (H24).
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

/** 3.4: starts a new term, and votes for itself; neither counts before it is durable. */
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

/** Counts a lease that has expired while its leader still leads. Called before a lease is renewed or dropped. */
export function countLapse(raft: RaftState, { leaseFrom, leaseMs, quiet }: Leader): void {
  if (leaseFrom === null || raft.time.monotonicMs - leaseFrom.monotonicMs < leaseMs) return
  if (leaseFrom.monotonicMs <= quiet.roundAtMs) return
  if (!isSoleVoter(effectiveMembership(raft.log).membership, raft.config.id)) raft.leaseLapseCount++
}
