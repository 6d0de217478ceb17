/** Unix sockets and named pipes: what the client, the server and the directory lock share. */
import { lstat, rename } from 'node:fs/promises'
import { type Socket, createConnection } from 'node:net'

/** Connects to a path. Rejects with the error of the system. */
export function dialPath(path: string): Promise<Socket> {
  return new Promise((resolve, reject) => {
    const socket = createConnection(path)
    socket.once('error', reject)
    socket.once('connect', () => {
      socket.off('error', reject)
      resolve(socket)
    })
  })
}

/**
 * Node.js destroys a socket when a write fails, together with the data that has arrived and is not read yet. This socket
 * ends by its reading side instead, so that the last answers of a peer that has closed are not lost.
 */
export function ignoreFailedWrites(socket: Socket): Socket {
  /* oxlint-disable no-underscore-dangle -- the interface of Node.js for implementing a stream */
  const write = socket._write.bind(socket)
  const writev = socket._writev!.bind(socket)
  const ignoring = (done: (error?: Error | null) => void) => (error?: NodeJS.ErrnoException | null) =>
    done(error?.code === 'EPIPE' ? null : error)
  socket._write = (chunk, encoding, done) => write(chunk, encoding, ignoring(done))
  socket._writev = (chunks, done) => writev(chunks, ignoring(done))
  /* oxlint-enable no-underscore-dangle */
  return socket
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
