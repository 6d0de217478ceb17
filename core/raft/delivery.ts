/**
 * Makes a leader step down if its entries never arrive. With a wrong MTU, for example, heartbeats pass and larger
 * messages are lost. The followers then respond and start no election, although nothing can be committed.
 *
 * Entries that are merely slow must not depose the leader, because a large one may need a minute on a narrow link, and
 * would need as long from the next leader. So only losses count. A follower is "cut off" if entries for it were lost
 * again and again for two election timeouts, and none has arrived in between.
 */
import { effectiveMembership } from './log.ts'
import type { Peer } from './progress.ts'
import { isSilent } from './promotion.ts'
import { quorumValue } from './quorum.ts'
import type { RaftState } from './raft.ts'
import { becomeFollower, type Leader } from './role.ts'
import type { Index, NodeId } from './types.ts'

const CUT_OFF_TIMEOUTS = 2
/** After it has stepped down, the node waits this many election timeouts longer than usual before it campaigns. */
const HEAD_START_TIMEOUTS = 3

/** Records that entries for the peer were lost, and that it has those up to `receivedIndex`. */
export function noteLoss({ time }: RaftState, peer: Peer, receivedIndex: Index): void {
  peer.losses ??= { receivedIndex, firstAtMs: time.monotonicMs, lastAtMs: time.monotonicMs }
  peer.losses.lastAtMs = time.monotonicMs
}

/** Forgets the peer's losses if it has received an entry since they began. */
export function noteReceived(peer: Peer, receivedIndex: Index): void {
  if (peer.losses !== null && receivedIndex > peer.losses.receivedIndex) peer.losses = null
}

function isCutOff({ config }: RaftState, { losses }: Peer): boolean {
  return losses !== null && losses.lastAtMs - losses.firstAtMs >= CUT_OFF_TIMEOUTS * config.electionTimeoutMs
}

/** Whether a follower is cut off, and the voters that respond and are not cut off form no quorum. */
export function cannotDeliver(raft: RaftState, { peers, quorumGraceUntilMs }: Leader): boolean {
  if (raft.time.monotonicMs < quorumGraceUntilMs) return false
  if (![...peers.values()].some((peer) => isCutOff(raft, peer))) return false
  const isReached = (id: NodeId): boolean => {
    if (id === raft.config.id) return true
    const peer = peers.get(id)
    return peer !== undefined && !isSilent(raft, peer) && !isCutOff(raft, peer)
  }
  return quorumValue(effectiveMembership(raft.log).membership, (id) => Number(isReached(id))) === 0
}

/**
 * Steps down, and gives the other voters a head start in the election. This node has the longest log and its requests
 * for votes arrive, so it could otherwise win again.
 */
export function stepAside(raft: RaftState): void {
  becomeFollower(raft, raft.term, null)
  raft.electionDeadlineMs += HEAD_START_TIMEOUTS * raft.config.electionTimeoutMs
}
