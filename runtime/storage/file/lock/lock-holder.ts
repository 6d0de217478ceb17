/**
 * Helps to keep two processes from using one directory. The "holder" is the process that has the directory open. It
 * describes itself in the holder file, a small JSON file in that directory, which remains after a crash. This file
 * writes and reads the holder file, and judges whether the process in it is gone.
 *
 * On one machine, two locks keep a second process out (lock.ts): the kernel's lock on a file, and on Linux also
 * listening sockets. The holder file is then mainly used to name the holder in the error. But these locks do not pass
 * through every mount. For example, a process in a virtual machine may get the locks of a shared directory while a
 * process on the host is still using that directory.
 *
 * So a process that finds a holder file asks `judgeHolder`. Where that cannot tell, challenger.ts sends a "challenge",
 * which is a file that a living holder answers by deleting it.
 */
import fs from 'node:fs'
import os from 'node:os'

import { retryWhileBusy } from '../../../../engine/helpers/busy-files.ts'
import { bootId, isSameBoot } from '../../../system/boot.ts'
import { isRunning, pidNamespace } from '../../../system/pids.ts'
import { systemPorts } from '../../../system/system-ports.ts'
import { isDiskFull } from '../../../../engine/helpers/disk-full.ts'
import { type Disk, FILE_MODE, errorCode, nodeDisk } from '../disk.ts'

const MAX_BYTES = 4096

/** The contents of the holder file. */
export interface Holder {
  readonly pid: number
  /** When the process started, in clock ticks since the boot. It tells apart processes that had the same pid. */
  readonly startTime: string
  /** The host name. Files of earlier versions lack this field and all that follow. COMPAT(data, b806cff) */
  readonly host?: string
  /** On Linux: the namespace of `pid`. */
  readonly pidNamespace?: string
  /** The process has also taken the kernel's lock on the directory. */
  readonly hasKernelLock?: boolean
  /** Absent if the holder is of an earlier version, which answers no challenges. COMPAT(data, e996b295) */
  readonly claim?: Claim
}

/**
 * Identifies one opening of a directory, and says where the holder runs. Another process compares these fields with its
 * own, to learn whether both reach the directory through the same mount.
 */
export interface Claim {
  /** Random, and new each time that a directory is opened. */
  readonly id: string
  readonly platform: string
  /** Changes when the holder's machine restarts. */
  readonly bootId: string
  /** The directory's device number, as the holder sees it. */
  readonly device: string
  /** The directory's inode number, as the holder sees it. */
  readonly inode: string
}

/** The description of this process, in which no field is absent. */
export type OwnHolder = Required<Holder>

/**
 * Describes this process as the holder of a directory, with a new claim.
 *
 * @param directoryId the device and inode of the directory, as `device:inode`.
 */
export function newHolder(directoryId: string, hasKernelLock: boolean): OwnHolder {
  const { clock, entropy } = systemPorts
  const [device = '', inode = ''] = directoryId.split(':')
  return {
    pid: process.pid,
    startTime: startTimeOf(process.pid),
    host: os.hostname(),
    pidNamespace: pidNamespace(),
    hasKernelLock,
    claim: { id: entropy.id(), platform: process.platform, bootId: bootId(clock), device, inode },
  }
}

/**
 * Creates the file with the description of `holder`, unless the file exists. A full volume is not an error, because a
 * node must be able to start on one. If the file could be created but not filled, it stays empty and the result is
 * `created`. If it could not even be created, the result is `no-space`.
 */
export async function createHolderFile(
  path: string,
  holder: OwnHolder,
): Promise<'created' | 'exists' | 'no-space'> {
  const text = `${JSON.stringify(holder)}\n`
  try {
    await retryWhileBusy(() => fs.promises.writeFile(path, text, { mode: FILE_MODE, flag: 'wx' }))
  } catch (error) {
    if (errorCode(error) === 'EEXIST') return 'exists'
    if (!isDiskFull(error)) throw error
    if ((error as NodeJS.ErrnoException).syscall === 'open') return 'no-space'
  }
  return 'created'
}

/**
 * Reads a holder file. Returns undefined if the file does not exist. Returns null if it exists but names no process,
 * because it is incomplete or this user may not read it.
 */
export async function readHolder(path: string, disk: Disk = nodeDisk): Promise<Holder | null | undefined> {
  try {
    const file = await disk.open(path, 'read')
    const bytes = Buffer.alloc(MAX_BYTES)
    let length: number
    try {
      length = await file.read(bytes, 0)
    } finally {
      await file.close()
    }
    const holder = JSON.parse(bytes.toString('utf8', 0, length)) as Partial<Holder> | null
    return typeof holder?.pid === 'number' ? (holder as Holder) : null
  } catch (error) {
    if (errorCode(error) === 'ENOENT') return undefined
    if (errorCode(error) === 'EACCES' || error instanceof SyntaxError) return null
    throw error
  }
}

/**
 * Decides whether the process in the holder file still uses the directory. `ownHolder` describes this process.
 *
 * `gone` does not by itself let this process use the directory: it must also get the kernel's lock and the sockets. So
 * a holder whose locks would keep this process out can safely be judged `gone`. If that holder is in fact alive, this
 * process fails to get the locks.
 *
 * - `gone`: the holder does not use this directory.
 * - `running`: the holder has no `claim`, so it cannot be challenged, and a process with its pid is running.
 * - `unknown`: only a challenge can tell.
 */
export function judgeHolder(holder: Holder | null, ownHolder: OwnHolder): 'gone' | 'running' | 'unknown' {
  if (holder === null) return 'unknown'
  const { claim, pid, hasKernelLock } = holder
  const hasSockets = process.platform === 'linux'
  // A holder without a claim is of an earlier version and answers no challenge, so the verdict cannot be `unknown`. If
  // it uses sockets or the kernel's lock, those keep this process out while it lives. Otherwise only its pid can show
  // that it still runs. COMPAT(data, e996b295)
  if (claim === undefined)
    return hasSockets || hasKernelLock === true || pid === ownHolder.pid || !isRunning(pid)
      ? 'gone'
      : 'running'
  const isSameMount =
    claim.platform === ownHolder.claim.platform &&
    claim.device === ownHolder.claim.device &&
    isSameBoot(claim.bootId, ownHolder.claim.bootId)
  // The holder used another machine, boot or mount, so our locks may not have reached it.
  if (!isSameMount) return 'unknown'
  // Another inode on the same device means that the holder file was copied here from another directory.
  const isCopy = claim.inode !== ownHolder.claim.inode
  // Whether the kernel's lock proves that the holder is gone, because the holder had it and this process has it now.
  // - On Windows, it does.
  // - On POSIX systems, a living process loses the lock if it closes any descriptor of the lock file. So the lock is
  //   proof only if the holder has our own pid, as another thread would. The lock is taken through SQLite
  //   (kernel-lock.ts), which keeps other threads of the process out even after such a loss.
  const wasExcluded =
    hasKernelLock === true &&
    ownHolder.hasKernelLock &&
    (process.platform === 'win32' || pid === ownHolder.pid)
  return isCopy || hasSockets || wasExcluded || !isRunning(pid) ? 'gone' : 'unknown'
}

/** Whether the holder is this process. That happens if another of its threads has the directory open. */
export const isThisProcess = ({
  pid,
  startTime,
  pidNamespace: namespace = pidNamespace(),
}: Holder): boolean => pid === process.pid && startTime === startTimeOf(pid) && namespace === pidNamespace()

export function describeHolder(holder: Holder | null | undefined): string {
  if (holder == null) return 'another process'
  const { pid, host = os.hostname() } = holder
  return host === os.hostname() ? `process ${pid}` : `process ${pid} of ${host}`
}

/** Returns the start time of a process, from /proc. Returns an empty string if the system does not report it. */
function startTimeOf(pid: number): string {
  try {
    const stat = fs.readFileSync(`/proc/${pid}/stat`, 'latin1')
    // The start time is field 22. Field 2 is the program's name in parentheses, which may itself contain spaces and
    // parentheses. So count from field 3, which follows the last ')'.
    return stat.slice(stat.lastIndexOf(')') + 2).split(' ')[19] ?? ''
  } catch {
    return ''
  }
}
