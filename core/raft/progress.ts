/**
 * Tracks how much of the log each follower has, so that the leader knows what to send next. The leader keeps one `Peer`
 * per follower, and the peer's `progress` is in one of three modes:
 * - probe: The leader searches for the last entry on which the two logs agree, with one message at a time (3.5). When a
 *   response shows that entry, the mode changes to replicate.
 * - replicate: The leader sends entries without waiting for responses (10.2.1). If entries are lost or refused, the
 *   mode goes back to probe.
 * - snapshot: The follower needs entries that the leader's log no longer has, so it is sent a snapshot (5.1).
 *   Afterwards the mode is probe.
 *
 * The entries in flight are those between `matchIndex` and `nextIndex`. For example, with 10 and 14 they are 11 to 13.
 * There is no separate counter, which could go wrong and stop replication (H22).
 *
 * "Round" has two meanings here. A heartbeat round is a number that the leader sends with a heartbeat, and that the
 * response repeats. A catch-up round (`Round`) measures whether a follower is fast enough to become a voter.
 *
 * Numbers such as 3.5 are sections of the Raft thesis, and marks such as H22 refer to docs/internals/hazards.md.
 */
import { ROOM_MAX_BYTES } from './message.ts'
import type { Index, NodeId, SnapshotMeta } from './types.ts'

/** Searches for the last entry on which the logs agree, with one message at a time. */
export interface Probe {
  readonly kind: 'probe'
  /** The next entry to send; the probe asks about the entry before it. */
  nextIndex: Index
  /**
   * The message in flight, if any. `throughIndex` is the last entry that it carries. `round` is the latest heartbeat
   * round that had begun when it was sent.
   */
  sent: { readonly throughIndex: Index; readonly round: number } | null
}

/** The logs agree: entries are sent before earlier ones are acknowledged. */
export interface Replicate {
  readonly kind: 'replicate'
  nextIndex: Index
  /**
   * Detects lost entries. The entries up to `sentIndex` were sent before the heartbeat of `round`. If the follower
   * answers that round or a later one without having them, the leader takes them as lost. No mark is set while the
   * peer `hasEntriesInTransit`.
   */
  mark: { readonly round: number; readonly sentIndex: Index } | null
}

/** The follower needs entries that the log no longer has, so it is sent the snapshot `meta`. */
export interface Snapshot {
  readonly kind: 'snapshot'
  readonly meta: SnapshotMeta
  /** Bytes that the follower has written. */
  ackedOffset: number
  /** Bytes sent; the next chunk starts here. */
  sentOffset: number
  sentAll: boolean
  /** A chunk was requested from the store, and has not been read yet. */
  reading: boolean
  /** When the follower's offset last moved. */
  movedAtMs: number
}

export type Progress = Probe | Replicate | Snapshot

export interface Peer {
  readonly id: NodeId
  /**
   * Up to here the follower's log is durable and equal to the leader's. It is below `nextIndex`. A response can only
   * raise it. But if the follower returns with less than it had acknowledged, `onPeerRegressed` (step.ts) replaces the
   * whole `Peer`, and `matchIndex` starts again at 0.
   */
  matchIndex: Index
  /** When its last response in this term arrived. */
  heardAtMs: number
  /**
   * For how long the follower promised to grant no votes, in its answer to the heartbeat round `ackedRound`. 0 until it
   * has answered a round in this term. While a quorum's promises last, no other leader can be elected, unless this
   * leader hands over its leadership (read.ts).
   */
  promiseMs: number
  /** The follower's last report of its free disk space: `bytes` will be left once it has written up to `index`. */
  room: { readonly bytes: number; readonly index: Index }
  /** The highest round of heartbeats it has answered. */
  ackedRound: number
  /** The highest commitIndex it has been sent. */
  sentCommitIndex: Index
  /** The follower's current catch-up round (4.2.1). */
  readonly round: Round
  /** How much of the log it lacked when its last snapshot had arrived. It is 0 once the follower has caught up. */
  lagAfterSnapshotBytes: number
  progress: Progress
  /** The driver knows that entries are still on their way to the follower, so a heartbeat may overtake them. */
  hasEntriesInTransit: boolean
  /** Set while entries for the follower get lost, and none arrives (delivery.ts). */
  losses: { readonly receivedIndex: Index; readonly firstAtMs: number; lastAtMs: number } | null
}

/**
 * A catch-up round. It ends when the follower has the entries up to `throughIndex` on disk. For the first round that is
 * the leader's whole log, and for later rounds it is what was committed when the round began.
 */
export interface Round {
  throughIndex: Index
  startedAtMs: number
  /** The previous round took less than an election timeout, or left the follower with every committed entry. */
  wasQuick: boolean
}

/** A new leader knows nothing about a follower, so it first assumes that the follower has the leader's whole log. */
export function createPeer(id: NodeId, nextIndex: Index, nowMs: number): Peer {
  return {
    id,
    matchIndex: 0,
    heardAtMs: nowMs,
    promiseMs: 0,
    room: { bytes: ROOM_MAX_BYTES, index: nextIndex - 1 },
    ackedRound: 0,
    sentCommitIndex: 0,
    round: { throughIndex: nextIndex - 1, startedAtMs: nowMs, wasQuick: false },
    lagAfterSnapshotBytes: 0,
    progress: { kind: 'probe', nextIndex, sent: null },
    hasEntriesInTransit: false,
    losses: null,
  }
}

export function becomeProbe(peer: Peer, nextIndex: Index): void {
  peer.progress = { kind: 'probe', nextIndex: Math.max(nextIndex, peer.matchIndex + 1), sent: null }
}

export function becomeReplicate(peer: Peer, nextIndex: Index): void {
  peer.progress = { kind: 'replicate', nextIndex: Math.max(nextIndex, peer.matchIndex + 1), mark: null }
}

export function becomeSnapshot(peer: Peer, meta: SnapshotMeta, nowMs: number): void {
  peer.progress = {
    kind: 'snapshot',
    meta,
    ackedOffset: 0,
    sentOffset: 0,
    sentAll: false,
    reading: false,
    movedAtMs: nowMs,
  }
}

/** The next entry to send; during a snapshot transfer, the entry after the snapshot. */
export function nextIndexOf(peer: Peer): Index {
  return peer.progress.kind === 'snapshot' ? peer.progress.meta.index + 1 : peer.progress.nextIndex
}

/** Raises matchIndex, and nextIndex with it if needed. Returns false for an outdated response (H18). */
export function acknowledge(peer: Peer, matchIndex: Index): boolean {
  if (matchIndex <= peer.matchIndex) return false
  peer.matchIndex = matchIndex
  if (peer.progress.kind !== 'snapshot' && peer.progress.nextIndex <= matchIndex) {
    peer.progress.nextIndex = matchIndex + 1
  }
  return true
}

/**
 * Ends the catch-up round if the follower has reached `throughIndex`, and starts the next one. Called for each
 * response.
 *
 * A follower only has to keep up with the quorum, so the next round ends at `commitIndex`, not at the end of the log.
 * Likewise, a round counts as quick if the follower has every committed entry, however long it took. Under load, the
 * voters themselves may need more than `quickMs` for an entry.
 */
export function noteRound(peer: Peer, commitIndex: Index, nowMs: number, quickMs: number): void {
  const { round, matchIndex } = peer
  if (matchIndex < round.throughIndex) return
  round.wasQuick = nowMs - round.startedAtMs < quickMs || matchIndex >= commitIndex
  if (round.wasQuick) peer.lagAfterSnapshotBytes = 0
  round.throughIndex = commitIndex
  round.startedAtMs = nowMs
}

/**
 * Handles a response that is not a refusal. It says that the follower has everything through `receivedIndex`, and
 * answers the heartbeat round `round`. That can end a probe, or reveal that entries were lost.
 */
export function accepted(peer: Peer, receivedIndex: Index, round: number): void {
  const { progress } = peer
  if (progress.kind === 'probe') {
    if (receivedIndex < progress.nextIndex - 1) return
    // The logs agree. The entries that were sent with the probe may still be on their way, so continue after them. But
    // if this response answers a heartbeat that was sent after the probe, those entries should have arrived by now,
    // unless they are known to be in transit. In that case, continue after `receivedIndex`.
    const { sent } = progress
    const mayArrive = sent !== null && (round <= sent.round || peer.hasEntriesInTransit)
    const sentIndex = mayArrive ? sent.throughIndex : 0
    becomeReplicate(peer, Math.max(receivedIndex, sentIndex) + 1)
  } else if (progress.kind === 'replicate' && progress.mark !== null && round >= progress.mark.round) {
    if (receivedIndex < progress.mark.sentIndex) becomeProbe(peer, receivedIndex + 1)
    else progress.mark = null
  }
}

/**
 * Handles a refusal, which says that the follower lacks the leader's entry `prevIndex`.
 * - In probe mode, the search moves back to `agreeIndex`, the last index at which the logs might agree.
 * - In replicate mode, the leader starts to probe after `receivedIndex`, up to which the logs are known to agree.
 *
 * An outdated refusal is ignored: one that concerns an acknowledged entry, or answers an earlier probe.
 */
export function refused(peer: Peer, prevIndex: Index, agreeIndex: Index, receivedIndex: Index): void {
  const { progress } = peer
  if (prevIndex <= peer.matchIndex) return
  if (progress.kind === 'probe' && prevIndex === progress.nextIndex - 1) {
    becomeProbe(peer, Math.min(prevIndex, agreeIndex + 1))
  } else if (progress.kind === 'replicate') {
    becomeProbe(peer, receivedIndex + 1)
  }
}
