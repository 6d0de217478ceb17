/**
 * The messages between nodes: the RPCs of Figure 3.1, PreVote (9.6), InstallSnapshot (Figure 5.3) and
 * TimeoutNow (3.10), under their published names, and Removed, which notifies a node of its removal.
 *
 * `term` is the sender's current term, except in PreVote. A message does not contain its sender: the
 * transport knows it, and the input names it. Results are matched by exact term; duplicate or late ones are
 * harmless.
 *
 * All are plain data. Terms, indexes, rounds and offsets are integers from 0 to 2^53 - 1, times are finite
 * numbers of milliseconds. All have a fixed size, except two, which also have up to 64 term starts.
 * AppendEntries: `maxMessageBytes` of entries, or a single larger entry.
 * InstallSnapshot: 64 KiB of data, and in the first message a membership of at most 64
 * members (128 while it is joint) and 256 tombstones. A sender has at most `inflightBytes` of entries (and
 * one message more) or 1 MiB of a snapshot in flight to one peer. Of all other messages there is one per
 * heartbeat, read round or response.
 */
import type { Entry, EntryId, Index, NodeId, SnapshotMeta, Term, TermStart } from './types.ts'

/** Why a node campaigns. This decides for how long a voter protects its leader from the candidate (4.2.3). */
export type CampaignReason =
  /** Its election timeout has passed: voters that have heard from a leader within theirs refuse. */
  | 'timeout'
  /**
   * Its connection to the leader was reset, and a new one refused: voters refuse only within lease and drift.
   */
  | 'leaderLost'
  /**
   * The leader asked it to (TimeoutNow), and has given up its lease: no voter refuses because of that leader.
   */
  | 'transfer'

/** Asks whether the receiver would vote for the sender. Changes nothing in the receiver (9.6). */
export interface PreVote {
  readonly type: 'preVote'
  /** The term in which the sender would campaign: its own plus one. The receiver does not adopt it. */
  readonly term: Term
  /** The sender's number for this round of pre-votes, from 1; the result returns it. */
  readonly round: number
  /** The sender's last entry; 0 and 0 when its log is empty. */
  readonly lastIndex: Index
  readonly lastTerm: Term
  readonly reason: CampaignReason
}

export interface PreVoteResult {
  readonly type: 'preVoteResult'
  readonly term: Term
  readonly round: number
  readonly granted: boolean
}

export interface RequestVote {
  readonly type: 'requestVote'
  readonly term: Term
  /** The candidate's last entry; 0 and 0 when its log is empty. */
  readonly lastIndex: Index
  readonly lastTerm: Term
  readonly reason: CampaignReason
}

export interface RequestVoteResult {
  readonly type: 'requestVoteResult'
  readonly term: Term
  readonly granted: boolean
  /** The voter's estimate of cluster time when it answered; null when it has none. */
  readonly clusterTime: number | null
  /** Term of the leader that the estimate comes from; 0 without one. */
  readonly clockTerm: Term
  /** The voter has measured a restart by its wall clock, or lacks entries of the candidate (clock.ts). */
  readonly isUncertain: boolean
}

/** Entries, a heartbeat (no entries, `round` > 0) or a new commit index (no entries, `round` 0). */
export interface AppendEntries {
  readonly type: 'appendEntries'
  readonly term: Term
  /** The entry just before those sent; 0 and 0 for the start of the log, or to check nothing. */
  readonly prevIndex: Index
  readonly prevTerm: Term
  /** Contiguous from `prevIndex + 1`; may be empty. At most `maxMessageBytes`, or one entry that is larger. */
  readonly entries: readonly Entry[]
  readonly commitIndex: Index
  /**
   * The heartbeat round of this message, from 1 in each term; 0: it belongs to none, and confirms nothing.
   */
  readonly round: number
  /** The leader's cluster time when it sent this. */
  readonly clusterTime: number
  /**
   * The starts of the latest terms in the leader's log, the last of which is its own: the same in all messages of a term.
   * Absent if the leader is of an earlier version. COMPAT(wire, a02cb9ec)
   */
  readonly termStarts?: readonly TermStart[] | undefined
}

export interface AppendEntriesResult {
  readonly type: 'appendEntriesResult'
  readonly term: Term
  /** The round of the message that this answers; 0 confirms nothing. */
  readonly round: number
  /** Up to here the follower's log equals the leader's and is durable; 0: no entry is known to be. */
  readonly matchIndex: Index
  /** Up to here it equals the leader's, durable or not; at least `matchIndex`. */
  readonly receivedIndex: Index
  /** Null when the follower has the entry before those sent. */
  readonly refusal: Refusal | null
  /** The follower grants no votes for this long after it received this round; in ms of its own clock. */
  readonly promiseMs: number
  /**
   * Free space on the follower's disk for new commands, behind everything that it has received; in bytes, up
   * to `ROOM_MAX_BYTES`, which means that space is not a limit. 0: new commands may not fit.
   */
  readonly roomBytes: number
}

/** The largest free space that is reported. */
export const ROOM_MAX_BYTES = 1024 * 1024 * 1024

/** The follower lacks the entry (`prevIndex`, its term), and suggests where to look next (end of 3.5). */
export interface Refusal {
  readonly prevIndex: Index
  /** The follower's last entry at or before `prevIndex` whose term is not above `prevTerm`; 0 and 0: none. */
  readonly hintIndex: Index
  readonly hintTerm: Term
}

/** One chunk of a snapshot (Figure 5.3). Chunks are sent in order; several may be in flight. */
export interface InstallSnapshot {
  readonly type: 'installSnapshot'
  readonly term: Term
  /** All metadata in the first chunk; only index and term in the others. */
  readonly meta: SnapshotMeta | EntryId
  /**
   * Offset of `data` in the snapshot; 0 starts a transfer, unless the receiver already has a part of it from
   * this sender.
   */
  readonly offset: number
  /** At most 64 KiB; empty only with `done`. */
  readonly data: Uint8Array
  readonly done: boolean
  readonly clusterTime: number
  /** As in AppendEntries. */
  readonly termStarts?: readonly TermStart[] | undefined
}

export interface InstallSnapshotResult {
  readonly type: 'installSnapshotResult'
  readonly term: Term
  readonly snapshotIndex: Index
  /** Bytes that the follower has written so far, and that need not be sent again. */
  readonly offset: number
  /** True when a chunk is missing: send again from `offset`. */
  readonly gap: boolean
  /** As in AppendEntriesResult; at or above `snapshotIndex` once the snapshot is installed or not needed. */
  readonly matchIndex: Index
}

/** Campaign now, without a pre-vote: the leader hands over (3.10). */
export interface TimeoutNow {
  readonly type: 'timeoutNow'
  readonly term: Term
}

/**
 * The receiver was removed from the cluster, and its id is never used again. A node that knows this as
 * committed answers any message from a removed node with it (H58). It does not matter which node sends it, or
 * how far behind that node is: a committed tombstone is in every later membership, and ids are never used
 * again (H44).
 */
export interface Removed {
  readonly type: 'removed'
  readonly term: Term
  /** Index of the committed entry or snapshot whose membership has the receiver's tombstone. */
  readonly index: Index
}

export type Message =
  | PreVote
  | PreVoteResult
  | RequestVote
  | RequestVoteResult
  | AppendEntries
  | AppendEntriesResult
  | InstallSnapshot
  | InstallSnapshotResult
  | TimeoutNow
  | Removed

/** A message and its receiver. */
export interface Envelope {
  readonly to: NodeId
  readonly message: Message
}
