/**
 * The data of a member that was removed while it was away, and joins its cluster again as a new incarnation.
 *
 * The data is moved to `before-rejoin/`, which is then a data directory of its own, and deleted when the cluster has admitted
 * the new incarnation: until then it may be the last copy. Only files with the names of layout.ts are moved and deleted, and
 * deleted only while that folder has an identity of this node.
 *
 * The data of a cluster that has ended is moved there too, and stays until the node has been ready in the next cluster. An
 * incarnation that never got that far has served no call, so its files are deleted and do not replace that data.
 *
 * Each step can be repeated after a crash. The identity that asks for the move is replaced last, and that of the folder is
 * deleted last.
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

const reservesSpace = (name: string): boolean => name === BALLAST || parseSpareName(name) !== undefined

/** Moves the data of `old` aside, and gives the directory the identity `next`. */
export async function setAside(
  disk: Disk,
  dir: string,
  old: IdentityFile,
  next: Identity,
): Promise<IdentityFile> {
  const former = formerDir(dir)
  const earlier = await ownerOf(disk, dir, next.name)
  const hasEarlier = earlier !== undefined && earlier.incarnation !== old.identity.incarnation
  const keepsEarlier = hasEarlier && earlier.clusterId === old.identity.endedClusterId
  if (hasEarlier && !keepsEarlier) await deleteFormerData(disk, dir, next.name)
  // First, because the volume may be full. They hold only zeros.
  for (const folder of [logDir(dir), snapshotDir(dir)]) {
    const names = (await disk.list(folder)) ?? []
    for (const name of names.filter(reservesSpace)) await disk.unlink(join(folder, name))
  }
  await disk.unlink(commitPath(dir)).catch(unlessMissing)
  await disk.makeDir(former)
  await disk.syncDir(dir)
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

/** The identity in the folder for former data, unless it is missing, damaged, or that of another node. */
async function ownerOf(disk: Disk, dir: string, name: string): Promise<Identity | undefined> {
  const found = await readIdentity(disk, formerDir(dir)).catch((error: unknown) => {
    if (!ConcordError.is(error)) throw error
  })
  return found?.identity.name === name ? found.identity : undefined
}
