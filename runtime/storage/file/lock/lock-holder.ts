/**
 * The file that identifies the process which has a directory open. Another process reads in it whether the locks of its own
 * machine would have excluded the holder, and whom to name in its error.
 */
import fs from 'node:fs'
import os from 'node:os'

import { retryWhileBusy } from '../../../../engine/helpers/busy-files.ts'
import { bootId, isSameBoot } from '../../../system/boot.ts'
import { isRunning, pidNamespace } from '../../../system/pids.ts'
import { systemPorts } from '../../../system/system-ports.ts'
import { type Disk, FILE_MODE, errorCode, isDiskFull, nodeDisk } from '../disk.ts'

const MAX_BYTES = 4096

export interface Holder {
  readonly pid: number
  /** Clock ticks from boot to the start of the process: distinguishes processes with the same pid. */
  readonly startTime: string
  /** Absent in files of earlier versions, like the fields below. COMPAT(data, b806cff) */
  readonly host?: string
  /** On Linux: the namespace of `pid`. */
  readonly pidNamespace?: string
  /** The process has also taken the kernel's lock on the directory. */
  readonly hasKernelLock?: boolean
  /** Absent if the holder answers no challenges. */
  readonly claim?: Claim
}

/** One use of a directory, and the mount through which its holder sees it. */
export interface Claim {
  readonly id: string
  readonly platform: string
  readonly bootId: string
  readonly device: string
  readonly inode: string
}

export type OwnHolder = Required<Holder>

/** @param directoryId device and inode. */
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

/** A node must be able to start on a full volume: there the file stays empty, or the result is `no-space`. */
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

/** Undefined if the file does not exist. Null if it names no process: it is incomplete, or this user may not read it. */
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
 * What the locks of this machine prove about the holder, once `own` has them. `gone`: it does not use this directory.
 * `unknown`: only a challenge can tell.
 */
export function judgeHolder(holder: Holder | null, own: OwnHolder): 'gone' | 'running' | 'unknown' {
  if (holder === null) return 'unknown'
  const { claim, pid, hasKernelLock } = holder
  const hasSockets = process.platform === 'linux'
  // An earlier version answers no challenge. Without the kernel's lock or sockets, only its pid can show that it runs.
  // COMPAT(data, e996b295)
  if (claim === undefined)
    return hasSockets || hasKernelLock === true || pid === own.pid || !isRunning(pid) ? 'gone' : 'running'
  const isSameMount =
    claim.platform === own.claim.platform &&
    claim.device === own.claim.device &&
    isSameBoot(claim.bootId, own.claim.bootId)
  if (!isSameMount) return 'unknown'
  const isCopy = claim.inode !== own.claim.inode
  // On POSIX systems a process may have lost the kernel's lock, but SQLite still excludes its other threads.
  const wasExcluded =
    hasKernelLock === true && own.hasKernelLock && (process.platform === 'win32' || pid === own.pid)
  return isCopy || hasSockets || wasExcluded || !isRunning(pid) ? 'gone' : 'unknown'
}

/** Whether the holder is this process: another of its threads may have the directory open. */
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

/** Empty if the kernel does not report it. */
function startTimeOf(pid: number): string {
  try {
    const stat = fs.readFileSync(`/proc/${pid}/stat`, 'latin1')
    // The name of the program, in parentheses, may contain anything.
    return stat.slice(stat.lastIndexOf(')') + 2).split(' ')[19] ?? ''
  } catch {
    return ''
  }
}
