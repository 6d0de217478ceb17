/**
 * Reads past the caches of a mount. NFS and FUSE answer `stat`, `open` and `unlink` from cached names and attributes, often
 * for 30 s, so they miss what a process outside the mount has done. Two calls reach the server: a listing, which on NFS also
 * expires the cached names of a directory that has changed, and the lookup before an exclusive creation.
 */
import fs from 'node:fs'
import { basename, dirname, join } from 'node:path'

import { type Disk, errorCode, nodeDisk, statFile } from '../disk.ts'

/** The type that `statfs` reports on Linux for FUSE, including sshfs and virtiofs. */
const FUSE = 0x65735546

/** Whether the file exists. Lists the directory, and writes nothing. */
export async function existsUncached(path: string, disk: Disk): Promise<boolean> {
  const names = await list(dirname(path), disk)
  if (names?.includes(basename(path)) === false) return false
  lookUp(path)
  return (await (disk.stat ?? statFile)(path)) !== undefined
}

/** Whether the mount may also answer a listing from its cache, so that `existsUncached` misses a new file. */
export async function mayCacheListings(dir: string): Promise<boolean> {
  if (process.platform !== 'linux') return false
  return (await fs.promises.statfs(dir).catch(() => undefined))?.type === FUSE
}

/** Whether the file exists, by the lookup alone: see `lookUp`. Asynchronous, because no listing shows that the mount answers. */
export const existsByLookup = (path: string): Promise<boolean> =>
  fs.promises.link(dirname(path), path).then(
    () => false,
    (error: unknown) => errorCode(error) === 'EEXIST',
  )

/** Refreshes the mount's cached lookup of the path, so that the next call sees its current state. */
export async function refreshFile(path: string, disk: Disk = nodeDisk): Promise<void> {
  await list(dirname(path), disk)
  lookUp(path)
}

/** Does the same for all files in a directory, and returns their paths. */
export async function refreshDirectory(dir: string): Promise<string[]> {
  const paths = ((await list(dir, nodeDisk)) ?? []).map((name) => join(dir, name))
  for (const path of paths) lookUp(path)
  return paths
}

/** Undefined if the directory cannot be listed, for example without a free descriptor. */
const list = (dir: string, disk: Disk): Promise<string[] | undefined> => disk.list(dir).catch(() => undefined)

/**
 * Linux looks up the name of a new link at the server, and then refuses to link a directory, so nothing is created. The call is
 * synchronous because a write may wait for it while the thread pool is busy; it always follows a listing, which a disk that
 * hangs does not answer.
 */
function lookUp(path: string): void {
  if (process.platform !== 'linux') return
  try {
    fs.linkSync(dirname(path), path)
  } catch {
    // EEXIST or EPERM.
  }
}
