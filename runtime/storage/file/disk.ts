/**
 * Lets the storage code be tested against crashes and faulty disks. That code reads and writes its data through the two
 * interfaces `Disk` and `DiskFile`. They are small on purpose, so that tests can replace them with a model that tears
 * writes, forgets directory entries and lies about fsync.
 *
 * This file has the interfaces, their implementation with `node:fs` (`nodeDisk`), and helpers that classify disk
 * errors. "Durable" and "on stable storage" both mean that data survives a power failure.
 *
 * Writes take callbacks, because a promise for each write would cost measurable time. `writeAll` and `syncFile` wrap
 * them in promises for the other callers.
 */
import fs from 'node:fs'
import { promisify } from 'node:util'
import { retryWhileBusy } from '../../../engine/helpers/busy-files.ts'
import { isDesktopFile } from '../../../engine/helpers/desktop-files.ts'
import { makeDurableDirectory } from '../../../engine/helpers/durable-files.ts'
import { volumeSpace } from '../../../engine/helpers/volume-space.ts'

export type Done<T = void> = (error: Error | null, value: T) => void

export interface DiskFile {
  /**
   * Writes `length` bytes of `buffer` at `position`, and reports how many were written. That may be fewer, without an
   * error. If the file was opened as `durable`, the bytes are on stable storage when `done` is called. Do not start a
   * write while another write to the same file is in flight.
   */
  write(buffer: Uint8Array, length: number, position: number, done: Done<number>): void
  /** Puts the contents and the length of the file on stable storage, as fdatasync does. */
  sync(done: Done): void
  /** Fills `buffer` from `position`. Returns the number of bytes read, which is lower only at the end of the file. */
  read(buffer: Uint8Array, position: number): Promise<number>
  size(): Promise<number>
  /** Sets the length of the file, without allocating space if it grows. */
  resize(bytes: number): Promise<void>
  close(): Promise<void>
}

/**
 * `create` makes a new, empty file, which replaces an existing one. `update` opens an existing file for reading and
 * writing.
 */
export type OpenMode = 'create' | 'update' | 'read'

export interface OpenOptions {
  /** Each write is on stable storage when it completes. */
  readonly durable?: boolean
  /** The file is a segment of the Raft log. A disk may then spend more on making its writes fast. */
  readonly isSegment?: boolean
}

export interface FileState {
  /** Device and inode. */
  readonly id: string
  readonly bytes: number
  readonly modifiedNs: bigint
}

export interface Disk {
  open(path: string, mode: OpenMode, options?: OpenOptions): Promise<DiskFile>
  rename(from: string, to: string): Promise<void>
  unlink(path: string): Promise<void>
  /**
   * Returns the sorted names in a directory, or undefined if the directory does not exist. Leaves out the files that
   * desktops and sync programs put into any folder, such as `.DS_Store`.
   */
  list(dir: string): Promise<string[] | undefined>
  /** Creates a directory and its parents, with mode 0700. False if it already existed. */
  makeDir(dir: string): Promise<boolean>
  /** Removes a directory if it is empty. A disk whose directories take no space may omit this method. */
  readonly removeDir?: ((dir: string) => Promise<void>) | undefined
  /** Makes all files created, renamed and unlinked in `dir` durable. */
  syncDir(dir: string): Promise<void>
  /**
   * Returns the state of a file, or undefined if nothing exists at the path. A disk that no other process can change
   * may omit this method.
   */
  readonly stat?: ((path: string) => Promise<FileState | undefined>) | undefined
  /**
   * True while a call waits for a free file descriptor (retrying-disk.ts). A disk that fails such a call instead of
   * waiting omits this field.
   */
  readonly isWaiting?: boolean
  /** Free and total size of the volume that contains `dir`, and the free space that only root may use. */
  space(
    dir: string,
  ): Promise<{ readonly freeBytes: number; readonly totalBytes: number; readonly reservedBytes?: number }>
}

export const FILE_MODE = 0o600

/**
 * Whether durable files are opened with O_DSYNC. On Linux, that flag does in one system call what write and fdatasync
 * do in two. Elsewhere it guarantees less, so each durable write is followed by an fdatasync instead.
 */
export const HAS_DSYNC: boolean = process.platform === 'linux'
/** Windows cannot fsync directories. */
export const HAS_DIRECTORY_SYNC: boolean = process.platform !== 'win32'

const { O_CREAT, O_TRUNC, O_RDWR, O_RDONLY, O_DSYNC } = fs.constants
const FLAGS: Record<OpenMode, number> = { create: O_CREAT | O_TRUNC | O_RDWR, update: O_RDWR, read: O_RDONLY }

export const openFlags = (mode: OpenMode, durable: boolean): number =>
  FLAGS[mode] | (durable && HAS_DSYNC ? O_DSYNC : 0)

const openFd = promisify(fs.open)
const closeFd = promisify(fs.close)
const statFd = promisify(fs.fstat)
const truncateFd = promisify(fs.ftruncate)
const syncFd = promisify(fs.fsync)

class NodeFile implements DiskFile {
  readonly #fd: number
  readonly #syncEachWrite: boolean

  constructor(fd: number, syncEachWrite: boolean) {
    this.#fd = fd
    this.#syncEachWrite = syncEachWrite
  }

  write(buffer: Uint8Array, length: number, position: number, done: Done<number>): void {
    if (!this.#syncEachWrite) {
      fs.write(this.#fd, buffer, 0, length, position, done)
      return
    }
    fs.write(this.#fd, buffer, 0, length, position, (failure, written) => {
      if (failure) done(failure, written)
      else fs.fdatasync(this.#fd, (error) => done(error, written))
    })
  }

  sync(done: Done): void {
    fs.fdatasync(this.#fd, (error) => done(error))
  }

  async read(buffer: Uint8Array, position: number): Promise<number> {
    let filled = 0
    while (filled < buffer.length) {
      const read = await this.#readOnce(buffer, filled, position + filled)
      if (read === 0) break
      filled += read
    }
    return filled
  }

  #readOnce(buffer: Uint8Array, at: number, position: number): Promise<number> {
    return new Promise((resolve, reject) => {
      fs.read(this.#fd, buffer, at, buffer.length - at, position, (error, read) => {
        if (error) reject(error)
        else resolve(read)
      })
    })
  }

  async size(): Promise<number> {
    return (await statFd(this.#fd)).size
  }

  resize(bytes: number): Promise<void> {
    return truncateFd(this.#fd, bytes)
  }

  close(): Promise<void> {
    return closeFd(this.#fd)
  }
}

export type FileStats = Pick<fs.BigIntStats, 'dev' | 'ino' | 'size' | 'mtimeNs'>

export const idOfFile = ({ dev, ino }: FileStats): string => `${dev}:${ino}`

/** NFS reports `ESTALE` for a file that another machine has deleted. */
const NOT_FOUND: readonly unknown[] = ['ENOENT', 'ENOTDIR', 'ESTALE']

/** Undefined if nothing exists at the path. */
export async function statFile(
  path: string,
  stat = (): Promise<FileStats> => fs.promises.stat(path, { bigint: true }),
): Promise<FileState | undefined> {
  try {
    const stats = await stat()
    return { id: idOfFile(stats), bytes: Number(stats.size), modifiedNs: stats.mtimeNs }
  } catch (error) {
    if (NOT_FOUND.includes(errorCode(error))) return undefined
    throw error
  }
}

/** See `Disk.list`. */
export async function listDirectory(
  dir: string,
  readdir = (): Promise<string[]> => fs.promises.readdir(dir),
): Promise<string[] | undefined> {
  try {
    return (await readdir()).filter((name) => !isDesktopFile(name)).sort()
  } catch (error) {
    return unlessMissing(error)
  }
}

/** The disk of this machine, through the thread pool of Node.js. It waits five seconds for a file that is busy. */
export const nodeDisk: Disk = {
  async open(path, mode, { durable = false } = {}) {
    const fd = await retryWhileBusy(() => openFd(path, openFlags(mode, durable), FILE_MODE))
    return new NodeFile(fd, durable && !HAS_DSYNC)
  },

  rename: (from, to) => retryWhileBusy(() => fs.promises.rename(from, to)),
  unlink: (path) => retryWhileBusy(() => fs.promises.unlink(path)),
  stat: (path) => statFile(path),
  list: (dir) => listDirectory(dir),

  makeDir: (dir) => makeDurableDirectory(dir, fs),

  removeDir: (dir) =>
    retryWhileBusy(() => fs.promises.rmdir(dir)).catch((error: unknown) => {
      if (errorCode(error) !== 'ENOTEMPTY' && errorCode(error) !== 'EEXIST') throw error
    }),

  async syncDir(dir) {
    if (!HAS_DIRECTORY_SYNC) return
    const fd = await openFd(dir, O_RDONLY)
    try {
      await syncFd(fd)
    } finally {
      await closeFd(fd)
    }
  },

  async space(dir) {
    const counts = await fs.promises.statfs(dir)
    const space = volumeSpace(counts)
    // `bfree` counts all free blocks, and `bavail` those that ordinary users may use. The rest is reserved for root.
    const reservedShare = Math.max(0, (counts.bfree - counts.bavail) / counts.blocks || 0)
    return { ...space, reservedBytes: Math.round(space.totalBytes * reservedShare) }
  },
}

export function errorCode(error: unknown): string | undefined {
  return typeof error === 'object' && error !== null ? (error as NodeJS.ErrnoException).code : undefined
}

/** For `catch`: throws the error again, unless it says that the file does not exist. */
export function unlessMissing(error: unknown): undefined {
  if (errorCode(error) !== 'ENOENT') throw error
}

/** The process or the machine has reached its limit of open files. This is temporary: other files will be closed. */
export function isOutOfDescriptors(error: unknown): boolean {
  const code = errorCode(error)
  return code === 'EMFILE' || code === 'ENFILE'
}

/**
 * Writes all bytes, or rejects. A write that stores too few bytes without an error is reported as a full disk (H36 in
 * docs/internals/hazards.md).
 */
export function writeAll(file: DiskFile, bytes: Uint8Array, position: number): Promise<void> {
  return new Promise((resolve, reject) => {
    file.write(bytes, bytes.length, position, (error, written) => {
      if (error) reject(error)
      else if (written === bytes.length) resolve()
      else reject(diskFull(shortWrite(written, bytes.length)))
    })
  })
}

export const shortWrite = (written: number, expected: number): string =>
  `short write: ${written} of ${expected} bytes`

export function syncFile(file: DiskFile): Promise<void> {
  return new Promise((resolve, reject) => {
    file.sync((error) => {
      if (error) reject(error)
      else resolve()
    })
  })
}

/** Creates an `ENOSPC` error, for cases in which the disk is full but the system has reported no error. */
export function diskFull(problem: string): Error {
  return Object.assign(new Error(problem), { code: 'ENOSPC' })
}
