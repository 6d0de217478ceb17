/** Measures the files that a store keeps in its data directory. */
import { join } from 'node:path'
import type { Disk } from './disk.ts'
import { changesDir, logDir, parseSnapshotName, snapshotDir } from './layout.ts'

/** Lengths of files, in bytes. */
export interface FileSizes {
  /** The Raft log, the snapshots and the change log, with the files that reserve space for them. */
  totalBytes: number
  /** Of these, the Raft log with its spare files, and the newest snapshot. */
  logBytes: number
  snapshotBytes: number
}

export async function sizesOfFiles(disk: Pick<Disk, 'list' | 'stat'>, dir: string): Promise<FileSizes> {
  const sizes = { totalBytes: 0, logBytes: 0, snapshotBytes: 0 }
  for (const folder of [changesDir(dir), logDir(dir), snapshotDir(dir)]) {
    for (const name of (await disk.list(folder)) ?? []) {
      const bytes = (await disk.stat?.(join(folder, name)))?.bytes ?? 0
      sizes.totalBytes += bytes
      if (folder === logDir(dir)) sizes.logBytes += bytes
      if (parseSnapshotName(name) !== undefined) sizes.snapshotBytes = bytes
    }
  }
  return sizes
}
