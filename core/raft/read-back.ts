/**
 * Keeps the Raft log from filling the memory. Once an entry is applied and on disk, its data is needed only for a
 * follower that lags behind. So the data of older entries is "released": it is dropped from memory, while the entry's
 * index, term and size stay. If a follower needs released entries, the leader reads them back from the disk.
 *
 * This folder does no I/O itself. replication.ts asks for the read in a `Ready`, the list of work that the surrounding
 * code carries out after each turn (one batch of inputs). The result comes back later, in `onEntriesRead`. An index
 * and a term identify an entry, so the result is valid if the log still has these, whatever has happened since the
 * request. It is sent only if the follower still needs exactly these entries.
 */
import { bytesBetween, release, termAt } from './log.ts'
import type { RaftState } from './raft.ts'
import { sendRead } from './replication.ts'
import { compactLog } from './snapshot.ts'
import type { Entry, Index, NodeId } from './types.ts'

/** Releases each written entry that is followed by at least `cacheBytes` of applied entries. Called once a turn. */
export function releaseApplied(raft: RaftState): void {
  const { log, appliedIndex, persisting } = raft
  const { cacheBytes = Infinity } = raft.config
  // An entry can be read back only if it is in the log on disk. `stagedIndex` is the last entry that was handed out to
  // be written. While that write is in progress, only the entries that were staged before it are certainly there.
  // `log.durableIndex` would be wrong here, because it also covers entries that exist only in a received snapshot.
  const writtenIndex = Math.min(log.stagedIndex, persisting?.before?.stagedIndex ?? Infinity)
  const limit = Math.min(appliedIndex, writtenIndex)
  let through = log.releasedIndex
  while (through < limit && bytesBetween(log, through + 1, appliedIndex) >= cacheBytes) through++
  release(log, through)
}

/** Handles the entries that were read back for the follower `to`. The list is empty if the read has failed. */
export function onEntriesRead(raft: RaftState, to: NodeId, from: Index, entries: readonly Entry[]): void {
  const { log, role } = raft
  raft.readingFor.delete(to)
  if (from <= log.base.index) return
  if (isIntact(raft, from, entries)) {
    if (role.kind === 'leader' && role.peers.has(to)) sendRead(raft, role, role.peers.get(to)!, entries)
  } else if (from <= log.snapshot.index) {
    // The read has failed, but the snapshot covers the entry `from`. Compact the log, so that the follower gets the
    // snapshot instead. As long as no snapshot covers that entry, the read is simply requested again.
    compactLog(raft, log.snapshot.index)
  }
}

function isIntact({ log }: RaftState, from: Index, entries: readonly Entry[]): boolean {
  const isInLog = ({ index, term }: Entry, at: number): boolean =>
    index === from + at && termAt(log, index) === term
  return entries.length > 0 && entries.every(isInLog)
}
