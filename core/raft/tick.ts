/**
 * Handles a tick (3.4, 6.2): a leader sends heartbeats, and checks whether it still has a quorum; any other
 * node checks whether it still has a leader.
 */
import { cannotDeliver, stepAside } from './delivery.ts'
import { releaseRemoved } from './membership-change.ts'
import { isAlone, onElectionTimeout } from './election.ts'
import type { RaftState } from './raft.ts'
import { beginRound, voidLease } from './read.ts'
import { becomeFollower, type Leader } from './role.ts'
import { armElectionTimer, nextDeadline, quorumDeadline } from './timer.ts'
import { endPending } from './transfer.ts'

export function onTick(raft: RaftState): void {
  const { role, time, config } = raft
  const now = time.monotonicMs
  const lateMs = now - nextDeadline(raft)
  if (lateMs < 0) return
  // Late by more than an election timeout: this node was paused, so the leader is not suspected (H08).
  const stoodStill = lateMs > config.electionTimeoutMs
  if (stoodStill) raft.stallCount++
  if (role.kind === 'leader') onLeaderTick(raft, role, stoodStill)
  else if (stoodStill && !isAlone(raft)) armElectionTimer(raft)
  else onElectionTimeout(raft)
}

function onLeaderTick(raft: RaftState, leader: Leader, stoodStill: boolean): void {
  const now = raft.time.monotonicMs
  if (stoodStill) {
    voidLease(raft, leader)
    leader.quorumGraceUntilMs = now + raft.config.electionTimeoutMs
  }
  if (now >= quorumDeadline(raft, leader)) return becomeFollower(raft, raft.term, null)
  if (cannotDeliver(raft, leader)) return stepAside(raft)
  if (leader.transfer !== null && now >= leader.transfer.deadlineMs) {
    const { isLeaving } = leader.transfer
    endPending(raft, leader, 'timedOut')
    if (isLeaving) return becomeFollower(raft, raft.term, null)
  }
  if (now < leader.heartbeatDeadlineMs) return
  beginRound(raft, leader)
  releaseRemoved(raft, leader)
}
