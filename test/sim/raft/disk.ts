/**
 * The durable data of one simulated node, as values: hard state, log and newest snapshot.
 *
 * It contains only what was fsynced. A write that is under way when the machine stops is applied completely
 * or not at all, which the batch marks of the real log guarantee (the tests of the log store tear it byte by
 * byte).
 */
import type { CommitRecord, Entry, HardState, Index, SnapshotMeta, Term } from '../../../core/raft/types.ts'

export interface StoredSnapshot {
  readonly meta: SnapshotMeta
  readonly data: Uint8Array
}

export interface Disk {
  hardState: HardState
  /** Index of the entry before the first one kept. */
  base: Index
  entries: Entry[]
  /**
   * Entries above it are written but not fsynced: they survive a crash of the process, but not a power loss.
   */
  syncedIndex: Index
  snapshot: StoredSnapshot
  /** Written beside the log, so after a power loss it may name an entry that is gone. */
  committed?: CommitRecord | undefined
}

export interface DiskBatch {
  readonly truncateFrom?: Index | undefined
  readonly entries: readonly Entry[]
  readonly hardState?: HardState | undefined
}

export function createDisk(founding: StoredSnapshot): Disk {
  return { hardState: { term: 0, votedFor: null }, base: 0, entries: [], syncedIndex: 0, snapshot: founding }
}

/**
 * Applies one batch to the log. Returns an error of the core, such as a gap, which the caller has not
 * checked.
 */
export function writeBatch(disk: Disk, batch: DiskBatch): string | undefined {
  if (batch.truncateFrom !== undefined) {
    if (batch.truncateFrom <= disk.base) return `truncation from ${batch.truncateFrom} at base ${disk.base}`
    disk.entries.length = Math.min(disk.entries.length, batch.truncateFrom - 1 - disk.base)
  }
  for (const entry of batch.entries) {
    if (entry.index !== lastIndex(disk) + 1) return `entry ${entry.index} written after ${lastIndex(disk)}`
    disk.entries.push(entry)
  }
  if (batch.hardState) disk.hardState = batch.hardState
  return undefined
}

/** Restarts the log after an installed snapshot. */
export function resetLog(disk: Disk, meta: SnapshotMeta): void {
  disk.base = meta.index
  disk.entries = []
}

export function compactLog(disk: Disk, index: Index): void {
  const through = Math.min(index, lastIndex(disk))
  if (through <= disk.base) return
  disk.entries.splice(0, through - disk.base)
  disk.base = through
}

export function syncLog(disk: Disk): void {
  disk.syncedIndex = lastIndex(disk)
}

/** Simulates a power loss: deletes what was not fsynced, and returns the number of entries. */
export function loseTail(disk: Disk): number {
  const kept = Math.max(0, disk.syncedIndex - disk.base)
  const lost = Math.max(0, disk.entries.length - kept)
  disk.entries.length -= lost
  return lost
}

export function lastIndex(disk: Disk): Index {
  return disk.base + disk.entries.length
}

/** The term of a durable entry; undefined when the log does not have it. */
export function termOnDisk(disk: Disk, index: Index): Term | undefined {
  return disk.entries[index - disk.base - 1]?.term
}

/** Whether the entry survives a restart from this disk, in the log or in the snapshot. */
export function holds(disk: Disk, index: Index, term: Term): boolean {
  return disk.snapshot.meta.index >= index || termOnDisk(disk, index) === term
}
