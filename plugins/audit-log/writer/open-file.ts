/**
 * The current file of the log. It never contains part of a batch: if a write fails, the file is truncated to its
 * previous size.
 *
 * After a failed fsync the kernel marks the unwritten pages as clean, so a second fsync succeeds without writing them. The
 * bytes since the last successful fsync are therefore written again before each further attempt.
 */
import {
  closeSync,
  fdatasyncSync,
  fstatSync,
  fsyncSync,
  ftruncateSync,
  mkdirSync,
  openSync,
  readSync,
  statSync,
  unlinkSync,
  writeSync,
} from 'node:fs'
import { dirname } from 'node:path'
import * as zlib from 'node:zlib'
import { endOf, fileOf, isMissing, type LogFile, withDescriptor } from '../files.ts'

export type WriteSync = typeof writeSync

const CHUNK_BYTES = 256 * 1024

export class OpenFile {
  readonly file: LogFile
  /** Entries from this time on (milliseconds since 1970) belong in another file. */
  readonly endsMs: number
  readonly #fd: number
  readonly #writeSync: WriteSync
  #bytes: number
  /** Size of the file at the last successful fsync, and the CRC-32 of the bytes after that. */
  #syncedBytes: number
  #unsyncedCrc = 0
  #isInDoubt = false
  /** Whether the file may end with part of a batch. */
  #isTorn = false

  private constructor(file: LogFile, fd: number, bytes: number, write: WriteSync) {
    this.file = file
    this.endsMs = endOf(file.day)
    this.#fd = fd
    this.#bytes = this.#syncedBytes = bytes
    this.#writeSync = write
  }

  /** Continues a file after its first `bytes`, and truncates the rest. */
  static continue(file: LogFile, bytes: number, write: WriteSync): OpenFile {
    const fd = openSync(file.path, 'a')
    try {
      if (fstatSync(fd).size > bytes) truncate(file.path, fd, bytes)
    } catch (error) {
      closeSync(fd)
      throw error
    }
    return new OpenFile(file, fd, bytes, write)
  }

  /** Creates the next file of that day. */
  static create(dir: string, day: string, last: LogFile | undefined, write: WriteSync): OpenFile {
    for (let number = last?.day === day ? last.number + 1 : 1; ; number++) {
      const file = fileOf(dir, day, number)
      const fd = openNew(file.path)
      if (fd === undefined) continue
      try {
        syncDirectory(dir)
      } catch (error) {
        // The next attempt may come within a second, and would otherwise leave another file and descriptor behind.
        closeSync(fd)
        unlinkSync(file.path)
        throw error
      }
      return new OpenFile(file, fd, 0, write)
    }
  }

  get bytes(): number {
    return this.#bytes
  }

  /** Whether everything written has been synced to disk. */
  get isSynced(): boolean {
    return this.#syncedBytes === this.#bytes
  }

  /** Whether the last fsync has failed. */
  get isInDoubt(): boolean {
    return this.#isInDoubt
  }

  /** Whether the file is still in its place, and no other process has changed its size. */
  get isOwn(): boolean {
    if (inodeAt(this.file.path) !== fstatSync(this.#fd).ino) return false
    this.#removeTorn()
    return fstatSync(this.#fd).size === this.#bytes
  }

  write(bytes: Buffer): void {
    try {
      let written = 0
      while (written < bytes.length)
        written += this.#writeSync(this.#fd, bytes, written, bytes.length - written)
    } catch (error) {
      this.#isTorn = true
      this.#removeTorn()
      throw error
    }
    this.#bytes += bytes.length
    this.#unsyncedCrc = zlib.crc32(bytes, this.#unsyncedCrc)
  }

  /** If this fails, it is tried again before the next write. */
  #removeTorn(): void {
    if (!this.#isTorn) return
    truncate(this.file.path, this.#fd, this.#bytes)
    this.#isTorn = false
  }

  sync(): void {
    if (this.isSynced) return
    if (this.#isInDoubt) reopened(this.file.path, this.#fd, (fd) => this.#rewrite(fd))
    this.#isInDoubt = true
    fdatasyncSync(this.#fd)
    this.#isInDoubt = false
    this.#syncedBytes = this.#bytes
    this.#unsyncedCrc = 0
  }

  /** If the kernel has dropped the pages by now, the file is truncated to its durable part, and `isOwn` becomes false. */
  #rewrite(fd: number): void {
    const buffer = Buffer.allocUnsafe(CHUNK_BYTES)
    let crc = 0
    for (let at = this.#syncedBytes; at < this.#bytes;) {
      const read = readSync(fd, buffer, 0, Math.min(CHUNK_BYTES, this.#bytes - at), at)
      const written = writeSync(fd, buffer, 0, read, at)
      if (written === 0) break
      crc = zlib.crc32(buffer.subarray(0, written), crc)
      at += written
    }
    if (crc === this.#unsyncedCrc) return
    if (fstatSync(fd).size > this.#syncedBytes) ftruncateSync(fd, this.#syncedBytes)
    throw new Error(`${this.file.path} has lost the entries whose fsync failed`)
  }

  close(): void {
    try {
      this.#removeTorn()
      this.sync()
    } finally {
      closeSync(this.#fd)
    }
  }
}

function inodeAt(path: string): number | undefined {
  try {
    return statSync(path).ino
  } catch (error) {
    if (isMissing(error)) return undefined
    throw error
  }
}

/** Calls `use` with a second descriptor of the same file, which is not restricted to appending. */
function reopened(path: string, appending: number, use: (fd: number) => void): void {
  withDescriptor(path, 'r+', (fd) => {
    if (fstatSync(fd).ino !== fstatSync(appending).ino) throw new Error(`${path} was replaced`)
    use(fd)
  })
}

function truncate(path: string, appending: number, bytes: number): void {
  try {
    ftruncateSync(appending, bytes)
  } catch (error) {
    // Windows does not truncate through a descriptor that was opened for appending.
    if ((error as NodeJS.ErrnoException).code !== 'EPERM') throw error
    reopened(path, appending, (fd) => ftruncateSync(fd, bytes))
  }
}

/** Undefined if the file already exists. */
function openNew(path: string): number | undefined {
  try {
    return openSync(path, 'ax', 0o600)
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'EEXIST') throw error
    return undefined
  }
}

/** Makes new and removed names survive a power failure, without loading core. Windows does not support this. */
export function syncDirectory(dir: string): void {
  if (process.platform === 'win32') return
  withDescriptor(dir, 'r', fsyncSync)
}

/**
 * Creates the directory of the log. Like `makeDirectory` for plugins, but synchronous, and without loading core in the
 * writer thread.
 *
 * It creates one level at a time: the option `recursive` of Node.js loops forever where no directory can be created, as in /proc.
 */
export function makeLogDirectory(dir: string): void {
  if (isDirectory(dir)) return
  const parent = dirname(dir)
  if (parent !== dir) makeLogDirectory(parent)
  try {
    mkdirSync(dir, { mode: 0o700 })
  } catch (error) {
    // Another process may have created it first.
    if (!isDirectory(dir)) throw error
  }
}

function isDirectory(path: string): boolean {
  try {
    return statSync(path).isDirectory()
  } catch {
    return false
  }
}
