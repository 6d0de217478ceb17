/**
 * The leader's view of one follower (3.5, 10.2.1 for the pipeline, 5.1 for the snapshot). Each mode has its
 * own fields.
 *
 *     probe --- a response shows where the logs agree ---> replicate
 *     replicate --- something was lost or refused -------> probe
 *     probe, replicate --- the preceding entry is compacted --> snapshot --- installed --> probe
 *
 * Entries in flight are not counted, but derived from the pointers: they are those above matchIndex and below
 * nextIndex. A derived count cannot leak (H22).
 */
import { ROOM_MAX_BYTES } from './message.ts'
import type { Index, NodeId, SnapshotMeta } from './types.ts'

/** Searches for the last entry on which the logs agree, with one message at a time. */
export interface Probe {
  readonly kind: 'probe'
  /** The next entry to send; the probe asks about the entry before it. */
  nextIndex: Index
  /** The probe in flight: the last entry sent with it, and the heartbeat round before it. */
  sent: { readonly throughIndex: Index; readonly round: number } | null
}

/** The logs agree: entries are sent before earlier ones are acknowledged. */
export interface Replicate {
  readonly kind: 'replicate'
  nextIndex: Index
  /** The entries sent before a heartbeat: if its response does not include them, they were lost. */
  mark: { readonly round: number; readonly sentIndex: Index } | null
}

/** Too far behind for the log: receives the snapshot `meta`. */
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
   * The promise in its last response: see `AppendEntriesResult`; 0 before its first response in this term.
   */
  promiseMs: number
  /** Free space on its disk behind the entry `index`, from its last response; see `AppendEntriesResult`. */
  room: { readonly bytes: number; readonly index: Index }
  /** The highest round of heartbeats it has answered. */
  ackedRound: number
  /** The highest commitIndex it has been sent. */
  sentCommitIndex: Index
  /** 4.2.1: its current catch-up round. */
  readonly round: Round
  progress: Progress
}

/** Ends when the follower has everything that was committed when the round began; the first, everything in the log. */
export interface Round {
  throughIndex: Index
  startedAtMs: number
  /** The previous round took less than an election timeout, or left the follower with every committed entry. */
  wasQuick: boolean
}

/** A new leader knows nothing about a follower, and assumes at first that its log is as long as its own. */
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
    progress: { kind: 'probe', nextIndex, sent: null },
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
 * Called for each response. When it ends a round, the next one covers the log up to `commitIndex`. So the follower is measured
 * against the quorum: on a loaded machine the voters, too, may need more than `quickMs` for an entry.
 */
export function noteRound(
  { round, matchIndex }: Peer,
  commitIndex: Index,
  nowMs: number,
  quickMs: number,
): void {
  if (matchIndex < round.throughIndex) return
  round.wasQuick = nowMs - round.startedAtMs < quickMs || matchIndex >= commitIndex
  round.throughIndex = commitIndex
  round.startedAtMs = nowMs
}

/** The follower has everything through `receivedIndex`: ends a probe, or reveals that entries were lost. */
export function accepted(peer: Peer, receivedIndex: Index, round: number): void {
  const { progress } = peer
  if (progress.kind === 'probe') {
    if (receivedIndex < progress.nextIndex - 1) return
    // The entries sent with the probe will be acknowledged separately, or a later round shows that they were
    // lost.
    const sentIndex = progress.sent === null || round > progress.sent.round ? 0 : progress.sent.throughIndex
    becomeReplicate(peer, Math.max(receivedIndex, sentIndex) + 1)
  } else if (progress.kind === 'replicate' && progress.mark !== null && round >= progress.mark.round) {
    if (receivedIndex < progress.mark.sentIndex) becomeProbe(peer, receivedIndex + 1)
    else progress.mark = null
  }
}

/**
 * The follower lacks the entry `prevIndex`; the logs can agree up to `agreeIndex` at most. The response to an
 * outdated probe is ignored.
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
