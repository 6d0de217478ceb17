/**
 * Timers are deadlines on the monotonic clock, checked at each tick (3.4). A tick that is late by more than
 * an election timeout means that this node was paused, not that its leader has failed.
 */
import { quorumValue } from './quorum.ts'
import { effectiveMembership } from './log.ts'
import { draw } from './prng.ts'
import type { RaftState } from './raft.ts'
import type { Leader } from './role.ts'
import type { NodeId } from './types.ts'

/** Sets a new randomized timeout, in [1x, 2x); a short one while the leader is assumed to be dead. */
export function armElectionTimer(raft: RaftState): void {
  const { config, time } = raft
  const { state, value } = draw(raft.random)
  raft.random = state
  const leaderIsLost = time.monotonicMs < raft.leaderLostUntilMs
  const least = leaderIsLost ? config.heartbeatMs : config.electionTimeoutMs
  raft.electionDeadlineMs = time.monotonicMs + least * (1 + value)
}

/**
 * CheckQuorum (6.2): a leader steps down when no quorum has responded to it for an election timeout. A quiet leader asks nothing
 * while it rests, so one rest after the last response does not count. The lease does not depend on this deadline.
 */
export function quorumDeadline(raft: RaftState, leader: Leader): number {
  const { electionTimeoutMs, quietMs = 0 } = raft.config
  const heardAtMs = quorumHeardAtMs(raft, leader)
  const restedUntilMs = Math.min(heardAtMs, leader.quiet.roundAtMs) + quietMs
  return Math.max(Math.max(heardAtMs, restedUntilMs) + electionTimeoutMs, leader.quorumGraceUntilMs)
}

/** A quorum has responded since this time. Infinity: this node is a quorum by itself. */
export function quorumHeardAtMs(raft: RaftState, leader: Leader): number {
  const heardAt = (id: NodeId) =>
    id === raft.config.id ? Infinity : (leader.peers.get(id)?.heardAtMs ?? -Infinity)
  return quorumValue(effectiveMembership(raft.log).membership, heardAt)
}

export function nextDeadline(raft: RaftState): number {
  if (raft.storageFailed) return Infinity
  const { role } = raft
  if (role.kind !== 'leader') return raft.electionDeadlineMs
  const transferMs = role.transfer?.deadlineMs ?? Infinity
  return Math.min(role.heartbeatDeadlineMs, quorumDeadline(raft, role), transferMs)
}
