/**
 * Keeps a node's old data safe while the node starts again with an empty directory. The node then becomes a new
 * incarnation: it keeps its name, but its identity (the record of who owns the directory) gets a new random id. The old
 * data may be the last copy, so it is moved to `before-rejoin/`, which becomes a data directory of its own.
 *
 * This happens in two cases:
 *
 * - The cluster removed the member while it was away. The old data stays until the cluster has admitted the new
 *   incarnation.
 * - The cluster has "ended": all its nodes have stopped in an orderly way and for good, and a new cluster is to start
 *   from the saved state (see runtime/lifecycle/managed/end-watch.ts). The old data stays at least until the node has
 *   been ready to serve calls in the new cluster.
 *
 * Normally `before-rejoin/` holds only the latest data that was set aside, but there is one exception. Suppose that
 * cluster A has ended, and its data is in `before-rejoin/`. The node joins cluster B, but has to start empty again
 * before it has become ready there. Its data of B has served no call, so that is deleted, and the data of A stays.
 *
 * Only files with the names in layout.ts are moved or deleted. Files in `before-rejoin/` are deleted only while that
 * folder has an identity with this node's name.
 *
 * Each step can be repeated after a crash:
 *
 * - `setAside` runs at a start that finds the flag `mustRejoin` in the identity. It replaces that identity last, so
 *   after a crash the flag is still there, and the next start resumes the move.
 * - `deleteFormerData` deletes the identity in `before-rejoin/` last, so the next call resumes the deletion.
 */
import { join } from 'node:path'

import { ConcordError } from '../../../core/errors.ts'
import { type Disk, unlessMissing } from './disk.ts'
import { readIdentity, writeIdentity } from './identity-files.ts'
import type { Identity, IdentityFile } from './identity.ts'
import {
  BALLAST,
  changesDir,
  commitPath,
  formerDir,
  identityPath,
  latestIdentityPath,
  logDir,
  parseChangeFileName,
  parseSegmentName,
  parseSnapshotName,
  parseSpareName,
  snapshotDir,
} from './layout.ts'

/** The folders of a data directory, each with a test for the files that hold data. */
const FOLDERS: readonly (readonly [pathIn: (dir: string) => string, isData: (name: string) => boolean])[] = [
  [logDir, (name) => parseSegmentName(name) !== undefined],
  [snapshotDir, (name) => parseSnapshotName(name) !== undefined],
  [changesDir, (name) => parseChangeFileName(name) !== undefined],
]

/** Whether the file only holds disk space in reserve, for a later snapshot or a later part of the log. */
const reservesSpace = (name: string): boolean => name === BALLAST || parseSpareName(name) !== undefined

/** Moves the directory's data to `before-rejoin/`, and replaces the directory's identity `old` with `next`. */
export async function setAside(
  disk: Disk,
  dir: string,
  old: IdentityFile,
  next: Identity,
): Promise<IdentityFile> {
  const former = formerDir(dir)
  const earlier = await ownerOf(disk, dir, next.name)
  // `before-rejoin/` may already have data. `earlier` is the identity that is stored with that data.
  // - If it names the same incarnation as `old`, this call resumes an interrupted move.
  // - If it names the ended cluster (A in the example above), that data stays, and the files of `old` are deleted.
  // - Otherwise that data is deleted to make way.
  const hasEarlier = earlier !== undefined && earlier.incarnation !== old.identity.incarnation
  const keepsEarlier = hasEarlier && earlier.clusterId === old.identity.endedClusterId
  if (hasEarlier && !keepsEarlier) await deleteFormerData(disk, dir, next.name)
  // Delete the files that reserve space before writing anything, because the volume may be full. They hold only zeros.
  for (const folder of [logDir(dir), snapshotDir(dir)]) {
    const names = (await disk.list(folder)) ?? []
    for (const name of names.filter(reservesSpace)) await disk.unlink(join(folder, name))
  }
  await disk.unlink(commitPath(dir)).catch(unlessMissing)
  await disk.makeDir(former)
  await disk.syncDir(dir)
  // Clear `mustRejoin` in the copy of the identity. Otherwise a node that is started on `before-rejoin/` would set that
  // data aside again.
  const identity = { ...old.identity, mustRejoin: undefined, hasEnded: undefined }
  if (!keepsEarlier) await writeIdentity(disk, former, { ...old, identity })
  for (const [pathIn, isData] of FOLDERS) {
    const names = await disk.list(pathIn(dir))
    if (names === undefined) continue
    await disk.makeDir(pathIn(former))
    await disk.syncDir(former)
    for (const name of names.filter(isData)) {
      const path = join(pathIn(dir), name)
      await (keepsEarlier ? disk.unlink(path) : disk.rename(path, join(pathIn(former), name)))
    }
    await disk.syncDir(pathIn(former))
    await disk.syncDir(pathIn(dir))
  }
  const content: IdentityFile = { identity: next, run: null, hasLog: false, dirtyRelaxed: false }
  await writeIdentity(disk, dir, content)
  return content
}

/** Deletes what `setAside` has moved, if the node of this name has left any. */
export async function deleteFormerData(disk: Disk, dir: string, name: string): Promise<void> {
  const former = formerDir(dir)
  if ((await ownerOf(disk, dir, name)) === undefined) return
  for (const [pathIn, isData] of FOLDERS) {
    const names = await disk.list(pathIn(former))
    if (names === undefined) continue
    for (const file of names.filter(isData)) await disk.unlink(join(pathIn(former), file))
    await disk.syncDir(pathIn(former))
    await disk.removeDir?.(pathIn(former))
  }
  await disk.unlink(latestIdentityPath(former)).catch(unlessMissing)
  await disk.unlink(identityPath(former))
  await disk.removeDir?.(former)
}

/** Returns the identity in `before-rejoin/`, or undefined if it is missing, damaged, or that of another node. */
async function ownerOf(disk: Disk, dir: string, name: string): Promise<Identity | undefined> {
  const identityFile = await readIdentity(disk, formerDir(dir)).catch((error: unknown) => {
    if (!ConcordError.is(error)) throw error
  })
  return identityFile?.identity.name === name ? identityFile.identity : undefined
}
