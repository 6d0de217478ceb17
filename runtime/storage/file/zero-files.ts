/**
 * Creates and inspects files of zeros. Such a file holds no data. It only takes space on the volume, so that a later
 * write cannot find the volume full.
 */
import { dirname } from 'node:path'

import { isDiskFull } from '../../../engine/helpers/disk-full.ts'
import { type Disk, type DiskFile, errorCode, writeAll } from './disk.ts'
import { temporary } from './layout.ts'

/** Files are written and synced in pieces of this size, so that an fsync of the log never waits long. */
const PIECE_BYTES = 1024 * 1024
/** Allocated at the first use, and shared by all files. */
let zeros: Buffer | undefined

/** Durably creates a file of zeros. Resolves with false, and leaves only a temporary file, if it is cancelled. */
export async function createZeroFile(
  disk: Disk,
  path: string,
  bytes: number,
  isCancelled: () => boolean,
): Promise<boolean> {
  const temp = temporary(path)
  const file = await disk.open(temp, 'create', { durable: true })
  try {
    zeros ??= Buffer.alloc(PIECE_BYTES)
    for (let at = 0; at < bytes && !isCancelled(); at += PIECE_BYTES)
      await writeAll(file, zeros.subarray(0, Math.min(PIECE_BYTES, bytes - at)), at)
  } catch (error) {
    await file.close()
    // An incomplete file would take space that other files could use.
    if (isDiskFull(error)) await disk.unlink(temp)
    throw error
  }
  await file.close()
  if (isCancelled()) return false
  await disk.rename(temp, path)
  await disk.syncDir(dirname(path))
  return true
}

export async function resizeAndClose(file: DiskFile, bytes: number): Promise<void> {
  try {
    await file.resize(bytes)
  } finally {
    await file.close()
  }
}

/** Returns the size of a file, or 0 if it is missing. */
export async function sizeOf(disk: Disk, path: string): Promise<number> {
  try {
    const file = await disk.open(path, 'read')
    const size = await file.size()
    await file.close()
    return size
  } catch (error) {
    if (errorCode(error) === 'ENOENT') return 0
    throw error
  }
}

/** Whether another process has deleted the file. That cannot happen on a simulated disk, which has no `stat`. */
export async function isGone({ stat }: Disk, path: string): Promise<boolean> {
  return stat !== undefined && (await stat(path)) === undefined
}
