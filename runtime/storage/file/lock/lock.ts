/**
 * Only one process may use a data directory (H43), on one machine or in containers that share the volume: the one that holds
 * the kernel's lock on a file in the directory. The kernel releases it when the process ends for whatever reason, so no stale
 * lock can remain. Where such locks do not pass a mount, file-claim.ts decides. The directories of plugins are locked in the same way.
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
 * Directories that this thread uses, by device and inode, with their locks. The reference matters: a garbage-collected lock
 * is released.
 */
const held = new Map<string, SystemLock>()

const openFd = promisify(fs.open)
const closeFd = promisify(fs.close)

export interface LockOptions {
  /** False on a running node: the thread is not blocked for a process that requests the lock at the same time. Default true. */
  readonly mayBlock?: boolean | undefined
  /** The directory lies in one that this process has locked, so no previous holder needs a challenge. Default false. */
  readonly isCovered?: boolean | undefined
}

/**
 * Rejects with `DIRECTORY_LOCKED`, naming the holder; the data in the directory has then not been changed. Takes five seconds if
 * a process of another machine, mount or boot has left the directory without closing it.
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

/** The lock of a directory on this machine. It belongs to the directory, not to its path, which may later lead to another one. */
export class SystemLock implements DirectoryLock {
  /** Device and inode of the directory. */
  readonly id: string
  readonly #dir: string
  readonly #files: LockFiles
  readonly #key: string
  /** Keeps the inode in use: after a deletion, a new directory at the same path could otherwise get the same one. */
  #fd: number | undefined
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

  async take({ mayBlock = true, isCovered = false }: LockOptions): Promise<void> {
    if (held.has(this.#key)) throw alreadyOpenHere(this.#dir)
    held.set(this.#key, this)
    try {
      // NTFS does not reuse the ids of files.
      if (process.platform !== 'win32') this.#fd = await openFd(this.#dir, fs.constants.O_RDONLY)
      await this.#takeKernelLock(mayBlock)
      const claim = new FileClaim(this.#dir, this.#files, newHolder(this.id, this.#kernel !== undefined))
      this.#claim = claim
      // Before the sockets: that of a holder behind another mount would look dead, and be replaced.
      if (!isCovered && !(await claim.outlastHolder())) throw await this.#inUse()
      this.#socketLock = await takeSocketLock(this.#key, this.#dir, this.#files, this.#fd)
      if (this.#socketLock === undefined || !(await claim.take(isCovered))) throw await this.#inUse()
      // A mount may have cached names and sizes from the time of the previous holder.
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
    const found = await statFile(this.#kernelPath).catch((error: unknown) => {
      lock.release()
      throw error
    })
    this.#kernel = { lock, id: found?.id }
  }

  async confirm(): Promise<void> {
    if ((await this.#socketLock?.isHeld()) === false) throw inUseBy(this.#dir, undefined)
    if ((await this.#claim!.read()) === 'other') throw await this.#inUse()
  }

  /** See `FileClaim.isFresh`. */
  get isFresh(): boolean {
    return this.#claim!.isFresh
  }

  /** See `FileClaim.renew`. */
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
      (await this.#claim!.read()) !== 'own'
    )
  }

  async #lacksKernelFile(): Promise<boolean> {
    return this.#kernel !== undefined && (await statFile(this.#kernelPath))?.id !== this.#kernel.id
  }

  /**
   * Creates and locks the missing files again; the directory must be in place. Rejects with `DIRECTORY_LOCKED` if another
   * process has locked it in the meantime.
   */
  async repair(): Promise<void> {
    if ((await this.#claim!.read()) === 'other') throw await this.#inUse()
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
      held.delete(this.#key)
      if (this.#fd !== undefined) await closeFd(this.#fd)
    }
  }

  async #inUse(): Promise<ConcordError> {
    const holder = await readHolder(this.#holderPath)
    // This lock has written the file itself, and was then refused by another of its parts.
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
