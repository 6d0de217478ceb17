/**
 * Lets a leader answer linearizable reads (which see every write that finished before they began) without adding an
 * entry to the log. The danger is that another node has become leader unnoticed, so that this node's state is stale.
 * There are two ways to rule that out. Numbers such as 6.4 are sections of the Raft thesis, and marks such as H26 refer
 * to docs/internals/hazards.md.
 *
 * The first way is ReadIndex (6.4). The leader notes its commit index when a read arrives (H27), and then sends a round
 * of heartbeats, one to each follower. The round is confirmed when a quorum has responded. The read may then be
 * answered once the noted index is applied. The reads of one turn (one batch of inputs) normally share a round.
 *
 * Each leader numbers its rounds from 1, and a response counts only if its term matches exactly. A response to round 7
 * confirms round 7 and all earlier rounds, but never round 8 (H26).
 *
 * The second way is the lease (6.4.1). In each response, a voter promises to grant no votes for some time. While the
 * promises of a quorum hold, no other leader can be elected, so `leaseRead` needs no messages. The exception is a
 * handover of leadership, for which the leader gives up its lease.
 *
 * The lease lasts as long as a quorum has promised, or for the leader's own `leaseMs` if that is shorter. It counts
 * from just before the confirmed round was sent. If a round is sent at 1000 ms and the lease lasts 150 ms, it ends at
 * 1150 ms, however late the responses arrive. A voter waits at least `driftMs` longer than it has promised, to allow
 * for clock drift.
 *
 * A leader uses neither way until it is "established", which means that an entry of its own term is committed. Before
 * that, it does not know how much of its log is committed.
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
import { isEstablished, leaderOf, countLapse, type Leader } from './role.ts'
import type { Entry, EntryId, Index, NodeId, Time } from './types.ts'

/** While this many rounds are unconfirmed, reads start no further round. They can still join the next heartbeat. */
const ROUNDS_MAX = 64

/** Queues a read on the leader. Any other node refuses it, and names the leader if it knows one. */
export function read(raft: RaftState, id: number): void {
  if (raft.role.kind !== 'leader') {
    raft.out.refusedReads.push({ id, leader: leaderOf(raft) })
    return
  }
  const index = isEstablished(raft) ? raft.commitIndex : null
  raft.role.reads.push({ id, index, clusterTime: clusterTimeNow(raft, raft.time), round: null })
}

/**
 * Starts one round for all reads that have none yet, if the leader is established and fewer than `ROUNDS_MAX` rounds
 * are unconfirmed. Called once a turn.
 */
export function confirmReads(raft: RaftState, leader: Leader): void {
  if (!isEstablished(raft)) return
  const waiting = leader.reads.at(-1)
  if (waiting === undefined || waiting.round !== null || leader.samples.length >= ROUNDS_MAX) return
  beginRound(raft, leader)
}

/**
 * Sends a heartbeat to all peers. If the leader is established, their responses confirm all reads that had arrived
 * before the round began.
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

/** Assigns the new round to the reads that have none. They are at the end of the queue. */
function joinRound(raft: RaftState, leader: Leader): void {
  for (let i = leader.reads.length - 1; i >= 0 && leader.reads[i]!.round === null; i--) {
    const pending = leader.reads[i]!
    pending.index ??= raft.commitIndex
    pending.round = leader.round
  }
}

/**
 * Sends an AppendEntries without entries. If the leader is still probing (searching for the point where the two logs
 * agree), the heartbeat repeats the probe's question. Otherwise, if entries are in flight, `mark` records how far they
 * go, so that the response reveals whether they were lost. That would be wrong for entries that are still in transit on
 * a slow link. The leader would send them again, and the copies would delay further entries (H10).
 */
function sendHeartbeat(raft: RaftState, leader: Leader, peer: Peer): void {
  const { progress } = peer
  const prev = progress.kind === 'probe' ? entryBefore(raft, progress.nextIndex) : provenEntry(raft, peer)
  const hasUnacknowledged = progress.kind === 'replicate' && progress.nextIndex - 1 > peer.matchIndex
  if (hasUnacknowledged && progress.mark === null && !peer.hasEntriesInTransit) {
    progress.mark = { round: leader.round, sentIndex: progress.nextIndex - 1 }
  }
  sendAppend(raft, leader, peer, prev, [], leader.round)
}

/**
 * Sends an AppendEntries, and records how far it lets the follower commit. `round` is the number of a heartbeat's round,
 * and 0 in every other message.
 */
export function sendAppend(
  raft: RaftState,
  leader: Leader,
  peer: Peer,
  prev: EntryId,
  entries: readonly Entry[],
  round = 0,
): void {
  const through = entries.at(-1)?.index ?? peer.matchIndex
  peer.sentCommitIndex = Math.max(peer.sentCommitIndex, Math.min(raft.commitIndex, through))
  send(raft, peer.id, {
    type: 'appendEntries',
    term: raft.term,
    prevIndex: prev.index,
    prevTerm: prev.term,
    entries,
    commitIndex: raft.commitIndex,
    round,
    clusterTime: clusterTimeNow(raft, raft.time),
    termStarts: leader.termStarts,
  })
}

/**
 * Returns the index and term of the entry before `nextIndex`, for a message's `prevIndex` and `prevTerm`. Both are 0 if
 * compaction has left the log without that entry's term.
 */
export function entryBefore(raft: RaftState, nextIndex: Index): EntryId {
  const term = termAt(raft.log, nextIndex - 1)
  return typeof term === 'number' ? { index: nextIndex - 1, term } : { index: 0, term: 0 }
}

/**
 * Returns the last entry that the follower is known to have. A message that names it as the preceding entry lets the
 * follower advance its commit index as far as that entry. Returns index 0 if the log no longer knows the entry's term.
 */
export function provenEntry(raft: RaftState, peer: Peer): EntryId {
  return entryBefore(raft, peer.matchIndex + 1)
}

/** Records a follower's response to a round of this term, together with its promise not to vote. */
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
 * Finds the newest round that a quorum has confirmed, renews the lease from it, and answers the reads up to that round.
 * During a joint change of membership, this takes a quorum of both the old and the new voters.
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

/**
 * Starts the lease at `time`, the clock reading from just before `round` was sent. If a follower has already responded
 * to a later round, that promise counts too, because it began later still.
 */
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

/**
 * Gives up the lease, and prevents the rounds in flight from renewing it. Called when this node was paused or its wall
 * clock jumped, because messages that were sent before then prove nothing about the present (H08, H28).
 */
export function voidLease(raft: RaftState, leader: Leader): void {
  countLapse(raft, leader)
  leader.leaseFrom = null
  leader.samples = []
}

/**
 * Returns the index at which a read is linearizable at `time`, provided that clock drift is bounded. Returns undefined
 * unless this node is an established leader that holds a lease. The only voter of a cluster needs no lease. Call this
 * again just before the answer is sent, because the lease may have ended meanwhile.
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
