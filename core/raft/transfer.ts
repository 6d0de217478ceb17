/**
 * Leadership transfer (3.10): the leader accepts no proposals, lets the successor catch up, and tells it to
 * campaign at once, again with each heartbeat, until another node leads. It gives up after an election
 * timeout; in either case it has no lease for the rest of the term.
 *
 * The result is reported once. A leader that has stepped down in the meantime learns it from the next leader, or from
 * an election timeout without one (`endTransfer` in outbox.ts).
 */
import { campaign, canLead } from './election.ts'
import { effectiveMembership, lastIndex } from './log.ts'
import { send } from './outbox.ts'
import type { Peer } from './progress.ts'
import { isAnswering, isCaughtUp } from './promotion.ts'
import type { RaftState } from './raft.ts'
import { roomOf } from './replication.ts'
import { becomeFollower, isEstablished, successorOf, type Leader, type Transfer } from './role.ts'
import { lateIndex } from './slow-disk.ts'
import type { Index, NodeId } from './types.ts'

/** A voter that has missed this many heartbeats more than another one may be dead. */
const MISSED_HEARTBEATS = 3

export interface TransferEnd {
  /** Null: no successor was named, and none was found. */
  readonly to: NodeId | null
  readonly outcome: TransferOutcome
}

export type TransferOutcome =
  /** `to` leads. */
  | 'done'
  /** A node other than `to` leads. */
  | 'elsewhere'
  /** An election timeout has passed. This node still leads, or it knows of no leader. */
  | 'timedOut'
  /** Not started: this node does not lead. */
  | 'notLeader'
  /** A later request has named another node, or named none while `to` did not respond. */
  | 'replaced'
  /** Not started: `to` is not a voter, or only until the pending membership change completes. */
  | 'notAVoter'
  /** Not started: no other voter responds. */
  | 'noTarget'

/** A later request replaces the pending transfer, whose successor may be dead. */
export function onTransfer(raft: RaftState, named: NodeId | undefined): void {
  const { role, config } = raft
  const end = (outcome: TransferOutcome) => raft.out.transfersEnded.push({ to: named ?? null, outcome })
  if (role.kind !== 'leader') return void end('notLeader')
  if (named === config.id) {
    endPending(raft, role, 'replaced')
    return void end('done')
  }
  const { voters } = effectiveMembership(raft.log).membership
  if (named !== undefined && !voters.includes(named)) return void end('notAVoter')
  const to = named ?? chooseSuccessor(raft, role)
  if (to === undefined) return void end('noTarget')
  beginTransfer(raft, role, to, { isNamed: named !== undefined, isRequested: true })
}

/**
 * 4.2.2: this leader is no longer a voter. It steps down when another node leads, or when none has taken over
 * within an election timeout.
 */
export function leaveToSuccessor(raft: RaftState, leader: Leader): void {
  if (leader.transfer?.isLeaving === true) return
  const to = chooseSuccessor(raft, leader)
  if (to === undefined) return becomeFollower(raft, raft.term, null)
  beginTransfer(raft, leader, to, { isNamed: false, isRequested: false }).isLeaving = true
}

function beginTransfer(
  raft: RaftState,
  leader: Leader,
  to: NodeId,
  { isNamed, isRequested }: Pick<Transfer, 'isNamed' | 'isRequested'>,
): Transfer {
  const before = leader.transfer
  if (before?.to === to) {
    before.isNamed ||= isNamed
    before.isRequested ||= isRequested
    return before
  }
  endPending(raft, leader, 'replaced')
  const deadlineMs = raft.time.monotonicMs + raft.config.electionTimeoutMs
  const isLeaving = before?.isLeaving === true
  return (leader.transfer = { to, isNamed, isRequested, isLeaving, deadlineMs, sentAtMs: -Infinity })
}

/** The successor of the pending transfer, as long as it responds; otherwise the best one. */
function chooseSuccessor(raft: RaftState, leader: Leader): NodeId | undefined {
  const peers = respondingVoters(raft, leader)
  const to = leader.transfer?.to
  return recentlyHeard(raft, peers).some(({ id }) => id === to) ? to : bestSuccessor(raft, peers)
}

function respondingVoters(raft: RaftState, leader: Leader): Peer[] {
  return votersAmong(raft, leader).filter((peer) => isAnswering(raft, peer))
}

/** The remaining voters, except for this node. */
function votersAmong(raft: RaftState, leader: Leader): Peer[] {
  const { voters } = effectiveMembership(raft.log).membership
  return voters.flatMap((id) => leader.peers.get(id) ?? [])
}

/**
 * Peers whose last response is about as recent as that of any other. They are compared with each other
 * because this node may have been paused itself.
 */
function recentlyHeard({ config }: RaftState, peers: readonly Peer[]): Peer[] {
  const latestMs = Math.max(...peers.map(({ heardAtMs }) => heardAtMs))
  return peers.filter(({ heardAtMs }) => latestMs - heardAtMs < MISSED_HEARTBEATS * config.heartbeatMs)
}

/**
 * Of the peers that respond promptly, the one with the most complete log; among equals, the one that
 * responded last.
 */
function bestSuccessor(raft: RaftState, peers: readonly Peer[]): NodeId | undefined {
  const [best] = recentlyHeard(raft, peers).sort(
    (a, b) => b.matchIndex - a.matchIndex || b.heardAtMs - a.heardAtMs,
  )
  return best?.id
}

/**
 * Of the voters that keep up and have room for `bytes` of new commands, the one with the most complete log.
 */
export function successorWithRoom(raft: RaftState, bytes: number): NodeId | undefined {
  return successorThatHas(raft, 0, bytes)
}

/**
 * If this leader's disk is slow: a voter that has stored what this disk has not, and has room for `bytes`.
 */
export function successorWithFasterDisk(raft: RaftState, bytes: number): NodeId | undefined {
  const { role } = raft
  const index = role.kind === 'leader' && isEstablished(raft) ? lateIndex(raft, role) : undefined
  return index === undefined ? undefined : successorThatHas(raft, index, bytes)
}

function successorThatHas(raft: RaftState, index: Index, roomBytes: number): NodeId | undefined {
  const { role } = raft
  if (role.kind !== 'leader' || role.transfer !== null) return undefined
  const mayLead = (peer: Peer) =>
    isCaughtUp(raft, peer) && peer.matchIndex >= index && roomOf(raft, peer) >= roomBytes
  return bestSuccessor(raft, votersAmong(raft, role).filter(mayLead))
}

/**
 * Once a turn: if the successor has all entries, sends it TimeoutNow. Repeated after each heartbeat, since
 * the message may be lost.
 */
export function completeTransfer(raft: RaftState, leader: Leader): void {
  const { transfer } = leader
  const { monotonicMs } = raft.time
  if (transfer === null) return
  if (!transfer.isNamed) replaceSilentSuccessor(raft, leader, transfer)
  if (monotonicMs - transfer.sentAtMs < raft.config.heartbeatMs) return
  if (leader.peers.get(transfer.to)?.matchIndex !== lastIndex(raft.log)) return
  transfer.sentAtMs = monotonicMs
  leader.timeoutNowSent = true
  send(raft, transfer.to, { type: 'timeoutNow', term: raft.term })
}

/** A successor that no caller has named is replaced when it stops responding. */
function replaceSilentSuccessor(raft: RaftState, leader: Leader, transfer: Transfer): void {
  const to = chooseSuccessor(raft, leader)
  if (to === undefined || to === transfer.to) return
  transfer.to = to
  transfer.sentAtMs = -Infinity
}

/**
 * A successor that has just restarted need not wait for the end of a lease that it may have promised: the
 * leader has given up its lease, and no earlier leader has one.
 *
 * After a pause of this node, messages from its beginning arrive first. The transfer may be over by then, and
 * this log behind: a campaign would only depose the leader. If the transfer is still wanted, the message is
 * repeated with the next heartbeat.
 */
export function onTimeoutNow(raft: RaftState, from: NodeId): void {
  const { role, time, config } = raft
  if (role.kind !== 'follower' || role.leader !== from || !canLead(raft)) return
  if (time.monotonicMs - raft.resumedAtMs < config.heartbeatMs) return
  campaign(raft, 'transfer')
}

/**
 * Ends a pending transfer, if there is one. The leader accepts proposals again, but has no lease for the rest
 * of the term.
 */
export function endPending(raft: RaftState, leader: Leader, outcome: 'timedOut' | 'replaced'): void {
  const to = successorOf(leader)
  if (to !== null) raft.out.transfersEnded.push({ to, outcome })
  leader.transfer = null
}
