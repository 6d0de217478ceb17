/**
 * Listens on a Unix socket or a named pipe, and takes care not to delete another node's socket when it closes.
 *
 * When a server closes, Node.js deletes whatever file is at the server's path by then. Suppose that a node's directory
 * is moved or deleted while the node runs, and that a second node starts at the same path. Closing the first node would
 * then delete the socket of the second. Two measures prevent that:
 *
 * - On Linux, the listener keeps the directory open, and listens at `/proc/self/fd/<descriptor>/<name>`. That path
 *   keeps leading to the original directory, even if the directory is moved.
 * - The listener remembers the device and inode of its socket file. If another file is at the path when it closes, it
 *   renames that file for a moment, so that Node.js does not find it.
 *
 * A named pipe on Windows is not a file, and needs neither measure.
 */
import { once } from 'node:events'
import fs from 'node:fs'
import { chmod, lstat } from 'node:fs/promises'
import type { Server, Socket } from 'node:net'
import { basename, dirname } from 'node:path'
import { promisify } from 'node:util'
import { closeKeepingFile, localServer } from '../system/local-socket.ts'

const openFd = promisify(fs.open)
const closeFd = promisify(fs.close)
const IS_PIPE = process.platform === 'win32'

export class SocketListener {
  /** The path at which clients connect. */
  readonly path: string
  readonly #server: Server
  /** The path that was passed to `listen`. On Linux it normally leads through `#fd`, and otherwise it equals `path`. */
  #boundPath: string
  /** The descriptor of the socket's directory. Linux only. */
  #fd: number | undefined
  /** The device and inode of this listener's socket file. */
  #id: string | undefined

  private constructor(path: string, server: Server) {
    this.path = this.#boundPath = path
    this.#server = server
  }

  /**
   * Starts listening, without keeping the process alive. Rejects if that fails. Later errors of the server go to
   * `failed`.
   */
  static async open(
    path: string,
    accept: (socket: Socket) => void,
    failed: (error: Error) => void,
  ): Promise<SocketListener> {
    const listener = new SocketListener(path, localServer(accept).unref())
    try {
      await listener.#listen()
    } catch (error) {
      await listener.close()
      throw error
    }
    listener.#server.on('error', failed)
    return listener
  }

  async #listen(): Promise<void> {
    if (process.platform === 'linux') {
      this.#fd = await openFd(dirname(this.path), fs.constants.O_RDONLY)
      // This fails where /proc is not mounted. The plain path is then used below.
      await this.#bind(`/proc/self/fd/${this.#fd}/${basename(this.path)}`).catch(() => undefined)
    }
    if (!this.#server.listening) await this.#bind(this.path)
    if (IS_PIPE) return
    this.#id = await idAt(this.#boundPath)
    // Let only our own user connect.
    await chmod(this.#boundPath, 0o600)
  }

  async #bind(path: string): Promise<void> {
    this.#boundPath = path
    await once(this.#server.listen({ path, exclusive: true }), 'listening')
  }

  /** Whether clients still reach this listener at `path`. False if the socket file was deleted, moved or replaced. */
  async isInPlace(): Promise<boolean> {
    return IS_PIPE || (await idAt(this.path)) === this.#id
  }

  /** Accepts no more connections, and does not wait for the open ones. */
  async close(): Promise<void> {
    const path = this.#boundPath
    try {
      const isReplaced = this.#id !== undefined && (await idAt(path)) !== this.#id
      if (isReplaced) await closeKeepingFile(path, () => this.#server.close())
    } finally {
      // Close the server before the descriptor. The server's path contains the descriptor's number. If that number were
      // reused first, Node.js could delete a file in another directory.
      if (this.#server.listening) this.#server.close()
      if (this.#fd !== undefined) await closeFd(this.#fd)
    }
  }
}

/** Identifies the file at `path` by its device and inode. Undefined if the file cannot be found. */
async function idAt(path: string): Promise<string | undefined> {
  const stats = await lstat(path, { bigint: true }).catch(() => undefined)
  return stats && `${stats.dev}:${stats.ino}`
}
