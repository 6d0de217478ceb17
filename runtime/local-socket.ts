/** Unix sockets and named pipes: what the client, the server and the directory lock share. */
import { lstat, rename } from 'node:fs/promises'
import { type Socket, connect } from 'node:net'

/** Connects to a path. Rejects with the error of the system. */
export function dialPath(path: string): Promise<Socket> {
  return new Promise((resolve, reject) => {
    const socket = connect(path)
    socket.once('error', reject)
    socket.once('connect', () => {
      socket.off('error', reject)
      resolve(socket)
    })
  })
}

/** Whether a process listens at the path. `onError` decides what a failure to connect means. */
export const isListening = (path: string, onError: (error: unknown) => boolean): Promise<boolean> =>
  dialPath(path).then((socket) => {
    socket.destroy()
    return true
  }, onError)

/**
 * Closes a server whose path no longer leads to its own socket. Node.js deletes whatever file has that path, so the socket
 * of another process is moved aside until `close` has returned.
 */
export async function closeKeepingFile(path: string, close: () => unknown): Promise<void> {
  const aside = `${path}.tmp`
  const exists = (await lstat(path).catch(() => undefined)) !== undefined
  if (exists) await rename(path, aside)
  await close()
  if (exists) await rename(aside, path)
}
