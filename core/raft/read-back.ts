/**
 * Releases the data of entries that are applied and on disk, and reads it back for a follower that is far behind.
 *
 * replication.ts requests a read in `Ready`, and the core gets the result as an input. Released entries are committed, so a result is
 * valid whatever has happened since the request; it is sent only if the follower still needs exactly these entries.
 */
import { bytesBetween, release, termAt } from './log.ts'
import type { RaftState } from './raft.ts'
import { sendRead } from './replication.ts'
import { compactLog } from './snapshot.ts'
import type { Entry, Index, NodeId } from './types.ts'

/** Once a turn: releases entries that are followed by at least `cacheBytes` of applied ones. */
export function releaseApplied(raft: RaftState): void {
  const { log, appliedIndex, persisting } = raft
  const { cacheBytes = Infinity } = raft.config
  // Not `durableIndex`: a received snapshot makes entries durable that still have to be written to the log.
  const writtenIndex = Math.min(log.stagedIndex, persisting?.before?.stagedIndex ?? Infinity)
  const limit = Math.min(appliedIndex, writtenIndex)
  let through = log.releasedIndex
  while (through < limit && bytesBetween(log, through + 1, appliedIndex) >= cacheBytes) through++
  release(log, through)
}

export function onEntriesRead(raft: RaftState, to: NodeId, from: Index, entries: readonly Entry[]): void {
  const { log, role } = raft
  raft.readingFor.delete(to)
  if (from <= log.base.index) return
  if (isIntact(raft, from, entries)) {
    if (role.kind === 'leader' && role.peers.has(to)) sendRead(raft, role, role.peers.get(to)!, entries)
  } else if (from <= log.snapshot.index) {
    // The follower gets the snapshot instead. Until one covers the entries, they are requested again.
    compactLog(raft, log.snapshot.index)
  }
}

function isIntact({ log }: RaftState, from: Index, entries: readonly Entry[]): boolean {
  const isInLog = ({ index, term }: Entry, at: number): boolean =>
    index === from + at && termAt(log, index) === term
  return entries.length > 0 && entries.every(isInLog)
}
