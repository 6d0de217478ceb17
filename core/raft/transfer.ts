/**
 * Hands the leadership over to another voter, the "successor", so that the cluster need not wait for an election
 * timeout when its leader has to go (3.10). Numbers such as 3.10 are sections of the Raft thesis.
 *
 * The leader stops accepting proposals, and waits until the successor has its whole log. It then sends the message
 * TimeoutNow, which tells the successor to start an election at once. It repeats that message at the heartbeat interval
 * until it sees a higher term and steps down. It gives the transfer up after an election timeout.
 *
 * A "lease" is the time in which a leader may answer reads without asking the other nodes. Once a leader has sent
 * TimeoutNow, it has no lease for the rest of its term, even if the transfer fails. The message could still arrive, so
 * another leader could be elected at any moment.
 *
 * The result of a requested transfer is reported once, in `out.transfersEnded`. If the old leader has stepped down
 * meanwhile, it reports the result when it hears from the next leader, or when an election timeout passes without a
 * leader (`endTransfer` in outbox.ts).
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
  /** The successor. Null if the caller named none, and none was chosen. */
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
  /**
   * A later request has replaced this one. It named another node, or it named none and the leader picked another node
   * because `to` had stopped responding.
   */
  | 'replaced'
  /** Not started: `to` is not a voter, or will lose its vote when the pending membership change completes. */
  | 'notAVoter'
  /** Not started: no other voter responds. */
  | 'noTarget'

/**
 * Handles a request to transfer the leadership to `named`, or to the best voter if `named` is undefined. A request for
 * a different successor replaces a pending transfer, because the earlier successor may be dead. A request that names
 * the leader itself cancels a pending transfer.
 */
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
 * Starts a transfer because this leader is no longer a voter (4.2.2). The leader steps down when another node leads, or
 * when none has taken over within an election timeout. If no voter responds, it steps down at once.
 */
export function leaveToSuccessor(raft: RaftState, leader: Leader): void {
  if (leader.transfer?.isLeaving === true) return
  const to = chooseSuccessor(raft, leader)
  if (to === undefined) return becomeFollower(raft, raft.term, null)
  beginTransfer(raft, leader, to, { isNamed: false, isRequested: false }).isLeaving = true
}

/**
 * Starts a transfer to `to` and returns it. A pending transfer to the same node continues instead, and keeps its
 * deadline. `isNamed` says that a caller chose the successor, and `isRequested` that a caller waits for the result.
 */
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

/** Keeps the successor of the pending transfer as long as it responds promptly. Otherwise picks the best voter. */
function chooseSuccessor(raft: RaftState, leader: Leader): NodeId | undefined {
  const peers = respondingVoters(raft, leader)
  const to = leader.transfer?.to
  return recentlyHeard(raft, peers).some(({ id }) => id === to) ? to : bestSuccessor(raft, peers)
}

function respondingVoters(raft: RaftState, leader: Leader): Peer[] {
  return votersAmong(raft, leader).filter((peer) => isAnswering(raft, peer))
}

/** Returns the other voters. During a membership change, this leaves out those that are about to lose their vote. */
function votersAmong(raft: RaftState, leader: Leader): Peer[] {
  const { voters } = effectiveMembership(raft.log).membership
  return voters.flatMap((id) => leader.peers.get(id) ?? [])
}

/**
 * Returns the peers whose last response is about as recent as the newest response of any of them. The peers are
 * compared with each other and not with the clock, because after a pause of this node all responses would look old.
 */
function recentlyHeard({ config }: RaftState, peers: readonly Peer[]): Peer[] {
  const latestMs = Math.max(...peers.map(({ heardAtMs }) => heardAtMs))
  return peers.filter(({ heardAtMs }) => latestMs - heardAtMs < MISSED_HEARTBEATS * config.heartbeatMs)
}

/**
 * Picks the peer with the most complete log, from those that were heard recently. If several logs are equally complete,
 * picks the peer that responded last.
 */
function bestSuccessor(raft: RaftState, peers: readonly Peer[]): NodeId | undefined {
  const [best] = recentlyHeard(raft, peers).sort(
    (a, b) => b.matchIndex - a.matchIndex || b.heardAtMs - a.heardAtMs,
  )
  return best?.id
}

/**
 * Finds a successor for a leader whose disk is full. Considers the voters that keep up with the log and have disk space
 * for `bytes` of new commands, and picks the one with the most complete log.
 */
export function successorWithRoom(raft: RaftState, bytes: number): NodeId | undefined {
  return successorThatHas(raft, 0, bytes)
}

/**
 * Finds a successor if this leader's disk is slow (slow-disk.ts). The successor must already have stored the entry that
 * this leader is waiting to store, and must have disk space for `bytes` of new commands.
 */
export function successorWithFasterDisk(raft: RaftState, bytes: number): NodeId | undefined {
  const { role } = raft
  const index = role.kind === 'leader' && isEstablished(raft) ? lateIndex(raft, role) : undefined
  return index === undefined ? undefined : successorThatHas(raft, index, bytes)
}

/**
 * Picks the best voter that keeps up, has stored the log up to `index`, and has `roomBytes` of disk space. Returns
 * undefined if there is none, if this node does not lead, or if a transfer is already pending.
 */
function successorThatHas(raft: RaftState, index: Index, roomBytes: number): NodeId | undefined {
  const { role } = raft
  if (role.kind !== 'leader' || role.transfer !== null) return undefined
  const mayLead = (peer: Peer) =>
    isCaughtUp(raft, peer) && peer.matchIndex >= index && roomOf(raft, peer) >= roomBytes
  return bestSuccessor(raft, votersAmong(raft, role).filter(mayLead))
}

/**
 * Sends TimeoutNow to the successor if it has all entries. This is called after each batch of inputs. It sends the
 * message again when a heartbeat interval has passed, because the message may have been lost.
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
 * Runs on the successor, and starts an election because the leader has asked for it.
 *
 * A node that has just restarted normally waits before it campaigns, because a lease that it confirmed before the
 * restart may still be running. That wait is skipped here: the leader has given up its lease, and no earlier leader
 * still has one.
 *
 * The message is ignored if this node has only just resumed after a pause, because the message may have been waiting
 * since early in the pause. The transfer may be over by now, and this node's log may be behind. An election would then
 * only depose the leader. If the transfer is still wanted, the leader repeats the message a heartbeat later.
 */
export function onTimeoutNow(raft: RaftState, from: NodeId): void {
  const { role, time, config } = raft
  if (role.kind !== 'follower' || role.leader !== from || !canLead(raft)) return
  if (time.monotonicMs - raft.resumedAtMs < config.heartbeatMs) return
  campaign(raft, 'transfer')
}

/**
 * Ends a pending transfer, if there is one, and reports the outcome if a caller waits for it. The leader accepts
 * proposals again. If it has already sent TimeoutNow, it still has no lease for the rest of the term.
 */
export function endPending(raft: RaftState, leader: Leader, outcome: 'timedOut' | 'replaced'): void {
  const to = successorOf(leader)
  if (to !== null) raft.out.transfersEnded.push({ to, outcome })
  leader.transfer = null
}
