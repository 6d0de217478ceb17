/**
 * The program of a disk thread. It is a string, so that bundlers need no second entry point, and the thread starts without
 * reading a file: the loader of ES modules would wait for the thread pool. It waits for calls on a counter in shared
 * memory, which wakes it faster than its event loop would. A call without a message is a write whose arguments are in shared
 * memory, too: cloning a message would cost more than the rest of the call.
 */
import type { FileStats } from '../disk.ts'

/** The calls of a disk thread. Each is synchronous there. */
export interface ThreadCalls {
  open(path: string, flags: number, mode: number): number
  /** Writes the first `length` bytes of `bytes`; without `bytes`, those of the shared buffer. `sync`: 1 or 0. */
  write(fd: number, length: number, position: number, sync: number, bytes?: Uint8Array): number
  /** Fewer bytes only at the end of the file. */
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
  /** Posts `expired` to the parent port, unless another call arrives within `ms`. */
  expireAfter(ms: number): void
}

/** The result of a call, or the fields of its error: a cloned `Error` would lose its `code`. */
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
