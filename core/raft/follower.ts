/**
 * The follower's side of log replication: keeps this node's log equal to the leader's. Each AppendEntries message names
 * the entry just before those that it carries. If the follower has that entry, it appends the new ones and removes any
 * of its own that conflict with them. Otherwise it refuses, and the leader tries an earlier entry (3.5).
 *
 * The follower's answer is called a result. It reports how far the log matches the leader's, both in memory
 * (`receivedIndex`) and on disk (`matchIndex`). Only `matchIndex` counts towards a commit. A heartbeat, which is a
 * message with a `round` above 0, is answered at once. New entries are answered when they are on disk, and until then
 * the follower "owes" a result.
 *
 * "Room" is free disk space. "Compacted" entries have been dropped from the log because a snapshot covers them, and the
 * log's "base" is the last of them.
 *
 * Numbers such as 3.5 are sections of the Raft thesis, and marks such as H14 refer to docs/internals/hazards.md.
 */
import { assert } from '../base/assert.ts'
import { updateClock } from './clock.ts'
import { noteLeaderCommit } from './contact.ts'
import { checkCommitted } from './committed-conflict.ts'
import {
  append,
  entryBytes,
  bytesBetween,
  lastAtOrBefore,
  lastIndex,
  lastWithin,
  termAt,
  truncate,
} from './log.ts'
import { ROOM_MAX_BYTES, type AppendEntries, type InstallSnapshot, type Refusal } from './message.ts'
import { dropInstall, send, endTransfer } from './outbox.ts'
import type { RaftState } from './raft.ts'
import { becomeFollower, type Follower } from './role.ts'
import { armElectionTimer } from './timer.ts'
import type { Entry, Index, NodeId } from './types.ts'

/** Accepts the sender as the leader of this term. A candidate gives up, and the election timer restarts (3.4). */
export function followLeader(
  raft: RaftState,
  from: NodeId,
  message: AppendEntries | InstallSnapshot,
): Follower {
  assert(message.term === raft.term, 'a leader of another term')
  assert(raft.role.kind !== 'leader', `two leaders in term ${raft.term}: ${raft.config.id} and ${from}`)
  if (raft.role.kind !== 'follower') becomeFollower(raft, raft.term, from)
  const role = raft.role as Follower
  assert(role.leader === null || role.leader === from, `two leaders in term ${raft.term}`)
  role.leader = from
  endTransfer(raft, from === raft.successor ? 'done' : 'elsewhere')
  raft.leaderHeardAtMs = raft.time.monotonicMs
  raft.leaderLostUntilMs = -Infinity
  armElectionTimer(raft)
  updateClock(raft, message.clusterTime)
  return role
}

export function onAppendEntries(raft: RaftState, from: NodeId, message: AppendEntries): void {
  const role = followLeader(raft, from, message)
  noteLeaderCommit(raft, message.commitIndex)
  const { prevIndex, prevTerm, entries, round } = message
  checkCommitted(raft, from, { index: prevIndex, term: prevTerm })
  const term = termAt(raft.log, prevIndex)
  // Compacted entries are committed, so the leader's log has the same ones.
  if (term !== prevTerm && term !== 'compacted') {
    return sendResult(raft, role, round, refusalOf(raft, message))
  }
  const taken = prevIndex + takeEntries(raft, from, message)
  role.receivedIndex = Math.max(role.receivedIndex, taken)
  // Adopt the leader's commit index, but only as far as this log is known to match the leader's. Entries beyond that
  // may be left over from another leader (H14).
  raft.commitIndex = Math.max(raft.commitIndex, Math.min(message.commitIndex, role.receivedIndex))
  // Stop receiving a snapshot if the log now has everything that the snapshot covers.
  if (raft.install !== null && raft.install.meta.index <= raft.commitIndex) dropInstall(raft)
  trustTail(raft, message.commitIndex)
  if (entries.length > 0) {
    const isDurable = raft.log.durableIndex >= taken
    // Answer a heartbeat at once, and other messages only if all their entries are already on disk. Entries that did
    // not fit on the disk get no answer. After the next heartbeat they look lost to the leader, which resends them.
    const isWhole = taken === prevIndex + entries.length
    if ((isDurable && isWhole) || round > 0) sendResult(raft, role, round, null)
    role.owesResult ||= !isDurable
  } else if (round > 0) {
    sendResult(raft, role, round, null)
  }
}

/**
 * Appends those of the message's entries that the log lacks, as far as the disk has room. Returns how many of the
 * message's entries the log then has, counting compacted ones.
 *
 * The log is truncated only at an entry whose term differs from the leader's. Otherwise a late message could remove
 * valid entries that arrived before it (H15).
 */
function takeEntries(raft: RaftState, leader: NodeId, { prevIndex, entries }: AppendEntries): number {
  const { log } = raft
  // Skip the entries that this node has compacted, and then those that it already has.
  let at = Math.max(0, log.base.index - prevIndex)
  const compacted = entries[Math.min(at, entries.length) - 1]
  if (compacted !== undefined) checkCommitted(raft, leader, compacted)
  while (at < entries.length && termAt(log, entries[at]!.index) === entries[at]!.term) at++
  const next = entries[at]
  if (next === undefined) return entries.length
  if (next.index <= lastIndex(log)) {
    checkCommitted(raft, leader, next)
    truncate(log, next.index)
  }
  const end = endOfRoom(raft, entries, at)
  append(log, at === 0 && end === entries.length ? entries : entries.slice(at, end))
  return end
}

/**
 * Returns the position of the first of `entries` that does not fit on the disk, searching from position `at`. Returns
 * `entries.length` if all fit. Room is first set aside for the log's entries that are not on disk yet.
 */
function endOfRoom({ log, room }: RaftState, entries: readonly Entry[], at: number): number {
  if (room.entryBytes === Infinity) return entries.length
  let left = room.entryBytes - bytesBetween(log, log.durableIndex, lastIndex(log))
  let end = at
  while (end < entries.length && (left -= entryBytes(entries[end]!)) >= 0) end++
  return end
}

/**
 * Drops received entries that turn out not to fit on the disk, so that they do not block other entries. They were never
 * stored, so a crash would have lost them too. Entries that are known as committed stay.
 *
 * Only a follower may do this. A candidate gets its votes for the log that it has announced (3.6.1), and a leader never
 * shortens its log.
 */
export function dropEntriesWithoutRoom(raft: RaftState): void {
  const { log, role, room, persisting } = raft
  if (room.entryBytes === Infinity || role.kind !== 'follower' || persisting !== null) return
  const lastKeptIndex = Math.max(
    lastWithin(log, room.entryBytes),
    raft.commitIndex,
    log.snapshot.index,
    log.base.index,
  )
  if (lastKeptIndex >= lastIndex(log)) return
  truncate(log, lastKeptIndex + 1)
  role.receivedIndex = Math.min(role.receivedIndex, lastKeptIndex)
}

/**
 * Clears `tailInDoubt` once this node has everything on disk that the leader has committed. That flag says that a power
 * failure may have removed acknowledged entries from the end of the log.
 *
 * `leaderCommit` counts only if it points to an entry of the leader's own term. Until a new leader has committed such
 * an entry, it does not know how much is committed.
 */
function trustTail(raft: RaftState, leaderCommit: Index): void {
  const { log, term } = raft
  if (!raft.tailInDoubt || termAt(log, leaderCommit) !== term) return
  raft.tailInDoubt = log.durableIndex < leaderCommit || raft.commitIndex < leaderCommit
}

/** Builds a refusal. Its hint is the last entry of this log that might still match the leader's log. */
function refusalOf(raft: RaftState, { prevIndex, prevTerm }: AppendEntries): Refusal {
  const hint = lastAtOrBefore(raft.log, prevIndex, prevTerm)
  return { prevIndex, hintIndex: hint.index, hintTerm: hint.term }
}

export function sendResult(raft: RaftState, role: Follower, round: number, refusal: Refusal | null): void {
  const { receivedIndex, leader } = role
  send(raft, leader!, {
    type: 'appendEntriesResult',
    term: raft.term,
    round,
    matchIndex: Math.min(receivedIndex, raft.log.durableIndex, raft.acknowledgeThrough),
    receivedIndex,
    refusal,
    promiseMs: raft.config.leaseMs,
    roomBytes: roomBehind(raft),
  })
}

/** Returns how many bytes will be left on the disk for new commands once the whole log has been written. */
export function roomBehind({ log, room }: RaftState): number {
  const bytes = room.commandBytes - bytesBetween(log, log.durableIndex, lastIndex(log))
  return Math.floor(Math.max(0, Math.min(ROOM_MAX_BYTES, bytes)))
}

/** Sends the result that the follower owes, if any. Called when more entries have reached the disk. */
export function sendOwedResult(raft: RaftState, role: Follower): void {
  if (!role.owesResult || role.leader === null) return
  role.owesResult = role.receivedIndex > raft.log.durableIndex
  sendResult(raft, role, 0, null)
}
