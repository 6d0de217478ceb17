/**
 * The whole state of one node's consensus, and how it is created from the data on disk. The other files of
 * this folder are functions over it. Code outside the folder does not see its fields.
 *
 * Volatile state is rebuilt as Figure 3.1 says: commitIndex and appliedIndex start at the snapshot.
 */
import { assert } from '../base/assert.ts'
import { estimateFromWallClock } from './clock.ts'
import type { Anchor } from './clock.ts'
import { NO_CONTACT } from './contact.ts'
import type { Contact } from './contact.ts'
import { adoptTermStarts, effectiveMembership, recoverLog, termAt } from './log.ts'
import type { Log } from './log.ts'
import { isSolitary, isSoleVoter } from './membership.ts'
import type { Envelope } from './message.ts'
import { draw, seedFor } from './prng.ts'
import type { EntryRead, Leadership, ReadAnswer, RefusedRead, SnapshotRead, SnapshotWrite } from './ready.ts'
import type { Removal } from './removal.ts'
import type { Role } from './role.ts'
import type {
  HardState,
  Index,
  NodeId,
  RaftConfig,
  Recovered,
  SnapshotMeta,
  Term,
  TermStart,
  Time,
  WallMark,
} from './types.ts'
import type { TransferEnd } from './transfer.ts'

/** Output that accumulates for the next `Ready`. */
export interface Out {
  send: Envelope[]
  installed: SnapshotMeta | null
  reads: ReadAnswer[]
  refusedReads: RefusedRead[]
  compact: Index | null
  entryReads: EntryRead[]
  snapshotReads: SnapshotRead[]
  snapshotWrites: SnapshotWrite[]
  transfersEnded: TransferEnd[]
  removed: Removal | null
}

/** An incoming snapshot. It outlives roles and terms (H53). */
export interface Install {
  /** The node that sends it. */
  readonly from: NodeId
  readonly meta: SnapshotMeta
  /** The sender's; empty if it has sent none. */
  readonly termStarts: readonly TermStart[]
  /** Bytes accepted, and how many of these are written. */
  offset: number
  writtenOffset: number
  /** The last chunk was accepted: `snapshotReceived` or `snapshotRejected` will follow. */
  finishing: boolean
}

/** A write in progress: what will be durable when it is done, and what to restore if it is refused. */
export interface Persisting {
  readonly sequence: number
  readonly hardState: HardState
  /** Last index of the log on disk when the write is done. */
  readonly lastIndex: Index
  /** Null: only term and vote are written. */
  readonly before: {
    readonly stagedIndex: Index
    readonly truncateFrom: Index | null
    readonly resetTo: SnapshotMeta | null
  } | null
}

/** Free space on the disk, in bytes: see `LogRoom` in core/ports/log-store.ts. */
export interface Room {
  /** For new commands. */
  readonly commandBytes: number
  /** For entries that must be written; term and vote have space of their own. */
  readonly entryBytes: number
}

export interface RaftState {
  readonly config: RaftConfig
  /** Clock readings at the last input. */
  time: Time
  term: Term
  votedFor: NodeId | null
  /** Term and vote that are durable. */
  durable: HardState
  role: Role
  readonly log: Log
  commitIndex: Index
  /** An earlier run knew the entries up to here as committed. They are applied only when a leader confirms it. */
  readonly recordedCommitIndex: Index
  /**
   * Entries up to here were passed to the driver to be applied; snapshotIndex <= appliedIndex <= commitIndex.
   */
  appliedIndex: Index
  /**
   * Cluster time at a reading of this node's monotonic clock; null when it has not heard from a leader since
   * it started.
   */
  clock: Anchor | null
  /**
   * Cluster time estimated by this node's wall clock, which tells how long the node was down; null when the disk
   * had no mark.
   */
  wallEstimate: Anchor | null
  /**
   * Offset between this node's wall clock and cluster time. Written to disk together with entries of the
   * leader that it comes from.
   */
  wallMark: WallMark | undefined
  /** State of the generator that draws election timeouts. */
  random: number
  electionDeadlineMs: number
  /**
   * When a message from a leader was last accepted: the protection of leaders, and leases, count from here
   * (4.2.3).
   */
  leaderHeardAtMs: number
  contact: Contact
  /** No vote before this time: after a restart, a node does not know which lease it had confirmed (6.4.1). */
  votesFromMs: number
  /** See `setAbstaining`. */
  abstains: boolean
  staysFollower: boolean
  /** Until then the leader is assumed to be dead, because the connection to it was lost. */
  leaderLostUntilMs: number
  preVoteRound: number
  install: Install | null
  tailInDoubt: boolean
  /**
   * The successor that this node told to take over before it stepped down. The transfer is settled when the
   * next leader is known.
   */
  successor: NodeId | null
  /** This node was removed from the cluster, for good. */
  removal: Removal | null
  stallCount: number
  /**
   * This node was last paused until then: no input for more than an election timeout, and its election timer had
   * expired.
   */
  resumedAtMs: number
  /** Leases that expired while this node led. */
  leaseLapseCount: number
  storageFailed: boolean
  /** Messages of this term that wait until the term and the vote are durable. */
  held: Envelope[]
  persistSequence: number
  /** The write in progress. */
  persisting: Persisting | null
  /** The last write was refused for lack of space. */
  refusal: { readonly atMs: number; readonly hadMore: boolean } | null
  /** Free space on the disk. */
  room: Room
  /** The log on disk must be dropped before anything else is written. */
  resetTo: SnapshotMeta | null
  /** Followers for which entries are being read from the disk. Outlives roles and terms, as the reads do. */
  readonly readingFor: Set<NodeId>
  out: Out
  /** There was an input or a proposal since the last `takeReady`. */
  touched: boolean
  reportedLeadership: Leadership
}

export function emptyOut(): Out {
  return {
    send: [],
    installed: null,
    reads: [],
    refusedReads: [],
    compact: null,
    entryReads: [],
    snapshotReads: [],
    snapshotWrites: [],
    transfersEnded: [],
    removed: null,
  }
}

/** In steps, since the log on disk may be long. */
export function* recoverRaft(
  config: RaftConfig,
  recovered: Recovered,
  time: Time,
): Generator<void, RaftState> {
  assert(config.leaseMs + config.driftMs <= config.electionTimeoutMs, 'leaseMs + driftMs > electionTimeoutMs')
  const { hardState, snapshot, committed } = recovered
  const { log, stale } = yield* recoverLog(snapshot, recovered.entries)
  adoptTermStarts(log, committed?.termStarts ?? [])
  const hasRecorded = committed !== undefined && termAt(log, committed.entry.index) === committed.entry.term
  const lastTerm = recovered.entries.at(-1)?.term ?? 0
  if (hardState.term < lastTerm) {
    throw new Error(`the log has an entry of term ${lastTerm}, but the saved term is ${hardState.term}`)
  }
  // A received snapshot may have become durable before the term in which it arrived. No vote of that term can
  // have been sent, since it would have been saved together with the term.
  const isBehind = hardState.term < snapshot.term
  const { membership } = effectiveMembership(log)
  const alone = isSoleVoter(membership, config.id)
  const { state, value } = draw(seedFor(config.seed, config.id))
  const now = time.monotonicMs
  const hasNoHistory = (hardState.term === 0 && !isBehind) || isSolitary(membership, config.id)
  const raft: RaftState = {
    config,
    time,
    term: isBehind ? snapshot.term : hardState.term,
    votedFor: isBehind ? null : hardState.votedFor,
    durable: hardState,
    role: { kind: 'follower', leader: null, receivedIndex: 0, owesResult: false },
    log,
    commitIndex: snapshot.index,
    recordedCommitIndex: hasRecorded ? committed.entry.index : 0,
    appliedIndex: snapshot.index,
    clock: null,
    wallEstimate: estimateFromWallClock(hardState.wallMark, time),
    wallMark: hardState.wallMark,
    random: state,
    electionDeadlineMs: now + config.electionTimeoutMs * (1 + value),
    leaderHeardAtMs: -Infinity,
    contact: NO_CONTACT,
    votesFromMs: hasNoHistory ? now : now + Math.max(config.leaseMs, config.promisedMs ?? 0) + config.driftMs,
    abstains: false,
    staysFollower: false,
    leaderLostUntilMs: -Infinity,
    preVoteRound: 0,
    install: null,
    tailInDoubt: recovered.tailInDoubt === true && !alone,
    successor: null,
    removal: null,
    stallCount: 0,
    resumedAtMs: -Infinity,
    leaseLapseCount: 0,
    storageFailed: false,
    held: [],
    persistSequence: 0,
    persisting: null,
    refusal: null,
    room: { commandBytes: Infinity, entryBytes: Infinity },
    resetTo: stale ? snapshot : null,
    readingFor: new Set(),
    out: emptyOut(),
    touched: stale,
    reportedLeadership: { term: hardState.term, role: 'follower', leader: null, established: false },
  }
  if (alone) raft.electionDeadlineMs = raft.votesFromMs
  return raft
}
