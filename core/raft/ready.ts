/**
 * Collects the output of the Raft core. The core does no I/O, so it returns a `Ready`: a list of what to send, write,
 * read and apply. The code that does this work is the "driver". It works in "turns". In each turn it passes a batch of
 * inputs to the core, and then calls `takeReady` until `hasReady` is false. It reports the results of the I/O as new
 * inputs (input.ts).
 *
 * The driver may send the messages of a `Ready` at once, in order, without waiting for its write. The core itself holds
 * back any message that depends on a write, such as a vote, until the input `persisted` arrives (3.8, 10.2.1).
 *
 * The "machine" is the state machine to which committed entries are applied. The "hard state" is what must be on disk
 * besides the log, above all the term and the vote. README.md has the driver's full contract.
 *
 * Numbers such as 3.8 are sections of the Raft thesis, and marks such as H21 refer to docs/internals/hazards.md.
 */
import { completeMembershipChange } from './membership-change.ts'
import { updateWallMark } from './clock.ts'
import { slice } from './log.ts'
import type { Envelope } from './message.ts'
import { dropEntriesWithoutRoom } from './follower.ts'
import { mustPersist, takePersist } from './persist.ts'
import { emptyOut, type RaftState } from './raft.ts'
import { confirmReads } from './read.ts'
import { releaseApplied } from './read-back.ts'
import { noticeRemoval, type Removal } from './removal.ts'
import { replicate } from './replication.ts'
import { isEstablished, leaderOf } from './role.ts'
import { measureDisk } from './slow-disk.ts'
import { readChunks } from './snapshot.ts'
import { completeTransfer, type TransferEnd } from './transfer.ts'
import type { Entry, HardState, Index, NodeId, SnapshotMeta, Term } from './types.ts'

/**
 * One write to the log on disk. The driver performs `reset`, if present, and then `batch`. It answers with the input
 * `persisted` and this `sequence`. At most one write is in progress, and what accumulates meanwhile forms the next one.
 */
export interface Persist {
  readonly sequence: number
  /** Delete the whole log on disk. The new log begins after the snapshot `meta`, which is durable (Figure 5.3). */
  readonly reset?: { readonly meta: SnapshotMeta; readonly hardState: HardState } | undefined
  readonly batch: {
    readonly truncateFrom?: Index | undefined
    readonly entries: readonly Entry[]
    readonly hardState?: HardState | undefined
    readonly mustSync: boolean
  }
}

export interface ReadAnswer {
  readonly id: number
  /** A machine that has applied this index, or a later one, answers the read linearizably. */
  readonly index: Index
  /** The time of the read, by the clock in clock.ts. Keys that expire by then must be removed before the answer. */
  readonly clusterTime: number
}

export interface RefusedRead {
  readonly id: number
  /** The node to try instead; null when unknown. */
  readonly leader: NodeId | null
}

/**
 * Asks the driver to read the entries `from` to `through` from disk, so that they can be sent to the follower `to`. The
 * driver answers with the input `entriesRead`.
 */
export interface EntryRead {
  readonly to: NodeId
  readonly from: Index
  readonly through: Index
}

/**
 * Asks the driver to read up to `maxBytes` of the snapshot `meta`, starting at `offset`, for the follower `to`. The
 * driver answers with the input `snapshotChunkRead` or `snapshotReadFailed`.
 */
export interface SnapshotRead {
  readonly to: NodeId
  readonly meta: SnapshotMeta
  readonly offset: number
  readonly maxBytes: number
}

/**
 * One step in storing a snapshot that is arriving from the leader. The driver performs the steps in order. A chunk with
 * `offset` 0 begins a new snapshot, and drops any unfinished one. A chunk with `done` completes the snapshot.
 */
export type SnapshotWrite =
  | {
      readonly kind: 'chunk'
      readonly meta: SnapshotMeta
      readonly offset: number
      readonly data: Uint8Array
      readonly done: boolean
    }
  /** Drop the unfinished snapshot. Needs no answer. */
  | { readonly kind: 'abort' }

export interface Leadership {
  readonly term: Term
  readonly role: 'follower' | 'preCandidate' | 'candidate' | 'leader'
  /** Null when unknown. */
  readonly leader: NodeId | null
  /** This node leads, and an entry of its own term is committed. Reads and membership changes may then begin (H06). */
  readonly established: boolean
}

export interface Ready {
  readonly send: readonly Envelope[]
  readonly persist?: Persist | undefined
  /** Replace the machine by this snapshot (received from the leader) before applying `committed`. */
  readonly installed?: SnapshotMeta | undefined
  /**
   * Entries to apply, in order and each exactly once. They are durable on this node. Their total size is limited by
   * `maxReadyBytes`, and `hasReady` stays true while more are waiting. The driver must read the data of an entry with
   * `unloadedBytes` from its disk.
   */
  readonly committed: readonly Entry[]
  readonly reads: readonly ReadAnswer[]
  readonly refusedReads: readonly RefusedRead[]
  /** Entries up to here are covered by a durable snapshot, and no longer needed in the log. */
  readonly compact?: Index | undefined
  /** Entries to read from disk so that they can be sent. At most one read is in progress for each follower. */
  readonly entryReads: readonly EntryRead[]
  readonly snapshotReads: readonly SnapshotRead[]
  readonly snapshotWrites: readonly SnapshotWrite[]
  /** Present when it has changed since the last `Ready`. */
  readonly leadership?: Leadership | undefined
  /** Results of `transfer` inputs. */
  readonly transfersEnded: readonly TransferEnd[]
  /**
   * Reported once: this node was removed from the cluster, for good. Stop it; its data has no further use.
   */
  readonly removed?: Removal | undefined
}

/** Whether `takeReady` has anything to return. */
export function hasReady(raft: RaftState): boolean {
  return raft.touched || mustPersist(raft) || applicableIndex(raft) > raft.appliedIndex
}

/**
 * Ends a turn, and returns everything that the driver has to do. A leader sends its new entries only now, so that the
 * entries of one turn travel together. The result is empty if nothing has happened.
 */
export function takeReady(raft: RaftState): Ready {
  // `touched` means that there was an input or a proposal since the last call.
  if (raft.touched && raft.role.kind === 'leader') {
    const leader = raft.role
    completeMembershipChange(raft, leader)
    confirmReads(raft, leader)
    replicate(raft, leader)
    readChunks(raft, leader)
    completeTransfer(raft, leader)
    measureDisk(raft, leader)
  }
  if (raft.touched) {
    noticeRemoval(raft)
    updateWallMark(raft)
  }
  dropEntriesWithoutRoom(raft)
  raft.touched = false
  const persist = takePersist(raft)
  const committed = takeCommitted(raft)
  releaseApplied(raft)
  const leadership = takeLeadership(raft)
  const { out } = raft
  raft.out = emptyOut()
  return {
    send: out.send,
    persist,
    installed: out.installed ?? undefined,
    committed,
    reads: out.reads,
    refusedReads: out.refusedReads,
    compact: out.compact ?? undefined,
    entryReads: out.entryReads,
    snapshotReads: out.snapshotReads,
    snapshotWrites: out.snapshotWrites,
    leadership,
    transfersEnded: out.transfersEnded,
    removed: out.removed ?? undefined,
  }
}

/**
 * Returns the index up to which entries may be applied. They must be committed, and also on this node's own disk, so
 * that whatever was applied can be read again after a crash (H21).
 */
function applicableIndex(raft: RaftState): Index {
  return raft.storageFailed ? raft.appliedIndex : Math.min(raft.commitIndex, raft.log.durableIndex)
}

function takeCommitted(raft: RaftState): readonly Entry[] {
  const through = applicableIndex(raft)
  if (through <= raft.appliedIndex) return []
  const entries = slice(raft.log, raft.appliedIndex + 1, through, raft.config.maxReadyBytes)
  raft.appliedIndex += entries.length
  return entries
}

/** Returns the state of the leadership if it has changed since it was last reported. */
function takeLeadership(raft: RaftState): Leadership | undefined {
  const reported = raft.reportedLeadership
  const role = raft.role.kind
  const leader = leaderOf(raft)
  const established = isEstablished(raft)
  if (
    reported.term === raft.term &&
    reported.role === role &&
    reported.leader === leader &&
    reported.established === established
  ) {
    return undefined
  }
  raft.reportedLeadership = { term: raft.term, role, leader, established }
  return raft.reportedLeadership
}
