/**
 * Keeps two processes from using one directory when they cannot see each other's kernel locks or sockets. That happens
 * on some mounts, such as a folder that a host shares with its virtual machine. This lock therefore needs only files.
 * lock.ts combines it with the other locks.
 *
 * The holder is the process that uses the directory, and its claim is its right to do so. The holder file names the
 * holder. Another process can challenge it by writing the challenge file, and takes over if that file is not deleted
 * within 5 s (challenger.ts). So the holder looks for a challenge every second, and answers by deleting it.
 *
 * A holder that was paused may have missed a challenge. So each look gives it only a short lease (lease.ts), and the
 * claim is "fresh" while the lease lasts. Once the lease has run out, the holder reads the holder file before it writes
 * again.
 *
 * | state                     | event                                          | next state  |
 * | ------------------------- | ---------------------------------------------- | ----------- |
 * | `contending`              | the last holder is gone, but has left its file | `replacing` |
 * | `contending`, `replacing` | a challenge is won, or `take` creates the file | `held`      |
 * | `held`                    | `release`                                      | `released`  |
 * | any                       | `detectTakeover` finds another holder          | `lost`      |
 *
 * Safety rests on two rules, which fix the order of the steps in `#renew` and in `Challenger`:
 *
 * 1. A lease begins before the file operation that justifies it, and is adopted only after that. A pause in between
 *    can then only shorten it.
 * 2. A challenge lasts longer than a lease. So nobody can have taken over while the claim is fresh.
 */
import { dirname, join } from 'node:path'

import { untilBeat } from '../../../../core/base/time.ts'
import type { Timer } from '../../../../engine/ports.ts'
import { systemPorts } from '../../../system/system-ports.ts'
import { type Disk, isOutOfDescriptors, nodeDisk, statFile, unlessMissing } from '../disk.ts'
import type { LockFiles } from '../layout.ts'
import { Challenger, type ClaimPaths, isSameClaim, removeFile } from './challenger.ts'
import { Lease } from './lease.ts'
import { type Holder, type OwnHolder, createHolderFile, readHolder } from './lock-holder.ts'
import { existsByLookup, existsUncached, mayCacheListings, refreshFile } from './mount-cache.ts'

/** A holder looks for a challenge this often. */
const ANSWER_EVERY_MS = 1000

/** The real clock. The node's own clock may be simulated, but other processes run in real time. */
const { clock } = systemPorts

export class FileClaim {
  readonly #paths: ClaimPaths
  readonly #self: OwnHolder
  /** `replacing` means that the directory counts as free, but `take` must first delete the file of its last holder. */
  #state: 'contending' | 'replacing' | 'held' | 'lost' | 'released' = 'contending'
  #lease: Lease | undefined
  /** The stamp of the holder file when the claim was last known to be fresh. Undefined if the file was missing. */
  #trustedStamp: string | undefined
  #mayCacheListings: boolean | undefined
  #timer: Timer | undefined
  #answering: Promise<unknown> | undefined

  constructor(dir: string, files: LockFiles, ownHolder: OwnHolder) {
    const logDir = files.log && join(dir, files.log)
    this.#paths = { holderPath: join(dir, files.holder), challengePath: join(dir, files.challenge), logDir }
    this.#self = ownHolder
  }

  /**
   * The first of two steps to get the directory. Returns false if the directory is in use. Otherwise the caller goes on
   * to `take`. The caller must already have tried the kernel's lock (kernel-lock.ts).
   *
   * If the holder file does not show whether its holder is gone or running, this challenges the holder. That normally
   * takes up to 5 s.
   */
  async outlastHolder(): Promise<boolean> {
    const verdict = await new Challenger(this.#paths, this.#self).contend()
    if (verdict.kind === 'abandoned') this.#state = 'replacing'
    if (verdict.kind === 'won') await this.#hold(verdict.lease)
    return verdict.kind !== 'in-use'
  }

  /**
   * The second step, which the caller takes once it has all locks of this machine. Creates the holder file, unless a
   * won challenge has already done so. Returns false if a process elsewhere has taken the directory meanwhile.
   *
   * @param isCovered true if the caller has skipped `outlastHolder`, because its lock on a parent directory already
   * keeps other processes out.
   */
  async take(isCovered: boolean): Promise<boolean> {
    if (this.#state === 'held') return true
    if (isCovered || this.#state === 'replacing') await removeFile(this.#paths.holderPath)
    const lease = new Lease()
    if ((await createHolderFile(this.#paths.holderPath, this.#self)) === 'exists') return false
    await this.#hold(lease)
    return true
  }

  async #hold(lease: Lease): Promise<void> {
    this.#state = 'held'
    this.#lease = lease
    this.#trustedStamp = await this.#readStamp(nodeDisk)
    this.#answerLater()
  }

  #answerLater(): void {
    if (this.#state !== 'held') return
    this.#timer = clock.after(untilBeat(clock, ANSWER_EVERY_MS), () => {
      this.#answering = this.#renew(nodeDisk, () => this.#pollChallenge()).then(() => this.#answerLater())
    })
  }

  /**
   * Looks for a challenge once a second. Unlike `renew`, it delays no write, so it may wait for the thread pool.
   *
   * A FUSE mount may answer a directory listing from its cache, so there the file is also looked up by name. Other
   * mounts are spared that additional lookup, because it waits while a file system is frozen.
   */
  async #pollChallenge(): Promise<boolean> {
    const path = this.#paths.challengePath
    this.#mayCacheListings ??= await mayCacheListings(dirname(path))
    if (this.#mayCacheListings && (await existsByLookup(path))) return true
    return existsUncached(path, nodeDisk)
  }

  /**
   * True while the lease lasts, so that no other process can have won a challenge. If it is false, call `renew` before
   * a write.
   */
  get isFresh(): boolean {
    return this.#state !== 'lost' && this.#lease?.lasts === true
  }

  /** Answers a challenge, and extends the lease. False if another process has taken the directory. Never rejects. */
  renew(disk: Disk = nodeDisk): Promise<boolean> {
    return this.#renew(disk, () => existsUncached(this.#paths.challengePath, disk))
  }

  async #renew(disk: Disk, findChallenge: () => Promise<boolean>): Promise<boolean> {
    // Start the new lease before looking for a challenge, because a challenge may appear right after the look.
    const lease = new Lease()
    try {
      const isChallenged = await findChallenge()
      if (isChallenged && (await this.detectTakeover(disk)) !== 'other')
        await disk.unlink(this.#paths.challengePath).catch(unlessMissing)
      // Read the holder file if a contender may have won: either just before its challenge was deleted, or after the
      // lease had run out.
      if (isChallenged || !this.isFresh) await this.detectTakeover(disk)
      this.#lease = lease
    } catch {
      // An error of the disk does not prove that the claim is lost, so keep the claim without extending the lease. A
      // disk that fails here also fails the next write.
    }
    return this.#state !== 'lost'
  }

  /** Reads the holder file, and returns whose it is. If another process has taken over, marks the claim as lost. */
  async detectTakeover(disk: Disk = nodeDisk): Promise<'own' | 'other' | 'missing'> {
    if (!this.isFresh) await refreshFile(this.#paths.holderPath, disk)
    const holder = await this.#readHolderIfPossible(disk)
    const stamp = await this.#readStamp(disk)
    // Ask about the lease only after the reads, because it may have run out during them.
    if (this.isFresh) this.#trustedStamp = stamp
    // Without a name, any change of the file since the lease has run out counts as a takeover. That includes a file
    // that has disappeared, because another process may have taken the directory and then closed it.
    const isTakenOver = holder === undefined ? stamp !== this.#trustedStamp : !this.isOwn(holder)
    if (isTakenOver) this.#state = 'lost'
    if (this.#state === 'lost') return 'other'
    return stamp === undefined ? 'missing' : 'own'
  }

  /**
   * Returns undefined if no name can be read: if the holder file is missing, is empty because the volume was full, or
   * belongs to another user, or if this process has no free descriptor.
   */
  async #readHolderIfPossible(disk: Disk): Promise<Holder | undefined> {
    try {
      return (await readHolder(this.#paths.holderPath, disk)) ?? undefined
    } catch (error) {
      if (isOutOfDescriptors(error)) return undefined
      throw error
    }
  }

  /** Returns the size and modification time of the holder file as a text, or undefined if the file is missing. */
  async #readStamp(disk: Disk): Promise<string | undefined> {
    const file = await (disk.stat ?? statFile)(this.#paths.holderPath)
    return file && `${file.bytes} ${file.modifiedNs}`
  }

  /** Creates the holder file again if it was deleted. False if another process has taken the directory. */
  async repair(): Promise<boolean> {
    await createHolderFile(this.#paths.holderPath, this.#self)
    return (await this.detectTakeover()) !== 'other'
  }

  /**
   * Stops answering challenges, and deletes the holder file if it is still this claim's.
   *
   * @param isInPlace returns false if the path leads to another directory by now. That directory's files are left
   * alone.
   */
  async release(isInPlace: () => Promise<boolean>): Promise<void> {
    if (this.#state === 'held') this.#state = 'released'
    clock.cancel(this.#timer)
    await this.#answering
    if (this.#state !== 'released') return
    if ((await this.detectTakeover()) === 'own' && (await isInPlace()))
      await removeFile(this.#paths.holderPath)
  }

  /** Whether `holder` describes this very claim. Another claim of the same process does not count. */
  isOwn(holder: Holder): boolean {
    return isSameClaim(holder, this.#self)
  }
}
