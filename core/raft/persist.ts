/**
 * Decides what the node writes to disk next, and resumes the work that was waiting when a write ends (3.8, 10.2.1).
 *
 * The Raft core does no I/O. `takePersist` describes a write, and the code around the core (the "driver") performs it.
 * The driver then reports one of three results: the write is durable, it was refused because the disk is full, or it
 * failed. Only one write is in progress at a time. Whatever accumulates meanwhile forms the next write, so many entries
 * can share one fsync.
 *
 * Besides new entries, a write can contain:
 * - the "hard state", which is the term, the vote and the "wall mark". The mark is the offset between this node's wall
 *   clock and the clock by which keys expire. A restarted node estimates that clock from it (clock.ts);
 * - a truncation, which removes entries from the end of the log on disk;
 * - a "reset", which drops the whole log on disk, so that it continues after a snapshot.
 *
 * An entry is "staged" once it has been handed to a write.
 *
 * Numbers such as 3.8 are sections of the Raft thesis, and marks such as H17 refer to docs/internals/hazards.md.
 */
import { assert } from '../base/assert.ts'
import { isWallMarkWrong } from './clock.ts'
import { countOwnVote } from './election.ts'
import { sendOwedResult } from './follower.ts'
import { canStage, markDurable, stage, unstage } from './log.ts'
import { isHardStateDurable, releaseHeld, endTransfer } from './outbox.ts'
import { type RaftState, emptyOut } from './raft.ts'
import type { Persist } from './ready.ts'
import { advanceCommit } from './replication.ts'
import { successorOf } from './role.ts'
import type { HardState } from './types.ts'

/** Whether a new write should begin now. */
export function mustPersist(raft: RaftState): boolean {
  return raft.persisting === null && !raft.storageFailed && wanted(raft) !== 'nothing'
}

/**
 * Decides what the next write should contain. Normally that is everything that has changed.
 *
 * After a write was refused because the disk is full, the retry waits for one heartbeat interval. But a new term or
 * vote must not be held up by entries that do not fit, so it is then written without them. That smaller write begins at
 * once, unless the refused write was itself such a small one (`hadMore` is false).
 */
function wanted(raft: RaftState): 'nothing' | 'hardState' | 'all' {
  const { log, refusal } = raft
  const hasNewHardState = !isHardStateDurable(raft)
  if (refusal !== null) {
    const isDue = raft.time.monotonicMs - refusal.atMs >= raft.config.heartbeatMs
    if (hasNewHardState) return isDue || refusal.hadMore ? 'hardState' : 'nothing'
    if (!isDue) return 'nothing'
  }
  const hasNewEntries =
    raft.resetTo !== null || log.truncateFrom !== null || canStage(log, raft.room.entryBytes)
  return hasNewEntries || hasNewHardState || isWallMarkWrong(raft) ? 'all' : 'nothing'
}

/**
 * Returns the next write, if one is due, and records it as in progress. Its size is limited, so that encoding and
 * checksumming it does not block the event loop.
 */
export function takePersist(raft: RaftState): Persist | undefined {
  if (!mustPersist(raft)) return undefined
  raft.persistSequence++
  return wanted(raft) === 'hardState' ? takeHardState(raft) : takeAll(raft)
}

function hardStateOf({ term, votedFor, wallMark }: RaftState): HardState {
  return { term, votedFor, ...(wallMark && { wallMark }) }
}

function takeHardState(raft: RaftState): Persist {
  const { log, persistSequence: sequence } = raft
  const hardState = hardStateOf(raft)
  raft.persisting = { sequence, hardState, lastIndex: log.base.index, before: null }
  return { sequence, batch: { entries: [], hardState, mustSync: true } }
}

function takeAll(raft: RaftState): Persist {
  const { log, config, room, wallMark, persistSequence: sequence } = raft
  const hardState = hardStateOf(raft)
  const { stagedIndex } = log
  const { truncateFrom, entries, last } = stage(log, config.maxPersistBytes, room.entryBytes)
  const meta = raft.resetTo
  const before = { stagedIndex, truncateFrom, resetTo: meta }
  raft.resetTo = null
  raft.persisting = { sequence, hardState, lastIndex: last.index, before }
  const mustSyncHardState = !isHardStateDurable(raft) || isWallMarkWrong(raft)
  // A reset carries the hard state itself, so the batch does not repeat it.
  const hasNewHardState = meta === null && (mustSyncHardState || wallMark !== raft.durable.wallMark)
  // Depending on the node's fsync mode, a write of ordinary commands may count as done before its fsync. `mustSync`
  // forbids that for other entries, truncations, resets, terms, votes and the correction of a wrong wall mark.
  const isPlain = entries.every((entry) => entry.kind === 'commands')
  const mustSync = mustSyncHardState || meta !== null || truncateFrom !== null || !isPlain
  return {
    sequence,
    reset: meta === null ? undefined : { meta, hardState },
    batch: {
      truncateFrom: truncateFrom ?? undefined,
      entries,
      hardState: hasNewHardState ? hardState : undefined,
      mustSync,
    },
  }
}

/**
 * Handles a write that was refused because the disk is full. None of it is on disk, so its contents are put back to be
 * written again.
 */
export function onPersistRefused(raft: RaftState, sequence: number): void {
  const done = raft.persisting
  assert(done?.sequence === sequence, `refused ${sequence}, but ${done?.sequence ?? 'nothing'} is under way`)
  const { before } = done
  const { log } = raft
  raft.persisting = null
  raft.refusal = { atMs: raft.time.monotonicMs, hadMore: before !== null }
  // Nothing to restore if only the hard state was refused, or if the log on disk is to be dropped anyway.
  if (before === null || raft.resetTo !== null) return
  if (before.stagedIndex < log.base.index) {
    // Meanwhile, a snapshot from the leader has replaced some of the refused entries. They can no longer be written, so
    // reset the log on disk to continue after that snapshot.
    raft.resetTo = log.snapshot
    log.stagedIndex = log.snapshot.index
    log.truncateFrom = null
  } else {
    raft.resetTo = before.resetTo
    unstage(log, before.stagedIndex, before.truncateFrom)
  }
}

/**
 * Handles a write that has become durable. Sends the messages that waited for the term and the vote. Then a candidate
 * counts its own vote, a leader tries to commit, and a follower acknowledges the entries. Entries that were truncated
 * during the write do not count as durable (H17).
 */
export function onPersisted(raft: RaftState, sequence: number): void {
  const done = raft.persisting
  assert(
    done?.sequence === sequence,
    `persisted ${sequence}, but ${done?.sequence ?? 'nothing'} is under way`,
  )
  raft.persisting = null
  raft.refusal = null
  raft.durable = done.hardState
  releaseHeld(raft)
  const rose = markDurable(raft.log, done.lastIndex)
  const { role } = raft
  if (role.kind === 'candidate') countOwnVote(raft)
  else if (role.kind === 'leader') advanceCommit(raft, role)
  else if (role.kind === 'follower' && rose) sendOwedResult(raft, role)
}

/**
 * Handles a failed write or fsync, after which the content of the disk is unknown. The node becomes a follower, and
 * sends no more votes, heartbeats or responses (H11, H19). All pending output is dropped, except that the driver is
 * told which reads and leadership transfers have ended, so that it can answer their callers.
 */
export function onStorageFailed(raft: RaftState): void {
  const { role } = raft
  const refused = role.kind === 'leader' ? role.reads.map(({ id }) => ({ id, leader: null })) : []
  if (role.kind === 'leader') raft.successor = successorOf(role)
  endTransfer(raft, 'timedOut')
  const { refusedReads, transfersEnded } = raft.out
  raft.role = { kind: 'follower', leader: null, receivedIndex: 0, owesResult: false }
  raft.storageFailed = true
  raft.held = []
  raft.out = { ...emptyOut(), refusedReads: [...refusedReads, ...refused], transfersEnded }
}
