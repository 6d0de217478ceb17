/**
 * Helpers for local sockets, which are Unix sockets or, on Windows, named pipes. Processes on one machine use them to
 * call a node, and the lock of a data directory uses them too.
 *
 * The helpers work around three habits of Node.js:
 *
 * - It allocates a large buffer for each read. The sockets of `localServer` and `dialPath` share one buffer instead.
 * - It drops unread data when a write fails. `ignoreFailedWrites` keeps that data.
 * - It deletes the file at a server's path when the server closes, even if the file now belongs to another process.
 *   `closeKeepingFile` protects that file.
 */
import { once } from 'node:events'
import { lstat, rename } from 'node:fs/promises'
import { type OnReadOpts, type Server, Socket, createConnection, createServer } from 'node:net'

/**
 * Whether sockets read into one shared buffer, through the option `onread` of Node.js. Deno and Bun lack that option or
 * only imitate it. Windows may hold on to the buffer while a read is pending, so sockets cannot share it there.
 */
const SHARES_BUFFER =
  process.platform !== 'win32' && !('deno' in process.versions) && !('bun' in process.versions)
/** The buffer that the sockets of this thread share. Each chunk is copied out of it before the next read. */
let readBuffer: Buffer | undefined

/**
 * Returns the socket option that makes a socket read into the shared buffer, and still emit `data` as usual. Without
 * the option, Node.js allocates 64 KiB for each read and schedules a tick after it. That is a tenth of the cost of a
 * small call to the node.
 *
 * @param socketOf returns the socket, which does not exist yet when its options are built.
 */
function readsOf(socketOf: () => Socket): { readonly onread?: OnReadOpts } {
  if (!SHARES_BUFFER) return {}
  const buffer = (readBuffer ??= Buffer.allocUnsafeSlow(64 * 1024))
  const callback = (bytes: number): boolean => {
    const socket = socketOf()
    const chunk = Buffer.allocUnsafe(bytes)
    buffer.copy(chunk, 0, 0, bytes)
    // If the stream is not flowing, or still holds earlier chunks, queue this chunk. `push` returns false when the
    // queue is full, which stops the reading.
    if (socket.readableFlowing !== true || socket.readableLength > 0) return socket.push(chunk)
    // Nothing is queued, so the chunk can bypass the queue.
    socket.emit('data', chunk)
    return true
  }
  return { onread: { buffer, callback } }
}

/**
 * Creates a server whose accepted sockets read into the shared buffer where that is possible. It does not listen yet.
 */
export function localServer(accept: (socket: Socket) => void): Server {
  if (!SHARES_BUFFER) return createServer(accept)
  // `createServer` has no option `onread`, but `new Socket` has. So accept each connection paused, take its native
  // handle away before anything is read, and wrap the handle in a new socket. If the internals of Node.js do not look
  // as expected, use the accepted socket as it is.
  return createServer({ pauseOnConnect: true }, (accepted) => {
    /* oxlint-disable no-underscore-dangle -- Node.js has no public name for the handle */
    const owner = accepted as { _handle?: { readonly useUserBuffer?: unknown } | null }
    const handle = owner._handle
    if (typeof handle?.useUserBuffer !== 'function') return accept(accepted.resume())
    owner._handle = null
    /* oxlint-enable no-underscore-dangle */
    accepted.destroy()
    const options = { handle, readable: true, writable: true, ...readsOf(() => socket) }
    const socket: Socket = new Socket(options as object)
    accept(socket)
  })
}

/** Connects to a path. Rejects with the error of the system. */
export async function dialPath(path: string): Promise<Socket> {
  const socket: Socket = createConnection({ path, ...readsOf(() => socket) })
  await once(socket, 'connect')
  return socket
}

/**
 * Makes a socket ignore `EPIPE`, the error of a write to a peer that has closed. Normally Node.js destroys a socket
 * when a write fails, and drops the data that has arrived but is not read yet. That data may be the peer's last
 * answers. With this change, the socket ends only when its reading side does.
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
 * Closes a server whose socket file has been deleted, or replaced by that of another process. When a server closes,
 * Node.js deletes whatever file is at its path. So that file is renamed first, and gets its name back after `close`.
 */
export async function closeKeepingFile(path: string, close: () => unknown): Promise<void> {
  const aside = `${path}.tmp`
  const exists = (await lstat(path).catch(() => undefined)) !== undefined
  if (exists) await rename(path, aside)
  await close()
  if (exists) await rename(aside, path)
}
