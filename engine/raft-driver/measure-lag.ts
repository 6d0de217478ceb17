/**
 * Tells a Raft node's `lag` (engine/node/lag.ts) how far the node is behind, and what it waits for.
 *
 * A member measures what it has applied against what is committed. A majority has always stored that, so a slow disk
 * or network that all members share does not make the followers lag. A node that is the only voter measures itself
 * against its whole log instead, because nothing is committed without its disk.
 *
 * A member that has applied everything may still be unable to serve calls. So a leader also lags if its entries are
 * not committed, and a follower if its leader's answers do not arrive.
 */
import { type LogProgress, logProgress } from '../../core/raft/index.ts'
import { NOTHING_DUE, type QueueProgress } from '../node/lag.ts'
import type { RaftNode } from './node.ts'

/** Called at every tick of the node's timer. */
export function measureLag(node: RaftNode): void {
  const { lag, leader, forwarding, reader } = node
  const log = logProgress(node.raft)
  lag.measure('log', appliedProgress(node, log), awaitedByLog(node, log))

  const needsMajority = leader.isHere && !log.isAlone
  const commits = needsMajority ? { done: log.commitIndex, due: log.lastIndex } : NOTHING_DUE
  lag.measure('commits', commits, 'a majority to store its writes')

  const { proposals, applier, isFull } = node
  const isBackedUp = leader.isHere && proposals.hasUnplaced && !applier.isRestoring && !isFull
  const source = log.isAlone ? awaitedByLog(node, log) : 'a majority to store its writes'
  lag.measure('proposals', isBackedUp ? proposals.progress : NOTHING_DUE, source)

  const isFollowing = leader.otherId !== null
  lag.measure('forwards', isFollowing ? forwarding.progress : NOTHING_DUE, 'its leader to take its writes')
  lag.measure('readPoints', isFollowing ? reader.progress : NOTHING_DUE, 'its leader to confirm its reads')
}

function appliedProgress({ applier, machine, isFull }: RaftNode, log: LogProgress): QueueProgress {
  // The only voter still serves current data if its volume is full, and refuses writes at once.
  if (log.isAlone && isFull) return NOTHING_DUE
  // The entries that wait behind the restore of a backup count as applied. A restore delays every member, so all of
  // them would lag.
  const done = applier.isRestoring ? log.storedIndex : machine.appliedIndex
  return { done, due: log.isAlone ? log.lastIndex : log.knownCommitIndex }
}

function awaitedByLog({ applier, machine, isFull }: RaftNode, log: LogProgress): string {
  if (isFull) return 'space on its disk'
  if (machine.appliedIndex < log.storedIndex && !applier.isRestoring) return 'time to apply the writes'
  return log.isWriting ? 'its disk' : 'writes from its leader'
}
