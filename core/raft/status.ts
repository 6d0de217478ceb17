/**
 * Lets the rest of Concord see the state of this node's Raft algorithm, without reaching into the `RaftState`. `status`
 * returns the values of one moment, which do not follow later changes.
 *
 * A log entry is "durable" when it is on this node's disk, "committed" when a quorum of the voters has stored it for
 * good, and "applied" when it has been passed on to change the stored data. A leader's "peers" are the other nodes to
 * which it sends its log. A "learner" is a member that receives the log but does not vote. A "lease" is the time in
 * which a leader may answer reads without asking the other nodes.
 */
import { effectiveMembership, lastId, memoryBytes, termAt } from './log.ts'
import { nextIndexOf } from './progress.ts'
import { isAnswering, isCaughtUp } from './promotion.ts'
import type { RaftState } from './raft.ts'
import type { Leadership } from './ready.ts'
import type { Removal } from './removal.ts'
import { isEstablished, leaderOf } from './role.ts'
import type { Index, Membership, NodeId, Term, EntryId } from './types.ts'

/** What a leader knows about one of its peers. */
export interface PeerStatus {
  readonly id: NodeId
  /**
   * What the leader is doing: searching for the last entry on which both logs agree (`probe`), sending entries
   * (`replicate`), or sending a snapshot.
   */
  readonly kind: 'probe' | 'replicate' | 'snapshot'
  /** Up to this index, the peer's log is known to be durable and equal to the leader's. */
  readonly matchIndex: Index
  /** The next entry to send to the peer. */
  readonly nextIndex: Index
  /**
   * When the peer last responded in this term, by this node's monotonic clock. Before its first response, this is when
   * the leader began to track the peer.
   */
  readonly heardAtMs: number
  /** Whether the peer has responded in this term, and did so less than an election timeout ago. */
  readonly answers: boolean
  /** Whether the peer responds and is less than an election timeout behind. A learner needs this to become a voter. */
  readonly caughtUp: boolean
}

export interface Status extends Leadership {
  readonly id: NodeId
  readonly votedFor: NodeId | null
  /** The index of the entry just before the first entry in memory. */
  readonly baseIndex: Index
  readonly snapshotIndex: Index
  readonly appliedIndex: Index
  readonly commitIndex: Index
  readonly durableIndex: Index
  readonly lastIndex: Index
  readonly lastTerm: Term
  /** Bytes of entries in memory. */
  readonly logBytes: number
  readonly membership: Membership
  /** Index of the entry (or snapshot) that the membership came from. */
  readonly membershipIndex: Index
  /** Counts the ticks that were late by more than an election timeout, which means that this node was paused. */
  readonly stallCount: number
  /**
   * Counts the leases that expired while this node led. The only voter of a cluster needs no lease, so it counts none.
   */
  readonly leaseLapseCount: number
  readonly storageFailed: boolean
  /**
   * Whether this node may have lost entries that it had acknowledged, for example in a power failure. If so, it does
   * not vote until a leader has caught it up.
   */
  readonly tailInDoubt: boolean
  /** The node that leadership is being transferred to. */
  readonly transferTo: NodeId | null
  /** Set once this node has been removed from the cluster, which is final. */
  readonly removal: Removal | null
  /** Empty on a node that does not lead. */
  readonly peers: readonly PeerStatus[]
}

export function status(raft: RaftState): Status {
  const { config, log, role } = raft
  const last = lastId(log)
  const { index, membership } = effectiveMembership(log)
  const peers = role.kind === 'leader' ? [...role.peers.values()] : []
  return {
    id: config.id,
    term: raft.term,
    votedFor: raft.votedFor,
    role: role.kind,
    leader: leaderOf(raft),
    established: isEstablished(raft),
    baseIndex: log.base.index,
    snapshotIndex: log.snapshot.index,
    appliedIndex: raft.appliedIndex,
    commitIndex: raft.commitIndex,
    durableIndex: log.durableIndex,
    lastIndex: last.index,
    lastTerm: last.term,
    logBytes: memoryBytes(log),
    membership,
    membershipIndex: index,
    stallCount: raft.stallCount,
    leaseLapseCount: raft.leaseLapseCount,
    storageFailed: raft.storageFailed,
    tailInDoubt: raft.tailInDoubt,
    removal: raft.removal,
    transferTo: role.kind === 'leader' ? (role.transfer?.to ?? null) : null,
    peers: peers.map((peer) => ({
      id: peer.id,
      kind: peer.progress.kind,
      matchIndex: peer.matchIndex,
      nextIndex: nextIndexOf(peer),
      heardAtMs: peer.heardAtMs,
      answers: isAnswering(raft, peer),
      caughtUp: isCaughtUp(raft, peer),
    })),
  }
}

/** The last durable entry of this node. */
export function durableEnd({ log }: RaftState): EntryId {
  return entryAt({ log }, log.durableIndex) ?? log.base
}

/**
 * Returns, for each node including this one, the last committed entry that the node is known to have on disk. The node
 * must never lose that entry. For example, if the commit index is 10, the result is entry 8 for a peer that has
 * acknowledged up to 8, and entry 10 for a peer that has acknowledged up to 12.
 *
 * Only acknowledgements to this leader in its current term count. The map is empty on a node that does not lead.
 */
export function committedOn(raft: RaftState): ReadonlyMap<NodeId, EntryId> {
  const entryByMember = new Map<NodeId, EntryId>()
  const { role, log, commitIndex, config } = raft
  if (role.kind !== 'leader') return entryByMember
  const note = (id: NodeId, index: Index): void => {
    const entry = entryAt(raft, Math.min(index, commitIndex))
    if (entry !== undefined && entry.index > 0) entryByMember.set(id, entry)
  }
  note(config.id, log.durableIndex)
  for (const { id, matchIndex } of role.peers.values()) note(id, matchIndex)
  return entryByMember
}

/** Returns the index and term of an entry, or undefined if the log does not know its term. */
function entryAt({ log }: Pick<RaftState, 'log'>, index: Index): EntryId | undefined {
  const term = termAt(log, index)
  return typeof term === 'number' ? { index, term } : undefined
}
