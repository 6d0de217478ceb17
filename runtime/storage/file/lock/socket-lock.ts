/**
 * A second lock on a directory, beside the kernel's lock on a file (kernel-lock.ts). It is needed because a process
 * loses the kernel's lock when it opens and closes the locked file, for example while it backs up its own directory. It
 * also keeps out earlier versions of Concord that take no kernel lock. On Linux, they rely on these sockets alone.
 * COMPAT(data, b806cff)
 *
 * Only one process can listen at a socket's address, so listening works as a lock. On Linux, there are two sockets:
 *
 * - An abstract socket, which has a name but no file, and vanishes with its process. The name contains the directory's
 *   device and inode. Processes in other network namespaces, such as other containers, cannot see this socket.
 * - A socket file in the directory, which those processes can see. The file remains if its process is killed, so the
 *   next process has to check that nobody listens there, and replace it. The directories of plugins have no such file.
 *
 * Other systems get neither socket, and rely on file-claim.ts instead.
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
   * Returns false if the socket file was deleted or replaced. A node of an earlier version can replace it if both nodes
   * start at the same time. COMPAT(data, b806cff)
   */
  isHeld(): Promise<boolean>
  /** Creates the socket file again if necessary. Returns false if another process listens there. */
  retake(): Promise<boolean>
  release(): Promise<void>
}

/** Stands in where no socket is used. It always counts as held. */
const WITHOUT_SOCKET: SocketLock = {
  isHeld: async () => true,
  retake: async () => true,
  release: async () => {},
}

/**
 * Takes the abstract socket, and then the socket file. Returns undefined if the directory is in use. Rejects with
 * `EACCES` if the socket file belongs to another user.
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
  // Reach the directory through its descriptor. That path fits into the 107 bytes that are allowed for a socket's path,
  // and stays valid if the directory is moved.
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
    // Put the real path into a permission error, because the path under /proc means nothing to the user.
    throw isForbidden(error) ? Object.assign(error as Error, { path: join(dir, files.socket!) }) : error
  } finally {
    if (!isTaken) await release()
  }
  return isTaken ? { ...local, release } : undefined
}

/** Returns the lock for the socket file at `path`. The lock is not taken yet: the first `retake` creates the socket. */
function socketFile(path: string): SocketLock {
  // Undefined while the socket is not taken. Null if no socket can be created here, which counts as held.
  let server: Server | null | undefined
  // The device and inode of our socket file. If the path leads to another file, our socket has been replaced.
  let id: string | undefined
  const isHeld = async (): Promise<boolean> =>
    server === null || (id !== undefined && (await statFile(path))?.id === id)
  const release = async (): Promise<void> => {
    const old = server
    if (old === undefined) return
    // Closing a server deletes the file at its path. If that file is no longer ours, it has to be kept.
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
 * Listens at `path`, after removing any socket file that an ended process has left there. Like `listen`, returns
 * undefined if the path is in use, and null if such sockets are not supported.
 *
 * The old file is not simply deleted, because another process may have put its own socket there since the first check.
 * Instead the file is renamed and checked again. If a process listens on it after all, it is renamed back.
 */
async function replaceSocket(path: string): Promise<Server | null | undefined> {
  if (await isListening(path, mayBeListening)) return undefined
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
 * Listens at `path`, with a server that does not keep the process alive. Resolves with undefined if the path is in use,
 * and rejects if no file descriptor is free. Any other error is taken to mean that the system does not support such
 * sockets, and the result is then null.
 */
function listen(path: string): Promise<Server | null | undefined> {
  return new Promise((resolve, reject) => {
    const server = createServer((socket) => socket.destroy())
    // Use `on` and not `once`, because a failed `accept` can emit `error` later. Without a listener, that event would
    // end the process.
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
 * Decides from the error of a failed connection whether a process may still listen on the socket:
 *
 * - The file is missing, or the connection is refused, as it is after the owner was killed: returns false.
 * - This process lacks a permission or a free descriptor: throws the error, which says nothing about the owner.
 * - Any other error: returns true, so the owner is assumed to be alive.
 */
function mayBeListening(error: unknown): boolean {
  if (isOutOfDescriptors(error) || isForbidden(error)) throw error
  return !NOT_LISTENING.includes(errorCode(error))
}
