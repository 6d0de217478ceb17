/**
 * Makes sure that a node starts on a directory that is safe to use and is its own. A wrong `storage.dir` could
 * otherwise make the node write among another program's files, or use the data of another member.
 *
 * storage.ts calls these steps in order. It locks the directory after step 2, and no data is changed before that.
 *
 * 1. `prepareDirectory` creates the directory, and checks that other users cannot write to it.
 * 2. `checkNotForeign` refuses the directory of another program.
 * 3. `identify` reads or creates the identity, which is the record of which node owns the directory. The identity
 *    includes the incarnation, a random id that tells this data from earlier data of a node with the same name.
 * 4. `sweepDirectory` deletes the files that a crash left incomplete.
 */
import fs from 'node:fs'
import { basename, dirname, join } from 'node:path'

import { inShell } from '../../../core/base/hints.ts'
import { ConcordError } from '../../../core/errors.ts'
import type { Clock, Entropy } from '../../../engine/ports.ts'
import type { Disk } from './disk.ts'
import { setAside } from './former-data.ts'
import { readIdentity, writeIdentity } from './identity-files.ts'
import type { Identity, IdentityFile } from './identity.ts'
import { isOwn, isTemporary, logDir, PLUGIN_DIRECTORIES, snapshotDir } from './layout.ts'

/** This mode bit is refused, because any user of the machine could then replace the log. */
const OTHERS_MAY_WRITE = 0o002
/**
 * A directory that its group may write to causes at most a warning, because it is common in containers. Kubernetes sets
 * this bit on the volumes of a pod that has the setting `fsGroup`. Platforms that choose the container's user also need
 * it, because they grant access to directories through group 0.
 */
const GROUP_MAY_WRITE = 0o020
/**
 * In a Kubernetes pod, this bit is a sign of `fsGroup`. The files then belong to the pod's group, which has no other
 * users, so `modeWarning` does not warn about `GROUP_MAY_WRITE`.
 */
const SET_GROUP_ID = 0o2000

/**
 * Creates the directory if it does not exist. Rejects with `INVALID_OPTION` if every user of the machine may write to
 * it. A volume without file modes is accepted, because `chmod` could not help there. `modeWarning` reports that case.
 */
export async function prepareDirectory(disk: Disk, dir: string): Promise<void> {
  if (await disk.makeDir(dir)) await disk.syncDir(dirname(dir))
  if (process.platform === 'win32') return
  const { mode } = await fs.promises.stat(dir)
  if ((mode & OTHERS_MAY_WRITE) === 0 || !(await hasModes(dir))) return
  const octalMode = octal(mode)
  throw new ConcordError(
    'INVALID_OPTION',
    `storage.dir ${dir} has mode ${octalMode}, others may write to it; expected 700`,
    {
      details: { field: 'storage.dir', found: octalMode, expected: '700' },
    },
  )
}

/**
 * Whether the volume supports file modes. Some volumes give all files the same mode, such as a drive of Windows under
 * WSL, a CIFS share or FAT. The test creates a private directory, and checks whether others may write to it anyway.
 */
async function hasModes(dir: string): Promise<boolean> {
  const probe = await fs.promises.mkdtemp(join(dir, '.modes-'))
  try {
    return ((await fs.promises.stat(probe)).mode & OTHERS_MAY_WRITE) === 0
  } finally {
    await fs.promises.rmdir(probe).catch(() => undefined)
  }
}

const octal = (mode: number): string => (mode & 0o777).toString(8)

/** Returns a warning if other users may write to a directory that `prepareDirectory` has accepted. */
export async function modeWarning(dir: string): Promise<string | undefined> {
  if (process.platform === 'win32') return undefined
  const { mode, gid } = await fs.promises.stat(dir)
  if ((mode & OTHERS_MAY_WRITE) !== 0)
    return `storage.dir ${dir} is on a volume without file modes, where every user of this machine may read and change the data. Use another volume in production`
  if ((mode & GROUP_MAY_WRITE) === 0) return undefined
  const isInPod = process.env['KUBERNETES_SERVICE_HOST'] !== undefined
  if (isInPod && (mode & SET_GROUP_ID) !== 0) return undefined
  return `storage.dir ${dir} has mode ${octal(mode)}, all users of group ${gid} may write to it; expected 700`
}

/** Creates the subdirectories durably, and deletes files that a crash left incomplete. */
export async function sweepDirectory(disk: Disk, dir: string): Promise<void> {
  for (const part of [logDir(dir), snapshotDir(dir)]) await disk.makeDir(part)
  await disk.syncDir(dir)
  for (const part of [dir, logDir(dir), snapshotDir(dir)]) {
    for (const name of (await disk.list(part)) ?? []) {
      if (isTemporary(name)) await disk.unlink(join(part, name))
    }
  }
}

/**
 * Refuses the directory of another program, before the lock files are written there. A directory that already has one
 * of a node's own files passes this check.
 */
export async function checkNotForeign(disk: Disk, dir: string): Promise<void> {
  const names = await disk.list(dir)
  if (names?.some(isOwn) === false) await checkNoForeignFiles(disk, dir)
}

/**
 * Returns the identity of the directory, and creates one if the directory is new.
 *
 * The identity has `mustRejoin` if the cluster has removed the node, or has stopped for good. The old data is then set
 * aside (former-data.ts), and the node gets a new identity with a new incarnation.
 *
 * Rejects with `IDENTITY_MISMATCH` if the directory belongs to another member. Rejects with `DIVERGED` if the data is
 * quarantined, which means that no node may start with it.
 */
export async function identify(
  disk: Disk,
  dir: string,
  name: string,
  system: { readonly clock: Clock; readonly entropy: Entropy },
): Promise<IdentityFile> {
  const newIdentity = (): Identity => ({
    clusterId: '',
    name,
    incarnation: system.entropy.id(),
    founding: null,
    createdAt: system.clock.wallMs(),
  })
  const identityFile = await readIdentity(disk, dir)
  if (identityFile !== undefined) {
    if (identityFile.identity.quarantine !== undefined)
      throw quarantined(dir, identityFile.identity.quarantine)
    if (identityFile.identity.name === name) {
      const { mustRejoin, hasEnded, clusterId, endedClusterId, clusterName } = identityFile.identity
      if (mustRejoin !== true) return identityFile
      // Decide which cluster the new incarnation may join:
      // - If the old cluster has stopped for good (`hasEnded`), the node may create or join another one.
      // - Otherwise the node was removed, and may join only its old cluster, which `formerClusterId` names.
      const past =
        hasEnded === true
          ? { endedClusterId: endedClusterId ?? clusterId }
          : { formerClusterId: clusterId, endedClusterId }
      return setAside(disk, dir, identityFile, { ...newIdentity(), ...past, clusterName })
    }
    const ownerName = identityFile.identity.name
    throw new ConcordError(
      'IDENTITY_MISMATCH',
      `${dir} belongs to node ${ownerName}, but node.id is ${name}`,
      {
        details: { field: 'node.id', found: name, expected: ownerName },
      },
    )
  }
  await checkNoOrphanedData(disk, dir)
  await checkNoForeignFiles(disk, dir)
  const content: IdentityFile = { identity: newIdentity(), run: null, hasLog: false, dirtyRelaxed: false }
  await writeIdentity(disk, dir, content)
  return content
}

/** The error for a quarantined directory. A node quarantines its data when its state differs from the cluster's. */
export function quarantined(dir: string, reason: string): ConcordError {
  return new ConcordError('DIVERGED', `${dir} is quarantined: ${reason}`, { details: { dir } })
}

/**
 * Refuses a directory with foreign files, such as a project's own directory. `lost+found` and hidden files are allowed:
 * a new volume may contain them.
 */
async function checkNoForeignFiles(disk: Disk, dir: string): Promise<void> {
  const allowed = ['lost+found', ...Object.values(PLUGIN_DIRECTORIES).flat()]
  const foreignFile = (await disk.list(dir))?.find(
    (name) => !isOwn(name) && !name.startsWith('.') && !allowed.includes(name),
  )
  if (foreignFile === undefined) return
  if (isBackup(foreignFile)) throw noData(dir, foreignFile)
  throw new ConcordError(
    'INVALID_OPTION',
    `storage.dir ${dir} holds ${foreignFile} and no identity.json: found files of another program, expected an empty directory or a node's own`,
    { details: { field: 'storage.dir', found: foreignFile } },
  )
}

/** Whether the plugin `backup` uses this name for its files. */
const isBackup = (name: string): boolean => name.endsWith('.backup')

/**
 * The error for a backup file that lies where the data belongs. Without this error, the node would start empty and
 * ignore the backup.
 */
function noData(dir: string, backupPath: string): ConcordError {
  const name = basename(backupPath)
  const place = join(dir, 'backups')
  const text = `storage.dir ${dir} holds the backup ${backupPath}, which a node cannot start from. Move it to ${place}, start the node with plugins: { backup: true }, and run "npx --no-install concord-kv backup restore ${inShell(name)} --data ${inShell(dir)}"`
  return new ConcordError('INVALID_OPTION', text, { details: { field: 'storage.dir', found: backupPath } })
}

/**
 * Refuses a directory that has no identity, but has files in `log/` or `snapshots/`. Those files are existing data
 * whose identity is lost, so the directory must not be treated as new.
 */
async function checkNoOrphanedData(disk: Disk, dir: string): Promise<void> {
  for (const part of [logDir(dir), snapshotDir(dir)]) {
    const [name] = (await disk.list(part)) ?? []
    if (name === undefined) continue
    if (isBackup(name)) throw noData(dir, join(part, name))
    throw new ConcordError('CORRUPTED', `${dir} holds ${join(part, name)}, and no identity.json`, {
      details: { file: join(dir, 'identity.json'), offset: 0, problem: 'missing' },
    })
  }
}
