/**
 * The leader's side of log replication: it appends new entries, sends them to the followers, and commits them once a
 * quorum has them on disk. Numbers such as 3.5 are sections of the Raft thesis, and marks such as H12 refer to
 * docs/internals/hazards.md.
 *
 * A new entry is not sent at once. `takeReady` calls `replicate` at the end of each turn (one batch of inputs and
 * proposals), so the entries of a turn travel together. They are sent while the leader's own disk is still writing them
 * (10.2.1). That is safe because the leader, like every other voter, counts towards a quorum only with the entries that
 * are durable on its disk (H12).
 *
 * What a follower is sent (3.5) depends on the kind of its `progress`:
 * - probe: The leader is searching for the point where the two logs agree, with one message at a time.
 * - replicate: The logs agree. Entries are sent without waiting for responses, up to a limit called the window.
 * - snapshot: The follower needs entries that were compacted away, so snapshot.ts sends it a snapshot.
 *
 * The log's base is the last entry that was compacted away. An entry is "released" if its data is only on disk, and has
 * to be read back before it can be sent (read-back.ts). "Room" is the free disk space that followers report in their
 * responses.
 */
import { assert } from '../base/assert.ts'
import { clusterTimeNow } from './clock.ts'
import { noteLoss, noteReceived } from './delivery.ts'
import {
  append,
  bytesBetween,
  effectiveMembership,
  lastAtOrBefore,
  lastId,
  lastIndex,
  NO_DATA,
  slice,
  termAt,
} from './log.ts'
import { memberIds } from './membership.ts'
import { ROOM_MAX_BYTES, type AppendEntriesResult } from './message.ts'
import { accepted, acknowledge, becomeProbe, becomeSnapshot, createPeer, refused } from './progress.ts'
import type { Peer, Probe, Replicate } from './progress.ts'
import { quorumValue } from './quorum.ts'
import type { RaftState } from './raft.ts'
import { answerRound, entryBefore, provenEntry, sendAppend } from './read.ts'
import type { Leader } from './role.ts'
import type { Entry, EntryId, EntryKind, Index, Membership, NodeId } from './types.ts'

/** Most entries in flight to one follower, whatever their size. */
const INFLIGHT_ENTRIES_MAX = 4096

/** The window for a follower whose disk is full, in approximate bytes. */
const FULL_WINDOW_BYTES = 64 * 1024

interface Content {
  readonly kind: EntryKind
  readonly data?: Uint8Array
  readonly membership?: Membership
}

/** Appends new entries to the leader's log. */
export function appendOwn(raft: RaftState, leader: Leader, contents: readonly Content[]): EntryId[] {
  const { log, term, time } = raft
  const clusterTime = clusterTimeNow(raft, time)
  let index = lastIndex(log)
  const entries = contents.map(({ kind, data = NO_DATA, membership }): Entry => {
    index++
    const entry = { index, term, kind, clusterTime, wallTime: time.wallMs, data }
    return membership === undefined ? entry : { ...entry, membership }
  })
  append(log, entries)
  leader.quiet.isUsed = true
  if (entries.some((entry) => entry.membership !== undefined)) {
    // Give up the lease, which lets the leader answer reads without asking the voters (read.ts). It rests on promises
    // of the old voters, and the new voters may have promised less or nothing. The next round of heartbeats that they
    // confirm starts a new lease.
    leader.leaseFrom = null
    addNewPeers(raft, leader)
  }
  return entries.map((entry) => ({ index: entry.index, term: entry.term }))
}

/**
 * A membership takes effect as soon as it is in the log (4.1): its new members are sent the log from now on.
 */
function addNewPeers(raft: RaftState, leader: Leader): void {
  const { config, log, time } = raft
  for (const id of memberIds(effectiveMembership(log).membership)) {
    if (id === config.id || leader.peers.has(id)) continue
    leader.peers.set(id, createPeer(id, lastIndex(log) + 1, time.monotonicMs))
  }
}

/** Once a turn: sends each follower the entries that it lacks, within the limit of data in flight. */
export function replicate(raft: RaftState, leader: Leader): void {
  for (const peer of leader.peers.values()) {
    const { progress } = peer
    if (progress.kind === 'snapshot') continue
    if (progress.nextIndex <= raft.log.base.index) {
      becomeSnapshot(peer, raft.log.snapshot, raft.time.monotonicMs)
    } else if (progress.kind === 'probe') {
      if (progress.sent !== null || progress.nextIndex > lastIndex(raft.log)) continue
      sendNext(raft, leader, peer, progress)
    } else {
      stream(raft, leader, peer, progress)
    }
  }
}

function stream(raft: RaftState, leader: Leader, peer: Peer, progress: Replicate): void {
  const { log, config } = raft
  // A follower with a full disk gets only a small window, which is enough to show when it has space again. It may also
  // still be able to write an entry that expires keys, because its disk keeps a reserve for such entries.
  const windowBytes = peer.room.bytes > 0 ? config.inflightBytes : FULL_WINDOW_BYTES
  // `bytesBetween` counts compacted entries as 0 bytes, so send nothing new until the follower has acknowledged them.
  // Otherwise each compaction would reopen the window, and the queue of a slow link would grow.
  const isInFlightSizeKnown = peer.matchIndex >= log.base.index
  const hasWindow = () =>
    isInFlightSizeKnown &&
    bytesBetween(log, peer.matchIndex, progress.nextIndex - 1) < windowBytes &&
    progress.nextIndex - 1 - peer.matchIndex < INFLIGHT_ENTRIES_MAX
  while (progress.nextIndex <= lastIndex(log) && hasWindow()) {
    if (!sendNext(raft, leader, peer, progress)) break
  }
  // If no entries have carried the new commit index, send an empty message to tell the follower what is committed.
  if (peer.sentCommitIndex < Math.min(raft.commitIndex, peer.matchIndex)) {
    sendAppend(raft, leader, peer, provenEntry(raft, peer), [])
  }
}

/** Sends one message with the follower's next entries. Returns false if they must be read from the disk first. */
function sendNext(raft: RaftState, leader: Leader, peer: Peer, progress: Probe | Replicate): boolean {
  const { log, config } = raft
  const from = progress.nextIndex
  const isReleased = from <= log.releasedIndex
  if (isReleased) requestEntries(raft, peer.id, from)
  else sendEntries(raft, leader, peer, progress, slice(log, from, lastIndex(log), config.maxMessageBytes))
  return !isReleased
}

/** Asks for as many released entries as fit into one message, unless a read for this follower is in progress. */
function requestEntries(raft: RaftState, to: NodeId, from: Index): void {
  const { log, config, readingFor } = raft
  if (readingFor.has(to)) return
  readingFor.add(to)
  const through = slice(log, from, log.releasedIndex, config.maxMessageBytes).at(-1)!.index
  raft.out.entryReads.push({ to, from, through })
}

/** Sends entries that were read from the disk, unless the follower's progress has moved meanwhile. */
export function sendRead(raft: RaftState, leader: Leader, peer: Peer, entries: readonly Entry[]): void {
  const { progress } = peer
  if (progress.kind === 'snapshot' || progress.nextIndex !== entries[0]!.index) return
  sendEntries(raft, leader, peer, progress, entries)
}

function sendEntries(
  raft: RaftState,
  leader: Leader,
  peer: Peer,
  progress: Probe | Replicate,
  entries: readonly Entry[],
): void {
  const from = progress.nextIndex
  assert(entries[0]?.index === from, `no entry ${from} to send`)
  sendAppend(raft, leader, peer, entryBefore(raft, from), entries)
  const throughIndex = from + entries.length - 1
  if (progress.kind === 'probe') progress.sent = { throughIndex, round: leader.round }
  else progress.nextIndex = throughIndex + 1
}

/**
 * Handles a follower's response in this term. Its `matchIndex` says how much is durable, and counts for commitment. Its
 * `receivedIndex` says how much has arrived, and decides what is sent next.
 */
export function onAppendEntriesResult(
  raft: RaftState,
  leader: Leader,
  peer: Peer,
  message: AppendEntriesResult,
): void {
  const { log } = raft
  const { matchIndex, receivedIndex, refusal, round, roomBytes } = message
  peer.room = { bytes: roomBytes, index: receivedIndex }
  const rose = acknowledge(peer, Math.min(matchIndex, lastIndex(log)))
  const wasStreaming = peer.progress.kind === 'replicate'
  if (peer.progress.kind === 'snapshot') resumeFromLog(raft, peer)
  else if (refusal === null) accepted(peer, receivedIndex, round)
  else
    refused(
      peer,
      refusal.prevIndex,
      lastCommonIndex(raft, refusal.hintIndex, refusal.hintTerm),
      receivedIndex,
    )
  noteReceived(peer, receivedIndex)
  // A follower whose disk is full drops entries itself. Another leader could not change that.
  const hasLostEntries = wasStreaming && peer.progress.kind === 'probe' && roomOf(raft, peer) > 0
  if (hasLostEntries) noteLoss(raft, peer, receivedIndex)
  if (rose) advanceCommit(raft, leader)
  answerRound(raft, leader, peer, message)
}

/** Returns the room for new commands that the peer will have left once it has written all of this leader's log. */
export function roomOf(raft: RaftState, { room }: Peer): number {
  if (room.bytes === ROOM_MAX_BYTES) return Infinity
  return room.bytes - bytesBetween(raft.log, room.index, lastIndex(raft.log))
}

/**
 * Returns how many bytes of new commands a quorum has room for. This node's own disk counts as unlimited here. Returns
 * Infinity if this node does not lead.
 */
export function quorumRoomBytes(raft: RaftState): number {
  const { role } = raft
  return role.kind === 'leader' && isRoomLimited(role) ? limitedRoom(raft, role) : Infinity
}

/**
 * Whether any follower has reported limited room. This runs for each proposal, so it is kept apart from `limitedRoom`,
 * which allocates a closure.
 */
function isRoomLimited({ peers }: Leader): boolean {
  if (peers.size === 0) return false
  for (const { room } of peers.values()) if (room.bytes !== ROOM_MAX_BYTES) return true
  return false
}

function limitedRoom(raft: RaftState, { peers }: Leader): number {
  const room = (id: NodeId): number => {
    if (id === raft.config.id) return Infinity
    const peer = peers.get(id)
    return peer === undefined ? 0 : roomOf(raft, peer)
  }
  return quorumValue(effectiveMembership(raft.log).membership, room)
}

/**
 * Returns the last index at which this log can agree with that of a follower that has refused entries. The hint is the
 * follower's own last entry that might match.
 */
function lastCommonIndex(raft: RaftState, hintIndex: Index, hintTerm: number): Index {
  const ours = lastAtOrBefore(raft.log, hintIndex, hintTerm)
  // Index 0 means that no entry in memory can match, so return an index below the base. The follower then gets a
  // snapshot, or the log from its first entry if nothing has been compacted.
  return ours.index === 0 ? Math.min(hintIndex, raft.log.base.index - 1) : ours.index
}

/** Ends a snapshot transfer if the log still has all entries that the follower lacks. */
export function resumeFromLog(raft: RaftState, peer: Peer): void {
  if (peer.progress.kind !== 'snapshot' || peer.matchIndex < raft.log.base.index) return
  peer.lagAfterSnapshotBytes = bytesBetween(raft.log, peer.matchIndex, lastIndex(raft.log))
  becomeProbe(peer, peer.matchIndex + 1)
}

/**
 * Commits the newest entry that is durable on a quorum, if it is of this term (3.6.2). That commits all earlier entries
 * too. An entry of an earlier term is never committed by counting its copies, because another leader could still
 * overwrite it (Figure 3.7, H13).
 */
export function advanceCommit(raft: RaftState, leader: Leader): void {
  const { log, config } = raft
  const matchIndex = (id: NodeId) =>
    id === config.id ? log.durableIndex : (leader.peers.get(id)?.matchIndex ?? 0)
  const index = quorumValue(effectiveMembership(log).membership, matchIndex)
  assert(index <= lastId(log).index, `a quorum holds entry ${index}, which this leader lacks`)
  if (index > raft.commitIndex && termAt(log, index) === raft.term) raft.commitIndex = index
}
