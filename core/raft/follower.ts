/**
 * The follower's side of replication (3.5): appends the leader's entries, truncates conflicting ones, and
 * reports how far the log matches. A result never claims more than is durable. Heartbeats are answered at
 * once, entries when they are on disk.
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

/** A message from the leader of this term: a candidate gives up, and the election timer restarts (3.4). */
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
  // Only up to where this log is known to match the leader's (H14).
  raft.commitIndex = Math.max(raft.commitIndex, Math.min(message.commitIndex, role.receivedIndex))
  // The log now has everything that the incoming snapshot covers.
  if (raft.install !== null && raft.install.meta.index <= raft.commitIndex) dropInstall(raft)
  trustTail(raft, message.commitIndex)
  if (entries.length > 0) {
    const isDurable = raft.log.durableIndex >= taken
    // To the leader, entries that did not fit on the disk look like lost ones: it sends them again after a
    // heartbeat.
    const isWhole = taken === prevIndex + entries.length
    if ((isDurable && isWhole) || round > 0) sendResult(raft, role, round, null)
    role.owesResult ||= !isDurable
  } else if (round > 0) {
    sendResult(raft, role, round, null)
  }
}

/**
 * Appends missing entries, as far as the disk has space; truncates at the first actual conflict, and only
 * there (H15). Returns how many of the entries the log then has.
 */
function takeEntries(raft: RaftState, leader: NodeId, { prevIndex, entries }: AppendEntries): number {
  const { log } = raft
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
 * Position of the first entry, from `at` on, that does not fit on the disk behind the entries still to be
 * written.
 */
function endOfRoom({ log, room }: RaftState, entries: readonly Entry[], at: number): number {
  if (room.entryBytes === Infinity) return entries.length
  let left = room.entryBytes - bytesBetween(log, log.durableIndex, lastIndex(log))
  let end = at
  while (end < entries.length && (left -= entryBytes(entries[end]!)) >= 0) end++
  return end
}

/**
 * On a full disk: drops entries that were received but never stored, as a crash would, so that they do not
 * block others. Only a follower may do this: a candidate gets votes for the log that it has announced
 * (3.6.1), and a leader never shortens its log.
 */
export function dropEntriesWithoutRoom(raft: RaftState): void {
  const { log, role, room, persisting } = raft
  if (room.entryBytes === Infinity || role.kind !== 'follower' || persisting !== null) return
  const kept = Math.max(
    lastWithin(log, room.entryBytes),
    raft.commitIndex,
    log.snapshot.index,
    log.base.index,
  )
  if (kept >= lastIndex(log)) return
  truncate(log, kept + 1)
  role.receivedIndex = Math.min(role.receivedIndex, kept)
}

/**
 * Clears `tailInDoubt` when this node has durably caught up with a leader, and so has recovered everything
 * that a power failure may have taken. The leader must have committed an entry of its own term: before that
 * it does not know how much is committed.
 */
function trustTail(raft: RaftState, leaderCommit: Index): void {
  const { log, term } = raft
  if (!raft.tailInDoubt || termAt(log, leaderCommit) !== term) return
  raft.tailInDoubt = log.durableIndex < leaderCommit || raft.commitIndex < leaderCommit
}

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
    matchIndex: Math.min(receivedIndex, raft.log.durableIndex),
    receivedIndex,
    refusal,
    promiseMs: raft.config.leaseMs,
    roomBytes: roomBehind(raft),
  })
}

/** Space for new commands that is left on the disk when the whole log has been written. */
export function roomBehind({ log, room }: RaftState): number {
  const bytes = room.commandBytes - bytesBetween(log, log.durableIndex, lastIndex(log))
  return Math.floor(Math.max(0, Math.min(ROOM_MAX_BYTES, bytes)))
}

/** More entries are durable: sends the result that the leader is waiting for. */
export function sendOwedResult(raft: RaftState, role: Follower): void {
  if (!role.owesResult || role.leader === null) return
  role.owesResult = role.receivedIndex > raft.log.durableIndex
  sendResult(raft, role, 0, null)
}
