/**
 * A second lock beside the kernel's, which a process loses when it reads the locked file, as a backup of its own directory does.
 * It is also the only lock of earlier versions, so that they and this one exclude each other. COMPAT(data, b806cff)
 *
 * On Linux: an abstract socket named after the directory's device and inode, and a socket in the directory, which is also
 * visible to processes in other network namespaces. Other systems have neither, and rely on file-claim.ts.
 */
import fs from 'node:fs'
import { createServer, type Server } from 'node:net'
import { join } from 'node:path'

import { isForbidden } from '../../../system/permission.ts'
import { closeKeepingFile, isListening } from '../../../system/local-socket.ts'
import { errorCode, isOutOfDescriptors, statFile } from '../disk.ts'
import { type LockFiles, temporary } from '../layout.ts'

/** Error codes of connecting to a socket on which no process listens. */
const NOT_LISTENING: readonly unknown[] = ['ECONNREFUSED', 'ENOENT']

export interface SocketLock {
  /**
   * False if the socket in the directory was deleted, or replaced by a node of an earlier version that started at the
   * same time. COMPAT(data, b806cff)
   */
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
 * Returns undefined if the directory is in use. Rejects with `EACCES` if the socket in it belongs to another user.
 *
 * @param key identifies the directory on this machine.
 * @param fd a descriptor of the directory, which stays open until the lock is released.
 */
export async function takeSocketLock(
  key: string,
  dir: string,
  files: LockFiles,
  fd: number | undefined,
): Promise<SocketLock | undefined> {
  if (process.platform !== 'linux') return WITHOUT_SOCKET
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
  } catch (error) {
    // The path through the descriptor means nothing to the user.
    throw isForbidden(error) ? Object.assign(error as Error, { path: join(dir, files.socket!) }) : error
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
    // Not `once`: a failed `accept` also emits `error`, which ends the process if nothing listens.
    server.on('error', (error) => {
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

/**
 * After a process was killed, the kernel refuses the connection. A missing permission or descriptor says nothing about the
 * owner, and is thrown. Any other error leaves the socket to its owner.
 */
function mayBeListening(error: unknown): boolean {
  if (isOutOfDescriptors(error) || isForbidden(error)) throw error
  return !NOT_LISTENING.includes(errorCode(error))
}
