/**
 * Keeps two processes from using one data directory, where they would overwrite each other's log (H43 in
 * docs/internals/hazards.md). The directories of plugins are locked in the same way.
 *
 * No single kind of lock works everywhere, so `SystemLock` combines three:
 *
 * 1. The kernel's lock on a file in the directory (kernel-lock.ts). It works on one machine, also between containers
 *    that share the volume. The kernel releases it when the process ends for any reason, so it cannot become stale.
 * 2. On Linux, listening sockets (socket-lock.ts). They still protect the directory if the process loses the kernel's
 *    lock, which happens when it opens and closes the locked file, as in a backup of its own directory.
 * 3. A claim (file-claim.ts), for mounts through which the first two do not pass, as between a host and its virtual
 *    machine. The holder, which is the process that has the directory open, names itself in the holder file. A process
 *    that cannot tell whether the holder still runs creates a challenge file. A living holder answers by deleting that
 *    file. If no answer comes within five seconds, the other process can take over.
 */
import fs from 'node:fs'
import { join, resolve } from 'node:path'
import { promisify } from 'node:util'

import { ConcordError } from '../../../../core/errors.ts'
import { type Disk, idOfFile, statFile } from '../disk.ts'
import { FileClaim } from './file-claim.ts'
import { type SocketLock, takeSocketLock } from './socket-lock.ts'
import { type KernelLock, lockFile } from './kernel-lock.ts'
import { DATA_LOCK, type LockFiles } from '../layout.ts'
import { type Holder, describeHolder, isThisProcess, newHolder, readHolder } from './lock-holder.ts'
import { refreshDirectory } from './mount-cache.ts'

export interface DirectoryLock {
  /**
   * Rejects with `DIRECTORY_LOCKED` if another process has started at the same time and also uses the directory.
   * Call this once before anything is written to the directory.
   */
  confirm?(): Promise<void>
  /** Resolves when the directory is free. */
  release(): Promise<void>
}

/**
 * The locks that this thread holds or is taking, by `#key`. The map detects a second opening of a directory. It also
 * keeps each lock referenced, because garbage collection would release the kernel's lock.
 */
const heldLocks = new Map<string, SystemLock>()

const openFd = promisify(fs.open)
const closeFd = promisify(fs.close)

export interface LockOptions {
  /**
   * Whether the thread may block briefly for the kernel's lock, in case another process requests it at the same time. A
   * running node passes false. Default true.
   */
  readonly mayBlock?: boolean | undefined
  /**
   * True if this process has already locked a parent directory. No other process can then be using this directory, so
   * no challenge is needed. Default false.
   */
  readonly isCovered?: boolean | undefined
}

/**
 * Locks a directory. If it is in use, rejects with `DIRECTORY_LOCKED` and names the holder. The data in the directory
 * has then not been changed.
 *
 * The call takes five seconds if the previous holder ended without closing the directory, and ran on another machine,
 * through another mount, or before a reboot. Only an unanswered challenge can then show that it is gone.
 */
export async function lockDirectory(
  dir: string,
  files = DATA_LOCK,
  options: LockOptions = {},
): Promise<SystemLock> {
  const lock = new SystemLock(dir, idOfFile(await fs.promises.stat(dir, { bigint: true })), files)
  await lock.take(options)
  return lock
}

/**
 * The three locks of one directory. They belong to the directory itself and not to its path. If the directory is moved
 * or deleted, the path may later lead to another directory, which `isInPlace` detects.
 */
export class SystemLock implements DirectoryLock {
  /** Device and inode of the directory. */
  readonly id: string
  readonly #dir: string
  readonly #files: LockFiles
  /** Identifies this lock on the machine: `id`, and a suffix that tells apart different locks on one directory. */
  readonly #key: string
  /**
   * An open descriptor of the directory, which keeps its inode number in use. Otherwise, if the directory were deleted,
   * a new directory at the same path could get the same number and be mistaken for it.
   */
  #fd: number | undefined
  /** The kernel's lock, with the device and inode of the locked file. Undefined if such locks are not supported. */
  #kernel: { readonly lock: KernelLock; readonly id: string | undefined } | undefined
  #socketLock: SocketLock | undefined
  #claim: FileClaim | undefined
  #releasing: Promise<void> | undefined

  constructor(dir: string, id: string, files: LockFiles) {
    this.id = id
    this.#dir = dir
    this.#files = files
    this.#key = `${id}${files.keySuffix}`
  }

  get #kernelPath(): string {
    return join(resolve(this.#dir), this.#files.kernel)
  }

  get #holderPath(): string {
    return join(this.#dir, this.#files.holder)
  }

  /** Takes all three locks. If a step fails, releases what it has taken and rejects. */
  async take({ mayBlock = true, isCovered = false }: LockOptions): Promise<void> {
    if (heldLocks.has(this.#key)) throw alreadyOpenHere(this.#dir)
    heldLocks.set(this.#key, this)
    try {
      // Windows needs no descriptor, because NTFS does not reuse the ids of files.
      if (process.platform !== 'win32') this.#fd = await openFd(this.#dir, fs.constants.O_RDONLY)
      await this.#takeKernelLock(mayBlock)
      const claim = new FileClaim(this.#dir, this.#files, newHolder(this.id, this.#kernel !== undefined))
      this.#claim = claim
      // Make sure that the previous holder is gone before taking the sockets. If the holder runs behind another mount,
      // its socket looks dead from here, and `takeSocketLock` would replace it.
      if (!isCovered && !(await claim.outlastHolder())) throw await this.#inUse()
      this.#socketLock = await takeSocketLock(this.#key, this.#dir, this.#files, this.#fd)
      if (this.#socketLock === undefined || !(await claim.take(isCovered))) throw await this.#inUse()
      // Refresh the mount's cache, which may have file names and sizes from the time of the previous holder.
      for (const part of this.#files.dataDirs) await refreshDirectory(join(this.#dir, part))
    } catch (error) {
      await this.release()
      throw error
    }
  }

  async #takeKernelLock(mayBlock: boolean): Promise<void> {
    const lock = lockFile(this.#kernelPath, mayBlock)
    if (lock === undefined) throw await this.#inUse()
    this.#kernel?.lock.release()
    this.#kernel = undefined
    if (lock === 'unsupported') return
    const fileState = await statFile(this.#kernelPath).catch((error: unknown) => {
      lock.release()
      throw error
    })
    this.#kernel = { lock, id: fileState?.id }
  }

  async confirm(): Promise<void> {
    if ((await this.#socketLock?.isHeld()) === false) throw inUseBy(this.#dir, undefined)
    if ((await this.#claim!.detectTakeover()) === 'other') throw await this.#inUse()
  }

  /**
   * Whether the claim can be trusted without a look at its files. A paused process can miss a challenge and lose the
   * directory, so this is true only for a short time after each look for a challenge. The claim looks once a second,
   * and also in `renew`. While this is false, call `renew` before a write.
   */
  get isFresh(): boolean {
    return this.#claim!.isFresh
  }

  /** Answers any challenge, and makes the claim fresh again. Returns false if another process has taken over. */
  renew(disk?: Disk): Promise<boolean> {
    return this.#claim!.renew(disk)
  }

  /** Whether the path still leads to the directory that was locked. */
  async isInPlace(): Promise<boolean> {
    return (await statFile(this.#dir))?.id === this.id
  }

  /** Whether a file of the lock was deleted or replaced, so that another process could lock the directory. */
  async isDamaged(): Promise<boolean> {
    return (
      (await this.#lacksKernelFile()) ||
      (await this.#socketLock?.isHeld()) === false ||
      (await this.#claim!.detectTakeover()) !== 'own'
    )
  }

  /** Whether the file on which this process holds the kernel's lock was deleted or replaced. */
  async #lacksKernelFile(): Promise<boolean> {
    return this.#kernel !== undefined && (await statFile(this.#kernelPath))?.id !== this.#kernel.id
  }

  /**
   * Creates and locks the missing files again. The path must still lead to the locked directory (see `isInPlace`).
   * Rejects with `DIRECTORY_LOCKED` if another process has locked the directory in the meantime.
   */
  async repair(): Promise<void> {
    if ((await this.#claim!.detectTakeover()) === 'other') throw await this.#inUse()
    if (await this.#lacksKernelFile()) await this.#takeKernelLock(false)
    if ((await this.#socketLock?.retake()) === false) throw await this.#inUse()
    if (!(await this.#claim!.repair())) throw await this.#inUse()
  }

  release(): Promise<void> {
    return (this.#releasing ??= this.#release())
  }

  async #release(): Promise<void> {
    try {
      await this.#claim?.release(() => this.isInPlace()).catch(() => undefined)
      await this.#socketLock?.release()
    } finally {
      this.#kernel?.lock.release()
      heldLocks.delete(this.#key)
      if (this.#fd !== undefined) await closeFd(this.#fd)
    }
  }

  /** Builds the `DIRECTORY_LOCKED` error, with the name of the holder if the holder file reveals it. */
  async #inUse(): Promise<ConcordError> {
    const holder = await readHolder(this.#holderPath)
    // Name nobody if the holder file is missing or unreadable. Also name nobody if this lock has written the file
    // itself. The refusal then came from the kernel's lock or a socket, and the other process is unknown.
    if (holder == null || this.#claim?.isOwn(holder) === true) return inUseBy(this.#dir, undefined)
    return isThisProcess(holder) ? alreadyOpenHere(this.#dir) : inUseBy(this.#dir, holder)
  }
}

function alreadyOpenHere(dir: string): ConcordError {
  return new ConcordError('DIRECTORY_LOCKED', `${dir} is already open in this process`, {
    retryable: false,
    details: { dir, pid: process.pid },
  })
}

function inUseBy(dir: string, holder: Holder | null | undefined): ConcordError {
  return new ConcordError('DIRECTORY_LOCKED', `${dir} is in use by ${describeHolder(holder)}`, {
    details: { dir, pid: holder?.pid },
  })
}
