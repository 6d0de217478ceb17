/**
 * The program of a disk thread. That is a worker thread which makes a node's urgent file system calls synchronously, so
 * that they do not wait behind the application's work in the thread pool of Node.js. disk-thread.ts starts the thread
 * and sends it one call at a time.
 *
 * The program is a string for two reasons. Bundlers need no second entry point for it. And the thread starts without
 * reading a file, for which the loader of ES modules would have to wait for the thread pool.
 *
 * A call takes three steps:
 * 1. The caller posts the message `[name, ...args]` to `ports[0]`.
 * 2. The caller increments `sent`, a counter in shared memory. The thread sleeps on that counter with `Atomics.wait`,
 *    which wakes it faster than its event loop would.
 * 3. The thread makes the call and posts a `Reply`. It alternates between the two `ports`, so that a series of replies
 *    cannot keep the caller's timers and sockets from running (see the constructor in disk-thread.ts).
 *
 * A write normally needs no message in step 1, because cloning one would cost more than the rest of the call. The
 * caller puts the data into `shared` and the arguments into `writeArguments`, which are both shared memory. So if the
 * thread wakes and finds no message, it makes that write.
 */
import type { FileStats } from '../disk.ts'

/** The calls of a disk thread. Each is synchronous there. */
export interface ThreadCalls {
  open(path: string, flags: number, mode: number): number
  /**
   * Writes the first `length` bytes of `bytes`, or of the shared buffer if `bytes` is absent. Returns the number of
   * bytes written. If `sync` is 1, an fdatasync follows. It is 1 or 0 because `writeArguments` holds only numbers.
   */
  write(fd: number, length: number, position: number, sync: number, bytes?: Uint8Array): number
  /** Reads `length` bytes. Returns fewer only if the file ends before that. */
  read(fd: number, length: number, position: number): Uint8Array
  sync(fd: number): void
  size(fd: number): number
  resize(fd: number, bytes: number): void
  close(fd: number): void
  rename(from: string, to: string): void
  unlink(path: string): void
  stat(path: string): FileStats
  readdir(dir: string): string[]
  syncDir(dir: string): void
  /**
   * Called when a node gives the thread up for reuse. If no other call arrives within `ms`, the thread posts `expired`
   * to its parent. The parent then ends the thread, unless another node has taken it meanwhile.
   */
  expireAfter(ms: number): void
}

/**
 * The answer to a call. A result that is a number is sent as it is, and any other result as `value`. An error is sent
 * as a plain object of its fields, because a cloned `Error` would lose its `code`.
 */
export type Reply = number | { readonly value?: unknown; readonly error?: { message: string } }

export const THREAD_SOURCE: string = `
const fs = require('node:fs')
const { parentPort, receiveMessageOnPort, workerData } = require('node:worker_threads')
const { ports } = workerData
const shared = new Uint8Array(workerData.shared)
const sent = new Int32Array(workerData.sent)
const writeArguments = new Float64Array(workerData.writeArguments)
let idleMs = Infinity
const calls = {
  open: fs.openSync,
  write(fd, length, position, sync, bytes = shared) {
    const written = fs.writeSync(fd, bytes, 0, length, position)
    if (sync) fs.fdatasyncSync(fd)
    return written
  },
  read(fd, length, position) {
    const bytes = new Uint8Array(length)
    let filled = 0
    while (filled < length) {
      const read = fs.readSync(fd, bytes, filled, length - filled, position + filled)
      if (read === 0) break
      filled += read
    }
    return bytes.subarray(0, filled)
  },
  sync: fs.fdatasyncSync,
  size: (fd) => fs.fstatSync(fd).size,
  resize: fs.ftruncateSync,
  close: fs.closeSync,
  rename: fs.renameSync,
  unlink: fs.unlinkSync,
  stat(path) {
    const { dev, ino, size, mtimeNs } = fs.statSync(path, { bigint: true })
    return { dev, ino, size, mtimeNs }
  },
  readdir: (dir) => fs.readdirSync(dir),
  syncDir(dir) {
    const fd = fs.openSync(dir, 'r')
    try {
      fs.fsyncSync(fd)
    } finally {
      fs.closeSync(fd)
    }
  },
  expireAfter(ms) {
    idleMs = ms
  },
}
parentPort.postMessage('ready')
for (let served = 0; ; served = (served + 1) | 0) {
  while (Atomics.load(sent, 0) === served) {
    if (Atomics.wait(sent, 0, served, idleMs) === 'timed-out') parentPort.postMessage('expired')
  }
  idleMs = Infinity
  const [name, ...args] = receiveMessageOnPort(ports[0])?.message ?? ['write', ...writeArguments]
  let reply
  try {
    const value = calls[name](...args)
    reply = typeof value === 'number' ? value : { value }
  } catch ({ message, code, errno, syscall, path }) {
    reply = { error: { message, code, errno, syscall, path } }
  }
  ports[served & 1].postMessage(reply)
}
`
