/** Reads and changes the files of a simulated disk directly, without any disk operation. */
import { CrashDisk, nameOf } from '../../runtime/testing/disk.ts'
import { BLOCK, Inode } from '../../runtime/testing/inode.ts'

/** Returns a copy of the contents of a file, as a process would read them. */
export function contentsOf(disk: CrashDisk, path: string): Buffer {
  return Buffer.from(disk.names.get(nameOf(path))!.live)
}

/** Replaces the contents of a file, in both the live and the durable state. Tests damage or swap files with it. */
export function replaceFile(disk: CrashDisk, path: string, bytes: Uint8Array): void {
  setFile(disk, path, Buffer.from(bytes))
}

function setFile(disk: CrashDisk, path: string, bytes: Buffer): void {
  path = nameOf(path)
  const inode = Inode.of(bytes)
  for (let block = 0; block * BLOCK < bytes.length; block++) inode.blocks.add(block)
  disk.names.set(path, inode)
  disk.durableNames.set(path, inode)
}

/** Fills the disk, as another program might, by creating a file at `path` that takes all free space. */
export function fillUp(disk: CrashDisk, path: string): void {
  setFile(disk, path, Buffer.alloc(disk.freeBytes()))
}

export function removeFile(disk: CrashDisk, path: string): void {
  path = nameOf(path)
  disk.names.delete(path)
  disk.durableNames.delete(path)
}

/** Returns an independent disk with the live contents of `disk`, all of them durable. */
export function copyDisk(disk: CrashDisk): CrashDisk {
  const next = new CrashDisk(disk.scheduler)
  for (const dir of disk.dirs) next.dirs.add(dir)
  next.totalBytes = disk.totalBytes
  for (const [path, inode] of disk.names) replaceFile(next, path, inode.live)
  return next
}
