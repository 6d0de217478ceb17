/** The file that identifies the process which has a directory open, for the error message in other processes. */
import fs from 'node:fs'
import os from 'node:os'

import { pidNamespace } from '../../../system/pids.ts'
import { errorCode, isDiskFull } from '../disk.ts'

export interface Holder {
  readonly pid: number
  /** Clock ticks from boot to the start of the process: distinguishes processes with the same pid. */
  readonly startTime: string
  /** Absent in files of earlier versions, like the fields below. */
  readonly host?: string
  /** On Linux: the namespace of `pid`. */
  readonly pidNamespace?: string
  /** The process has also taken the kernel's lock on the directory. */
  readonly hasKernelLock?: boolean
}

export async function writeHolder(path: string, hasKernelLock: boolean): Promise<void> {
  const holder: Holder = {
    pid: process.pid,
    startTime: startTimeOf(process.pid),
    host: os.hostname(),
    pidNamespace: pidNamespace(),
    hasKernelLock,
  }
  // Not through a temporary file: a node of an earlier version that starts at the same time uses the same name for that.
  await fs.promises.rm(path, { force: true })
  try {
    await fs.promises.writeFile(path, `${JSON.stringify(holder)}\n`, { mode: 0o600 })
  } catch (error) {
    // A node must be able to start on a full volume.
    if (!isDiskFull(error)) throw error
  }
}

/** Undefined if the file does not exist or is incomplete. */
export async function readHolder(path: string): Promise<Holder | undefined> {
  try {
    const holder = JSON.parse(await fs.promises.readFile(path, 'utf8')) as Partial<Holder> | null
    return typeof holder?.pid === 'number' ? (holder as Holder) : undefined
  } catch (error) {
    if (errorCode(error) === 'ENOENT' || error instanceof SyntaxError) return undefined
    throw error
  }
}

/** Whether the holder is this process: another of its threads may have the directory open. */
export const isThisProcess = ({
  pid,
  startTime,
  pidNamespace: namespace = pidNamespace(),
}: Holder): boolean => pid === process.pid && startTime === startTimeOf(pid) && namespace === pidNamespace()

export function describeHolder(holder: Holder | undefined): string {
  if (holder === undefined) return 'another process'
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
