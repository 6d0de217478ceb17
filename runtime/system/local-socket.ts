/** Unix sockets and named pipes: what the client, the server and the directory lock share. */
import { once } from 'node:events'
import { lstat, rename } from 'node:fs/promises'
import { type OnReadOpts, type Server, Socket, createConnection, createServer } from 'node:net'

/** Whether sockets use `onread`. Other runtimes lack it or imitate it, and Windows may keep the buffer during a read. */
const SHARES_BUFFER =
  process.platform !== 'win32' && !('deno' in process.versions) && !('bun' in process.versions)
/** All sockets of this thread read into it. */
let readBuffer: Buffer | undefined

/**
 * The option with which a socket emits `data` as usual, at a lower cost. Without it, Node.js allocates 64 KiB for each read,
 * and schedules a tick after it: a tenth of a small call.
 */
function readsOf(socketOf: () => Socket): { readonly onread?: OnReadOpts } {
  if (!SHARES_BUFFER) return {}
  const buffer = (readBuffer ??= Buffer.allocUnsafeSlow(64 * 1024))
  const callback = (bytes: number): boolean => {
    const socket = socketOf()
    const chunk = Buffer.allocUnsafe(bytes)
    buffer.copy(chunk, 0, 0, bytes)
    if (socket.readableFlowing !== true || socket.readableLength > 0) return socket.push(chunk)
    socket.emit('data', chunk)
    return true
  }
  return { onread: { buffer, callback } }
}

/** A server for a path, whose sockets read like those of `dialPath`. */
export function localServer(accept: (socket: Socket) => void): Server {
  if (!SHARES_BUFFER) return createServer(accept)
  // A server has no option `onread`, so the handle moves to a new socket before its first read.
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
