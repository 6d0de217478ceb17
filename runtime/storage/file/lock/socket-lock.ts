/**
 * A second lock beside the kernel's, which a process loses when it reads the locked file, as a backup of its own directory does.
 * It is also the only lock of earlier versions, so that they and this one exclude each other.
 *
 * On Linux: an abstract socket named after the directory's device and inode, and a socket in the directory, which is also
 * visible to processes in other network namespaces. Elsewhere: the process named in the lock file is running.
 */
import { execFile } from 'node:child_process'
import fs from 'node:fs'
import { createServer, type Server } from 'node:net'
import { join } from 'node:path'
import { promisify } from 'node:util'

import { closeKeepingFile, isListening } from '../../../system/local-socket.ts'
import { isRunning } from '../../../system/pids.ts'
import { errorCode, isOutOfDescriptors, statFile } from '../disk.ts'
import { DATA_LOCK, type LockFiles, temporary } from '../layout.ts'
import { readHolder } from './lock-holder.ts'

const PS_TIMEOUT_MS = 10_000
/** Error codes of connecting to a socket on which no process listens. */
const NOT_LISTENING: readonly unknown[] = ['ECONNREFUSED', 'ENOENT']
/** `ps` has a resolution of 1 s, and some file systems one of 2 s. */
const TOLERANCE_MS = 3000

export interface SocketLock {
  /** False if the socket in the directory was deleted, or replaced by a node of an earlier version that started at the same time. */
  isHeld(): Promise<boolean>
  /** Creates that socket again if necessary. False if another process listens there. */
  retake(): Promise<boolean>
  release(): Promise<void>
}

const WITHOUT_SOCKET: SocketLock = {
  isHeld: async () => true,
  retake: async () => true,
  release: async () => {},
}

/**
 * Returns undefined if the directory is in use.
 *
 * @param key identifies the directory on this machine.
 * @param fd a descriptor of the directory, which stays open until the lock is released.
 */
export async function takeSocketLock(
  dir: string,
  key: string,
  files: LockFiles,
  fd: number | undefined,
): Promise<SocketLock | undefined> {
  if (process.platform !== 'linux') return (await isInUse(dir, files)) ? undefined : WITHOUT_SOCKET
  const abstract = await listen(`\0concord-kv/${key}`)
  if (abstract === undefined) return undefined
  // Through a descriptor, because the path of a socket is limited to 107 bytes, and the directory may be moved.
  const local =
    files.socket === undefined ? WITHOUT_SOCKET : socketFile(`/proc/self/fd/${fd}/${files.socket}`)
  const release = async (): Promise<void> => {
    try {
      await local.release()
    } finally {
      await closeServer(abstract)
    }
  }
  let isTaken = false
  try {
    isTaken = await local.retake()
  } finally {
    if (!isTaken) await release()
  }
  return isTaken ? { ...local, release } : undefined
}

/** The socket in the directory, which exists from the first `retake` on. */
function socketFile(path: string): SocketLock {
  let server: Server | null | undefined
  let id: string | undefined
  const isHeld = async (): Promise<boolean> =>
    server === null || (id !== undefined && (await statFile(path))?.id === id)
  const release = async (): Promise<void> => {
    const old = server
    if (old === undefined) return
    await ((await isHeld()) ? closeServer(old) : closeKeepingFile(path, () => closeServer(old)))
    server = id = undefined
  }
  const retake = async (): Promise<boolean> => {
    if (await isHeld()) return true
    await release()
    server = await replaceSocket(path)
    if (server === undefined) return false
    if (server !== null) id = (await statFile(path))?.id
    return true
  }
  return { isHeld, retake, release }
}

/**
 * Replaces the socket of a process that has ended. The old socket is renamed first and checked again: another process may
 * have started to listen after the first check.
 */
async function replaceSocket(path: string): Promise<Server | null | undefined> {
  if (await isListening(path, mayBeListening)) return undefined
  // Node.js 22.18 reports a denied asynchronous rename twice, once as an unhandled rejection.
  if (process.permission !== undefined && !process.permission.has('fs.write', path))
    throw Object.assign(new Error(`no permission to write ${path}`), { code: 'ERR_ACCESS_DENIED' })
  const aside = temporary(path)
  try {
    await fs.promises.rename(path, aside)
  } catch (error) {
    if (errorCode(error) !== 'ENOENT') throw error
    return listen(path)
  }
  if (await isListening(aside, mayBeListening)) {
    await fs.promises.rename(aside, path)
    return undefined
  }
  await fs.promises.rm(aside, { force: true })
  return listen(path)
}

/**
 * Undefined: another process uses the path. Null: the system does not support such sockets. The server does not keep the
 * process alive.
 */
function listen(path: string): Promise<Server | null | undefined> {
  return new Promise((resolve, reject) => {
    const server = createServer((socket) => socket.destroy())
    server.once('error', (error) => {
      if (isOutOfDescriptors(error)) reject(error)
      else resolve(errorCode(error) === 'EADDRINUSE' ? undefined : null)
    })
    server.listen({ path, exclusive: true }, () => resolve(server.unref()))
  })
}

function closeServer(server: Server | null): Promise<void> {
  return new Promise((resolve) => {
    if (server === null) resolve()
    else server.close(() => resolve())
  })
}

/** After a process was killed, the kernel refuses the connection. Any other error leaves the socket to its owner. */
function mayBeListening(error: unknown): boolean {
  if (isOutOfDescriptors(error)) throw error
  return !NOT_LISTENING.includes(errorCode(error))
}

/**
 * Whether the process that the lock file names still runs. A process that started after the file was written is another one
 * with the same pid.
 *
 * It may have lost the kernel's lock: on POSIX systems this happens when it closes any descriptor of that file, as an
 * application does that copies the directory of its own node. Such a process is only respected if its age is known.
 */
export async function isInUse(dir: string, files = DATA_LOCK): Promise<boolean> {
  const path = join(dir, files.holder)
  const holder = await readHolder(path)
  if (holder === undefined || holder.pid === process.pid) return false
  const hadKernelLock = holder.hasKernelLock === true
  if ((hadKernelLock && process.platform === 'win32') || !isRunning(holder.pid)) return false
  const ageMs = await ageOfProcess(holder.pid)
  return ageMs === undefined ? !hadKernelLock : ageMs + TOLERANCE_MS > (await ageOfFile(path))
}

/** Measured with the clock of the file system. */
async function ageOfFile(path: string): Promise<number> {
  const young = temporary(path)
  await fs.promises.writeFile(young, '')
  const [{ mtimeMs: nowMs }, { mtimeMs }] = await Promise.all([
    fs.promises.stat(young),
    fs.promises.stat(path),
  ])
  await fs.promises.rm(young)
  return nowMs - mtimeMs
}

/** How long another process has been running, in ms; undefined if the system does not report it. */
async function ageOfProcess(pid: number): Promise<number | undefined> {
  const script = `((Get-Date) - (Get-Process -Id ${pid}).StartTime).ToString()`
  const run = promisify(execFile)
  try {
    const { stdout } =
      process.platform === 'win32'
        ? await run('powershell', ['-NoProfile', '-Command', script], { timeout: PS_TIMEOUT_MS })
        : await run('ps', ['-o', 'etime=', '-p', String(pid)], { timeout: PS_TIMEOUT_MS })
    return parseDuration(stdout)
  } catch {
    return undefined
  }
}

/** In ms. `ps` writes `[[days-]hours:]minutes:seconds`, .NET `[days.]hours:minutes:seconds[.fraction]`. */
export function parseDuration(text: string): number | undefined {
  const match = /^(?:(?:(\d+)[-.])?(\d+):)?(\d+):(\d+)(?:\.\d+)?$/.exec(text.trim())
  if (match === null) return undefined
  const [days = 0, hours = 0, minutes = 0, seconds = 0] = match.slice(1).map((part) => Number(part ?? 0))
  return (((days * 24 + hours) * 60 + minutes) * 60 + seconds) * 1000
}
