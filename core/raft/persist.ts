/**
 * Writes to the disk, and the actions that wait for them (3.8, 10.2.1). One write is in progress at a time;
 * what accumulates meanwhile forms the next one (group commit). Only this file learns what is durable.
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

export function mustPersist(raft: RaftState): boolean {
  return raft.persisting === null && !raft.storageFailed && wanted(raft) !== 'nothing'
}

/**
 * After a refused write, term and vote are written first, and alone: they never wait behind entries that do
 * not fit. A refused write is tried again after a heartbeat.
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
 * The next write to disk. Its size is limited, so that encoding and checksumming it does not block the event
 * loop.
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
  const hasNewHardState = meta === null && (mustSyncHardState || wallMark !== raft.durable.wallMark)
  // The fsync mode applies only to entries of commands; everything else is synced in every mode.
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
 * The write was refused because the volume is full: none of it is on disk, and all of it is still to be
 * written.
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
    // A received snapshot has replaced some of the refused entries: the log on disk starts again after it.
    raft.resetTo = log.snapshot
    log.stagedIndex = log.snapshot.index
    log.truncateFrom = null
  } else {
    raft.resetTo = before.resetTo
    unstage(log, before.stagedIndex, before.truncateFrom)
  }
}

/** The write is completely durable. It counts only for entries that the log still has (H17). */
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
 * A write or an fsync failed: the content of the disk is unknown. No vote, heartbeat or response leaves this
 * node any more (H11, H19). The driver learns which callers it can no longer answer.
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
