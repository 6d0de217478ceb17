/**
 * Appends to the current file of the audit log, and keeps that file intact when the disk fails. It handles two
 * failures:
 *
 * - A write may stop halfway, for example on a full disk. The file is then truncated to its previous size, so that it
 *   does not end with a partial line.
 * - An fsync may fail. The kernel then marks the unwritten pages as clean, so a second fsync would succeed without
 *   writing them. Before each further attempt, the bytes since the last successful fsync are therefore read back and
 *   written again. A checksum shows whether the bytes that were read back are still the right ones.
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
  /** The end of the file's day (UTC), in milliseconds since 1970. Entries from then on belong in another file. */
  readonly endsMs: number
  readonly #fd: number
  readonly #writeSync: WriteSync
  #bytes: number
  /** Size of the file at the last successful fsync. */
  #syncedBytes: number
  /** The CRC-32 of the bytes that were written since the last successful fsync. */
  #unsyncedCrc = 0
  #isInDoubt = false
  /** Whether the file may still end with a partial line from a failed write. */
  #isTorn = false

  private constructor(file: LogFile, fd: number, bytes: number, write: WriteSync) {
    this.file = file
    this.endsMs = endOf(file.day)
    this.#fd = fd
    this.#bytes = this.#syncedBytes = bytes
    this.#writeSync = write
  }

  /** Opens an existing file for appending. Keeps its first `bytes`, and cuts off the rest. */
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

  /**
   * Creates the next file of that day. The files of a day are numbered from 1, and numbers that are taken are skipped.
   *
   * @param last the newest file of the log, if there is one.
   */
  static create(dir: string, day: string, last: LogFile | undefined, write: WriteSync): OpenFile {
    for (let number = last?.day === day ? last.number + 1 : 1; ; number++) {
      const file = fileOf(dir, day, number)
      const fd = openNew(file.path)
      if (fd === undefined) continue
      try {
        syncDirectory(dir)
      } catch (error) {
        // Remove the new file. The caller may retry every second, and each attempt would leave a file and a descriptor.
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

  /**
   * Whether the path still leads to this file, and no other process has changed the file's size. As a side effect, this
   * truncates the partial line of a failed write, which would otherwise look like a change of size.
   */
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

  /** Truncates the partial line of a failed write. If this fails, `isOwn` tries again before the next write. */
  #removeTorn(): void {
    if (!this.#isTorn) return
    truncate(this.file.path, this.#fd, this.#bytes)
    this.#isTorn = false
  }

  sync(): void {
    if (this.isSynced) return
    if (this.#isInDoubt) reopened(this.file.path, this.#fd, (fd) => this.#rewrite(fd))
    // Set the flag first, so that it stays set if the fsync throws.
    this.#isInDoubt = true
    fdatasyncSync(this.#fd)
    this.#isInDoubt = false
    this.#syncedBytes = this.#bytes
    this.#unsyncedCrc = 0
  }

  /**
   * Reads the bytes since the last successful fsync, and writes them to the same place, so that the next fsync saves
   * them.
   *
   * The kernel may have dropped those pages from its cache by now, and then the checksum differs. In that case, this
   * cuts the file back to its synced part and throws. `isOwn` is false from then on, because the size has changed.
   */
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

/** Creates a file for appending, and returns its descriptor. Returns undefined if the file already exists. */
function openNew(path: string): number | undefined {
  try {
    return openSync(path, 'ax', 0o600)
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'EEXIST') throw error
    return undefined
  }
}

/**
 * Makes the creation and removal of files in `dir` survive a power failure. Does nothing on Windows, which does not
 * support this. It is defined here so that the writer's thread need not load Concord's core modules.
 */
export function syncDirectory(dir: string): void {
  if (process.platform === 'win32') return
  withDescriptor(dir, 'r', fsyncSync)
}

/**
 * Creates the directory of the log, and its missing parents. Plugins normally use `makeDirectory` for this, but that is
 * asynchronous, and would load Concord's core modules in the writer's thread.
 *
 * It creates one level at a time, because the option `recursive` of Node.js loops forever where no directory can be
 * created, as in /proc.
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
