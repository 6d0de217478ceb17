/**
 * Listens on a unix socket or a named pipe. When a server closes, Node.js deletes whatever file has its path by then, which
 * may be the socket of another node. This listener deletes only its own.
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
  readonly path: string
  readonly #server: Server
  /** The path that the server was given. On Linux it leads through `#fd`, and so follows the directory if that is moved. */
  #boundPath: string
  #fd: number | undefined
  #id: string | undefined

  private constructor(path: string, server: Server) {
    this.path = this.#boundPath = path
    this.#server = server
  }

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
      // Fails where /proc is not mounted.
      await this.#bind(`/proc/self/fd/${this.#fd}/${basename(this.path)}`).catch(() => undefined)
    }
    if (!this.#server.listening) await this.#bind(this.path)
    if (IS_PIPE) return
    this.#id = await idAt(this.#boundPath)
    await chmod(this.#boundPath, 0o600)
  }

  async #bind(path: string): Promise<void> {
    this.#boundPath = path
    await once(this.#server.listen({ path, exclusive: true }), 'listening')
  }

  /** Whether clients reach this listener at its path. */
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
      // The number of the descriptor must not be reused while the server still has it in its path.
      if (this.#server.listening) this.#server.close()
      if (this.#fd !== undefined) await closeFd(this.#fd)
    }
  }
}

async function idAt(path: string): Promise<string | undefined> {
  const found = await lstat(path, { bigint: true }).catch(() => undefined)
  return found && `${found.dev}:${found.ino}`
}
