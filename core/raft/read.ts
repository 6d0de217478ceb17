/**
 * Reads without an entry in the log (6.4): rounds of heartbeats, ReadIndex, and the leader's lease (6.4.1).
 *
 * A round is identified by (term, counter): the term is in every message and must match exactly, and the
 * counter restarts with each leader. A response confirms its own round and earlier ones, never a later one
 * (H26). All reads of a turn share a round; each keeps the commitIndex of its own arrival (H27).
 *
 * The lease starts at the clock reading before the confirmed round was sent, and ends before any quorum can
 * vote for another node. Each response says for how long the voter grants no votes; the voter adds driftMs to
 * that. So the lease is never longer than a quorum of the voters has promised, whatever this node's own
 * config says.
 */
import { clusterTimeNow } from './clock.ts'
import { effectiveMembership, termAt } from './log.ts'
import { isSoleVoter } from './membership.ts'
import type { AppendEntriesResult } from './message.ts'
import { send } from './outbox.ts'
import type { Peer } from './progress.ts'
import { updateQuiet } from './quiet.ts'
import { quorumValue } from './quorum.ts'
import type { RaftState } from './raft.ts'
import { isEstablished, leaderOf, countLapse } from './role.ts'
import type { Leader } from './role.ts'
import type { EntryId, Index, NodeId, Time } from './types.ts'

/** Limit of unconfirmed rounds. Reads that arrive beyond it wait for the next heartbeat. */
const ROUNDS_MAX = 64

export function read(raft: RaftState, id: number): void {
  if (raft.role.kind !== 'leader') {
    raft.out.refusedReads.push({ id, leader: leaderOf(raft) })
    return
  }
  const index = isEstablished(raft) ? raft.commitIndex : null
  raft.role.reads.push({ id, index, clusterTime: clusterTimeNow(raft, raft.time), round: null })
}

/**
 * Once a turn, when an entry of this term is committed: starts one round for all reads that have none yet.
 */
export function confirmReads(raft: RaftState, leader: Leader): void {
  if (!isEstablished(raft)) return
  const waiting = leader.reads.at(-1)
  if (waiting === undefined || waiting.round !== null || leader.samples.length >= ROUNDS_MAX) return
  beginRound(raft, leader)
}

/**
 * Sends a heartbeat to all peers. Their responses confirm all reads that had arrived before the round began.
 */
export function beginRound(raft: RaftState, leader: Leader): void {
  const { time, config } = raft
  updateQuiet(raft, leader)
  leader.round++
  leader.samples.push({ round: leader.round, time })
  leader.heartbeatDeadlineMs = time.monotonicMs + config.heartbeatMs
  if (isEstablished(raft)) joinRound(raft, leader)
  for (const peer of leader.peers.values()) sendHeartbeat(raft, leader, peer)
  settleRounds(raft, leader)
}

function joinRound(raft: RaftState, leader: Leader): void {
  for (let i = leader.reads.length - 1; i >= 0 && leader.reads[i]!.round === null; i--) {
    const pending = leader.reads[i]!
    pending.index ??= raft.commitIndex
    pending.round = leader.round
  }
}

function sendHeartbeat(raft: RaftState, leader: Leader, peer: Peer): void {
  const { progress } = peer
  const prev = progress.kind === 'probe' ? entryBefore(raft, progress.nextIndex) : provenEntry(raft, peer)
  if (progress.kind === 'replicate' && progress.mark === null && progress.nextIndex - 1 > peer.matchIndex) {
    progress.mark = { round: leader.round, sentIndex: progress.nextIndex - 1 }
  }
  peer.sentCommitIndex = Math.max(peer.sentCommitIndex, Math.min(raft.commitIndex, peer.matchIndex))
  send(raft, peer.id, {
    type: 'appendEntries',
    term: raft.term,
    prevIndex: prev.index,
    prevTerm: prev.term,
    entries: [],
    commitIndex: raft.commitIndex,
    round: leader.round,
    clusterTime: clusterTimeNow(raft, raft.time),
    termStarts: leader.termStarts,
  })
}

/**
 * The entry that a message starting at `nextIndex` names as the preceding one; 0 and 0 when it is compacted.
 */
export function entryBefore(raft: RaftState, nextIndex: Index): EntryId {
  const term = termAt(raft.log, nextIndex - 1)
  return typeof term === 'number' ? { index: nextIndex - 1, term } : { index: 0, term: 0 }
}

/**
 * The last entry that the follower is known to have: a message that names it lets the follower commit up to
 * it.
 */
export function provenEntry(raft: RaftState, peer: Peer): EntryId {
  return entryBefore(raft, peer.matchIndex + 1)
}

/** A follower has responded to a round of this term. */
export function answerRound(
  raft: RaftState,
  leader: Leader,
  peer: Peer,
  { round, promiseMs }: Pick<AppendEntriesResult, 'round' | 'promiseMs'>,
): void {
  if (round <= peer.ackedRound || round > leader.round) return
  peer.ackedRound = round
  peer.promiseMs = promiseMs
  settleRounds(raft, leader)
}

/**
 * Renews the lease and answers reads up to the round that a quorum (of both halves of a joint membership) has
 * confirmed.
 */
function settleRounds(raft: RaftState, leader: Leader): void {
  const ackedRound = (id: NodeId) =>
    id === raft.config.id ? leader.round : (leader.peers.get(id)?.ackedRound ?? 0)
  const confirmed = quorumValue(effectiveMembership(raft.log).membership, ackedRound)
  const sampleCount = leader.samples.findLastIndex((sample) => sample.round <= confirmed) + 1
  if (sampleCount > 0) takeLease(raft, leader, leader.samples.splice(0, sampleCount).at(-1)!)
  const firstOpen = leader.reads.findIndex(({ round }) => round === null || round > confirmed)
  const done = leader.reads.splice(0, firstOpen < 0 ? Infinity : firstOpen)
  for (const { id, index, clusterTime } of done) raft.out.reads.push({ id, index: index!, clusterTime })
}

/** The promise in a response to a later round counts, too: it lasts even longer. */
function takeLease(raft: RaftState, leader: Leader, { round, time }: Leader['samples'][number]): void {
  const promiseMs = (id: NodeId) => {
    if (id === raft.config.id) return raft.config.leaseMs
    const peer = leader.peers.get(id)
    return peer !== undefined && peer.ackedRound >= round ? peer.promiseMs : 0
  }
  countLapse(raft, leader)
  leader.leaseFrom = time
  leader.leaseMs = Math.min(
    raft.config.leaseMs,
    quorumValue(effectiveMembership(raft.log).membership, promiseMs),
  )
}

/** How much further the wall clock has advanced than the monotonic one. */
export const wallClockJumpMs = (from: Time, to: Time): number =>
  to.wallMs - from.wallMs - (to.monotonicMs - from.monotonicMs)

/** This node was paused: messages sent before the pause prove nothing about the present (H08, H28). */
export function voidLease(raft: RaftState, leader: Leader): void {
  countLapse(raft, leader)
  leader.leaseFrom = null
  leader.samples = []
}

/**
 * The index at which a read is linearizable at `time`, given bounded clock drift; undefined without a lease.
 * To be called again just before the answer is sent.
 */
export function leaseRead(raft: RaftState, time: Time): Index | undefined {
  const { role, config } = raft
  if (role.kind !== 'leader' || !isEstablished(raft)) return undefined
  if (isSoleVoter(effectiveMembership(raft.log).membership, config.id)) return raft.commitIndex
  if (role.timeoutNowSent || role.leaseFrom === null) return undefined
  const passedMs = time.monotonicMs - role.leaseFrom.monotonicMs
  // A monotonic clock may stop while the machine is suspended; the wall clock reveals that.
  if (passedMs >= role.leaseMs || Math.abs(wallClockJumpMs(role.leaseFrom, time)) > config.driftMs)
    return undefined
  return raft.commitIndex
}
