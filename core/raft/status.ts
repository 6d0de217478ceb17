/** The state of a core that is visible from outside: numbers and names, copied. */
import { effectiveMembership, lastId, memoryBytes, termAt } from './log.ts'
import { nextIndexOf } from './progress.ts'
import { isAnswering, isCaughtUp } from './promotion.ts'
import type { RaftState } from './raft.ts'
import type { Leadership } from './ready.ts'
import type { Removal } from './removal.ts'
import { isEstablished, leaderOf } from './role.ts'
import type { Index, Membership, NodeId, Term, EntryId } from './types.ts'

export interface PeerStatus {
  readonly id: NodeId
  readonly kind: 'probe' | 'replicate' | 'snapshot'
  readonly matchIndex: Index
  readonly nextIndex: Index
  /** Monotonic time of its last response in this term. */
  readonly heardAtMs: number
  /** It has responded in this term, and within an election timeout. */
  readonly answers: boolean
  /** It is less than an election timeout behind: a learner that is may be promoted. */
  readonly caughtUp: boolean
}

export interface Status extends Leadership {
  readonly id: NodeId
  readonly votedFor: NodeId | null
  /** The entry before the first one in memory. */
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
  /** Ticks that were late by more than an election timeout: this node was paused. */
  readonly stallCount: number
  /** Leases that expired while this node led. A sole voter needs none. */
  readonly leaseLapseCount: number
  readonly storageFailed: boolean
  /** It may lack entries that it has acknowledged, and does not vote until a leader has caught it up. */
  readonly tailInDoubt: boolean
  /** The node that leadership is being transferred to. */
  readonly transferTo: NodeId | null
  /** Not null: this node was removed from the cluster, for good. */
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
 * The last committed entry that each node, this one included, is known to have on disk, by its
 * acknowledgements to this leader in its term. None of them may ever lack it again. Empty on a node that does
 * not lead.
 */
export function committedOn(raft: RaftState): ReadonlyMap<NodeId, EntryId> {
  const kept = new Map<NodeId, EntryId>()
  const { role, log, commitIndex, config } = raft
  if (role.kind !== 'leader') return kept
  const note = (id: NodeId, index: Index): void => {
    const entry = entryAt(raft, Math.min(index, commitIndex))
    if (entry !== undefined && entry.index > 0) kept.set(id, entry)
  }
  note(config.id, log.durableIndex)
  for (const { id, matchIndex } of role.peers.values()) note(id, matchIndex)
  return kept
}

function entryAt({ log }: Pick<RaftState, 'log'>, index: Index): EntryId | undefined {
  const term = termAt(log, index)
  return typeof term === 'number' ? { index, term } : undefined
}
