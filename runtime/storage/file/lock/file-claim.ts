/**
 * Keeps two processes from using one directory when they cannot see each other's kernel locks or sockets. That happens
 * on some mounts, such as a folder that a host shares with its virtual machine. This lock therefore needs only files.
 * lock.ts combines it with the other locks.
 *
 * The holder is the process that uses the directory, and its claim is its right to do so. The holder file names the
 * holder. A contender is a process that wants the directory. If a contender cannot prove that the holder is gone, it
 * challenges the holder:
 *
 * 1. The contender writes its own name into the challenge file.
 * 2. A living holder looks for that file every second, and answers by deleting it. The contender then gives up.
 * 3. After 5 s without an answer, the contender renames the challenge file to the holder file, and so becomes the
 *    holder. The deletion and the rename cannot both succeed, because each removes the challenge file.
 *
 * A contender also gives up if the directory's Raft log has changed during its challenge, because a holder that has
 * missed the challenge may still be writing. Both sides bypass the caches of their mounts when they read: see
 * mount-cache.ts.
 *
 * A holder that was paused may have missed a challenge, and lost the directory. So after each look for a challenge, it
 * trusts its claim for only 3 s. A new challenge takes 5 s, and cannot succeed in that time. These 3 s are the lease,
 * and the claim is "fresh" while the lease lasts. Once the lease has run out, the holder reads the holder file before
 * it writes again.
 */
import fs from 'node:fs'
import { dirname, join } from 'node:path'

import { retryWhileBusy } from '../../../../engine/helpers/busy-files.ts'
import { sleep, untilBeat } from '../../../../core/base/time.ts'
import type { Timer } from '../../../../engine/ports.ts'
import { systemPorts } from '../../../system/system-ports.ts'
import { type Disk, isOutOfDescriptors, nodeDisk, statFile, unlessMissing } from '../disk.ts'
import type { LockFiles } from '../layout.ts'
import { type Holder, type OwnHolder, createHolderFile, judgeHolder, readHolder } from './lock-holder.ts'
import {
  existsByLookup,
  existsUncached,
  mayCacheListings,
  refreshDirectory,
  refreshFile,
} from './mount-cache.ts'

/** A holder looks for a challenge this often. */
const ANSWER_EVERY_MS = 1000
/** A holder trusts its claim for this long after it has looked. */
const LEASE_MS = 3000
/** A contender waits this long for an answer. It is the length of the lease, plus a margin for a slow mount. */
const CHALLENGE_MS = 5000
const POLL_MS = 50

/** The real clock. The node's own clock may be simulated, but other processes run in real time. */
const { clock } = systemPorts

/**
 * The result of reading a holder file or challenge file. It is undefined if the file is missing, and null if the file
 * names no process, for example because it is still being written.
 */
type Found = Holder | null | undefined

export class FileClaim {
  readonly #holderPath: string
  readonly #challengePath: string
  readonly #logDir: string | undefined
  readonly #own: OwnHolder
  /** When the lease ends, by both clocks. On some systems the monotonic clock stands still while the machine sleeps. */
  #leaseEnd: LeaseEnd = { monotonicMs: -Infinity, wallMs: -Infinity }
  #state: 'contending' | 'held' | 'lost' | 'released' = 'contending'
  /** The previous holder, if its file is still there although the directory counts as free. `take` deletes the file. */
  #predecessor: Found
  /**
   * The size and modification time of the holder file, or undefined if the file was missing. It is updated only while
   * the lease lasts, when no other process can have replaced the file. If `read` finds no name in the file, it uses
   * this value to tell whether the file has changed.
   */
  #stamp: string | undefined
  #mayCacheListings: boolean | undefined
  #timer: Timer | undefined
  #answering: Promise<unknown> | undefined

  constructor(dir: string, files: LockFiles, ownHolder: OwnHolder) {
    this.#holderPath = join(dir, files.holder)
    this.#challengePath = join(dir, files.challenge)
    this.#logDir = files.log && join(dir, files.log)
    this.#own = ownHolder
  }

  /**
   * The first of two steps to get the directory. Returns false if the directory is in use. Otherwise the caller goes on
   * to `take`. The caller must already have tried the kernel's lock (kernel-lock.ts).
   *
   * If the holder file does not show whether its holder is gone or running, this challenges the holder. That normally
   * takes up to `CHALLENGE_MS`.
   */
  async outlastHolder(): Promise<boolean> {
    let holder = await readUncached(this.#holderPath)
    if (holder !== undefined && this.#isGone(holder)) {
      // A contender on another machine or mount may be challenging the same dead holder. Delete its challenge, which
      // makes it give up. It may have won already, so read the holder file again.
      await refreshFile(this.#challengePath)
      await remove(this.#challengePath)
      holder = await readUncached(this.#holderPath)
    }
    if (holder === undefined) return true
    if (judgeHolder(holder, this.#own) === 'running') return false
    if (!this.#isGone(holder)) return this.#challenge(holder)
    this.#predecessor = holder
    return true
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
    if (isCovered || this.#predecessor !== undefined) await remove(this.#holderPath)
    const leaseEnd = newLeaseEnd()
    if ((await createHolderFile(this.#holderPath, this.#own)) === 'exists') return false
    await this.#hold(leaseEnd)
    return true
  }

  /**
   * True while the lease lasts, so that no other process can have won a challenge. If it is false, call `renew` before
   * a write.
   */
  get isFresh(): boolean {
    const { monotonicMs, wallMs } = this.#leaseEnd
    return this.#state !== 'lost' && clock.monotonicMs() < monotonicMs && clock.wallMs() < wallMs
  }

  /** Answers a challenge, and extends the lease. False if another process has taken the directory. Never rejects. */
  renew(disk: Disk = nodeDisk): Promise<boolean> {
    return this.#renew(disk, () => existsUncached(this.#challengePath, disk))
  }

  async #renew(disk: Disk, findChallenge: () => Promise<boolean>): Promise<boolean> {
    // Start the new lease before looking for a challenge, because a challenge may appear right after the look.
    const leaseEnd = newLeaseEnd()
    try {
      const isChallenged = await findChallenge()
      if (isChallenged && (await this.read(disk)) !== 'other')
        await disk.unlink(this.#challengePath).catch(unlessMissing)
      // Read the holder file if a contender may have won: either just before its challenge was deleted, or after the
      // lease had run out. `read` then marks the claim as lost.
      if (isChallenged || !this.isFresh) await this.read(disk)
      this.#leaseEnd = leaseEnd
    } catch {
      // An error of the disk does not prove that the claim is lost, so keep the claim without extending the lease. A
      // disk that fails here also fails the next write.
    }
    return this.#state !== 'lost'
  }

  /**
   * Reads whom the holder file names. Once that is another process, the claim is lost for good.
   *
   * No name can be read if the file is missing, is empty because the volume was full, or belongs to another user, or if
   * this process has no free descriptor. Then `#stamp` decides:
   *
   * - While the lease lasts, the claim is kept.
   * - After the lease has run out, the claim is lost if the file has changed. That includes a file that has
   *   disappeared, because another process may have taken the directory and then closed it, which deletes the holder
   *   file.
   */
  async read(disk: Disk = nodeDisk): Promise<'own' | 'other' | 'missing'> {
    if (!this.isFresh) await refreshFile(this.#holderPath, disk)
    const holder = await readHolder(this.#holderPath, disk).catch((error: unknown) => {
      if (isOutOfDescriptors(error)) return null
      throw error
    })
    const stamp = await this.#readStamp(disk)
    if (this.isFresh) this.#stamp = stamp
    if (holder == null ? stamp !== this.#stamp : !this.isOwn(holder)) this.#state = 'lost'
    if (this.#state === 'lost') return 'other'
    return stamp === undefined ? 'missing' : 'own'
  }

  /** Creates the holder file again if it was deleted. False if another process has taken the directory. */
  async repair(): Promise<boolean> {
    await createHolderFile(this.#holderPath, this.#own)
    return (await this.read()) !== 'other'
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
    if (this.#state === 'released' && (await this.read()) === 'own' && (await isInPlace()))
      await remove(this.#holderPath)
  }

  /**
   * Challenges `holder`, and waits for the result. Returns true if this process has become the holder, or may become it
   * through `take`.
   */
  async #challenge(holder: Holder | null): Promise<boolean> {
    const result = await createHolderFile(this.#challengePath, this.#own)
    // The volume has no space for a challenge file. A node must be able to start on a full volume, so rely on the locks
    // of this machine alone.
    if (result === 'no-space') {
      // `holder` is this process itself only when `#replaceHolder` challenges for a second time. Give up then, because
      // another contender may believe that it has won, and its lease may still be running.
      if (holder === this.#own) return false
      this.#predecessor = holder
      return true
    }
    // If a challenge file already exists, another contender has written it, and may have been killed since. Watch that
    // challenge instead, because an answer to it shows just as well that the holder lives.
    const isOwnChallenge = result === 'created'
    let challenge = isOwnChallenge ? this.#own : await readUncached(this.#challengePath)
    const logStamp = await this.#readLogStamp()
    const endMs = clock.monotonicMs() + CHALLENGE_MS
    for (let isOver = false; !isOver;) {
      await sleep(clock, POLL_MS, { keepAlive: true })
      isOver = clock.monotonicMs() >= endMs
      const [pending, current] = [
        await readUncached(this.#challengePath),
        await readUncached(this.#holderPath),
      ]
      // The other contender's challenge file may have been empty at the first read, because it was still being written.
      // In that case, use the name that it has now.
      challenge ??= pending
      // Stop waiting if the holder has left or is gone (the directory is free), or if a new holder has taken over.
      const hasEnded = current === undefined || this.#isGone(current)
      if (hasEnded || !isSame(current, holder)) {
        if (isOwnChallenge) await remove(this.#challengePath)
        if (hasEnded) this.#predecessor = current
        return hasEnded
      }
      // The challenge was deleted, which counts as an answer, or a new challenge has taken its place.
      if (pending === undefined || (pending !== null && !isSame(pending, challenge))) return false
    }
    // No answer has come. Take over, unless the log shows that the holder is still writing.
    if ((await this.#readLogStamp()) === logStamp) return this.#replaceHolder(isOwnChallenge)
    if (isOwnChallenge) await remove(this.#challengePath)
    return false
  }

  /**
   * Returns a text that changes when the log is written. It includes the files' modification times, because the files
   * of the log are allocated in advance, so that a write does not change their size.
   */
  async #readLogStamp(): Promise<string> {
    const paths = this.#logDir === undefined ? [] : await refreshDirectory(this.#logDir)
    const files = await Promise.all(paths.map((path) => statFile(path)))
    return files.map((file, i) => `${paths[i]} ${file?.bytes} ${file?.modifiedNs}`).join()
  }

  /**
   * Takes over after an unanswered challenge, by renaming the challenge file to the holder file. If the challenge is
   * another contender's, first replaces it with one that names this process. Returns whether this process has won.
   */
  async #replaceHolder(isOwnChallenge: boolean): Promise<boolean> {
    const leaseEnd = newLeaseEnd()
    try {
      if (!isOwnChallenge) {
        await nodeDisk.unlink(this.#challengePath)
        if ((await createHolderFile(this.#challengePath, this.#own)) === 'exists') return false
      }
      await nodeDisk.rename(this.#challengePath, this.#holderPath)
    } catch (error) {
      unlessMissing(error)
      // The challenge file has disappeared. Normally the holder has answered, or another contender has won.
      //
      // But the holder file may now name this process, after this race with another contender, B:
      // 1. This process replaces B's challenge file with its own.
      // 2. B renames that file to the holder file, and reads it.
      // 3. If B finds this process's name, B gives up. If the file is still empty, B believes that it has won.
      // So challenge a second time. That takes longer than B's lease.
      return isSame(await readUncached(this.#holderPath), this.#own) && this.#challenge(this.#own)
    }
    const holder = await readUncached(this.#holderPath)
    if (holder != null && !this.isOwn(holder)) return false
    await this.#hold(leaseEnd)
    return true
  }

  async #hold(leaseEnd: LeaseEnd): Promise<void> {
    this.#state = 'held'
    this.#leaseEnd = leaseEnd
    this.#stamp = await this.#readStamp(nodeDisk)
    this.#answerLater()
  }

  async #readStamp(disk: Disk): Promise<string | undefined> {
    const file = await (disk.stat ?? statFile)(this.#holderPath)
    return file && `${file.bytes} ${file.modifiedNs}`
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
    const path = this.#challengePath
    this.#mayCacheListings ??= await mayCacheListings(dirname(path))
    return (this.#mayCacheListings && (await existsByLookup(path))) || existsUncached(path, nodeDisk)
  }

  /** Whether `holder` describes this very claim. Another claim of the same process does not count. */
  isOwn(holder: Holder): boolean {
    return isSame(holder, this.#own)
  }

  #isGone(holder: Holder | null): boolean {
    return !isSame(holder, this.#own) && judgeHolder(holder, this.#own) === 'gone'
  }
}

interface LeaseEnd {
  readonly monotonicMs: number
  readonly wallMs: number
}

const newLeaseEnd = (): LeaseEnd => ({
  monotonicMs: clock.monotonicMs() + LEASE_MS,
  wallMs: clock.wallMs() + LEASE_MS,
})

const readUncached = (path: string): Promise<Found> => refreshFile(path).then(() => readHolder(path))

const isSame = (holder: Found, otherHolder: Found): boolean => holder?.claim?.id === otherHolder?.claim?.id

const remove = (path: string): Promise<void> => retryWhileBusy(() => fs.promises.rm(path, { force: true }))
