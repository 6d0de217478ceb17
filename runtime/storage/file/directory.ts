/**
 * Opens a data directory: creates it with modes that exclude other users, checks whose data it has, and deletes files
 * that a crash left incomplete. Nothing in it is changed before the lock is held.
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

/** Other users could replace the log in a directory that they may write to. */
const OTHERS_MAY_WRITE = 0o002
/** Kubernetes sets this mode for `fsGroup`, and platforms that choose the user give directories to group 0. */
const GROUP_MAY_WRITE = 0o020
/** `fsGroup` sets this, too: files get the group of the pod, which has no other users. */
const SET_GROUP_ID = 0o2000

/** Creates the directory if it does not exist, and refuses one that every user of the machine may write to, if `chmod` can change that. */
export async function prepareDirectory(disk: Disk, dir: string): Promise<void> {
  if (await disk.makeDir(dir)) await disk.syncDir(dirname(dir))
  if (process.platform === 'win32') return
  const { mode } = await fs.promises.stat(dir)
  if ((mode & OTHERS_MAY_WRITE) === 0 || !(await hasModes(dir))) return
  const found = octal(mode)
  throw new ConcordError(
    'INVALID_OPTION',
    `storage.dir ${dir} has mode ${found}, others may write to it; expected 700`,
    {
      details: { field: 'storage.dir', found, expected: '700' },
    },
  )
}

/** False on a volume that gives all files one mode, such as a drive of Windows under WSL, a CIFS share or FAT. */
async function hasModes(dir: string): Promise<boolean> {
  const probe = await fs.promises.mkdtemp(join(dir, '.modes-'))
  try {
    return ((await fs.promises.stat(probe)).mode & OTHERS_MAY_WRITE) === 0
  } finally {
    await fs.promises.rmdir(probe).catch(() => undefined)
  }
}

const octal = (mode: number): string => (mode & 0o777).toString(8)

/** The warning for a prepared directory that other users may write to; undefined for any other. */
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

/** Refuses the directory of another program before anything is written there. */
export async function checkNotForeign(disk: Disk, dir: string): Promise<void> {
  const names = await disk.list(dir)
  if (names?.some(isOwn) === false) await checkNoForeignFiles(disk, dir)
}

/**
 * Reads the identity, or creates one, also in place of one that must rejoin. Rejects with `IDENTITY_MISMATCH` if the directory belongs to another member, and with
 * `DIVERGED` if the data was set aside.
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
  const found = await readIdentity(disk, dir)
  if (found !== undefined) {
    if (found.identity.quarantine !== undefined) throw quarantined(dir, found.identity.quarantine)
    if (found.identity.name === name) {
      const { mustRejoin, hasEnded, clusterId, endedClusterId, clusterName } = found.identity
      if (mustRejoin !== true) return found
      const past =
        hasEnded === true
          ? { endedClusterId: endedClusterId ?? clusterId }
          : { formerClusterId: clusterId, endedClusterId }
      return setAside(disk, dir, found, { ...newIdentity(), ...past, clusterName })
    }
    const theirs = found.identity.name
    throw new ConcordError('IDENTITY_MISMATCH', `${dir} belongs to node ${theirs}, but node.id is ${name}`, {
      details: { field: 'node.id', found: name, expected: theirs },
    })
  }
  await checkNoOrphanedData(disk, dir)
  await checkNoForeignFiles(disk, dir)
  const content: IdentityFile = { identity: newIdentity(), run: null, hasLog: false, dirtyRelaxed: false }
  await writeIdentity(disk, dir, content)
  return content
}

/** The error for the data of a node whose state differed from that of its cluster. */
export function quarantined(dir: string, why: string): ConcordError {
  return new ConcordError('DIVERGED', `${dir} is quarantined: ${why}`, { details: { dir } })
}

/**
 * Refuses a directory with foreign files, such as a project's own directory. `lost+found` and hidden files are allowed:
 * a new volume may contain them.
 */
async function checkNoForeignFiles(disk: Disk, dir: string): Promise<void> {
  const allowed = ['lost+found', ...Object.values(PLUGIN_DIRECTORIES).flat()]
  const found = (await disk.list(dir))?.find(
    (name) => !isOwn(name) && !name.startsWith('.') && !allowed.includes(name),
  )
  if (found === undefined) return
  if (isBackup(found)) throw noData(dir, found)
  throw new ConcordError(
    'INVALID_OPTION',
    `storage.dir ${dir} holds ${found} and no identity.json: found files of another program, expected an empty directory or a node's own`,
    { details: { field: 'storage.dir', found } },
  )
}

/** Whether the plugin `backup` uses this name for its files. */
const isBackup = (name: string): boolean => name.endsWith('.backup')

/** The error for a backup in the place of the data: the node would start empty and ignore it. */
function noData(dir: string, found: string): ConcordError {
  const name = basename(found)
  const place = join(dir, 'backups')
  const text = `storage.dir ${dir} holds the backup ${found}, which a node cannot start from. Move it to ${place}, start the node with plugins: { backup: true }, and run "npx concord-kv backup restore ${inShell(name)} --data ${inShell(dir)}"`
  return new ConcordError('INVALID_OPTION', text, { details: { field: 'storage.dir', found } })
}

/** A log or snapshots without an identity are existing data, not a new directory. */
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
