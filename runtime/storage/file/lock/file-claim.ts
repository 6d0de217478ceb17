/**
 * The lock that needs only files, for mounts through which neither locks nor sockets pass, as between a host and its virtual
 * machine.
 *
 * The holder file names the holder. A contender that cannot prove it gone writes its own name into a challenge file, and a
 * living holder answers by deleting that. Without an answer the contender renames the challenge to the holder file. Only one
 * of the deletion and the rename can succeed. Both sides read past the caches of their mounts: see mount-cache.ts. A contender
 * also gives up if the log has changed during its challenge, since a holder that has missed it may still be writing.
 *
 * A holder that was paused may have missed a challenge. So it trusts its claim only for a while after it has last looked for
 * one, and reads the holder file before it writes again.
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
/** A contender waits this long for an answer: the lease, and a margin for a slow mount. */
const CHALLENGE_MS = 5000
const POLL_MS = 50

/** Other processes run in real time, whatever clock the node has. */
const { clock } = systemPorts

type Found = Holder | null | undefined

export class FileClaim {
  readonly #holderPath: string
  readonly #challengePath: string
  readonly #logDir: string | undefined
  readonly #own: OwnHolder
  /** By both clocks: on some systems the monotonic one stands still while the machine sleeps. */
  #leaseEnd: LeaseEnd = { monotonicMs: -Infinity, wallMs: -Infinity }
  #state: 'contending' | 'held' | 'lost' | 'released' = 'contending'
  /** The holder that is gone, whose file `take` deletes. */
  #predecessor: Found
  /** Size and time of the holder file when it could not be that of a successor; undefined if it was missing. */
  #stamp: string | undefined
  #mayCacheListings: boolean | undefined
  #timer: Timer | undefined
  #answering: Promise<unknown> | undefined

  constructor(dir: string, files: LockFiles, own: OwnHolder) {
    this.#holderPath = join(dir, files.holder)
    this.#challengePath = join(dir, files.challenge)
    this.#logDir = files.log && join(dir, files.log)
    this.#own = own
  }

  /**
   * The first step, with the kernel's lock: challenges a holder that the locks of this machine may not exclude, for up to
   * `CHALLENGE_MS`. False if the directory is in use.
   */
  async outlastHolder(): Promise<boolean> {
    let holder = await readUncached(this.#holderPath)
    if (holder !== undefined && this.#isGone(holder)) {
      // End the challenge of a contender elsewhere, or find that it has won.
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
   * The second step, with all locks of this machine. False if a process elsewhere has taken the directory meanwhile.
   *
   * @param isCovered another lock excludes all other holders, so the first step was left out.
   */
  async take(isCovered: boolean): Promise<boolean> {
    if (this.#state === 'held') return true
    if (isCovered || this.#predecessor !== undefined) await remove(this.#holderPath)
    const leaseEnd = newLeaseEnd()
    if ((await createHolderFile(this.#holderPath, this.#own)) === 'exists') return false
    await this.#hold(leaseEnd)
    return true
  }

  /** No other process can have won a challenge. While this is false, call `renew` before a write. */
  get isFresh(): boolean {
    const { monotonicMs, wallMs } = this.#leaseEnd
    return this.#state !== 'lost' && clock.monotonicMs() < monotonicMs && clock.wallMs() < wallMs
  }

  /** Answers a challenge, and extends the lease. False if another process has taken the directory. Never rejects. */
  renew(disk: Disk = nodeDisk): Promise<boolean> {
    return this.#renew(disk, () => existsUncached(this.#challengePath, disk))
  }

  async #renew(disk: Disk, findChallenge: () => Promise<boolean>): Promise<boolean> {
    const leaseEnd = newLeaseEnd()
    try {
      const isChallenged = await findChallenge()
      if (isChallenged && (await this.read(disk)) !== 'other')
        await disk.unlink(this.#challengePath).catch(unlessMissing)
      if (isChallenged || !this.isFresh) await this.read(disk)
      this.#leaseEnd = leaseEnd
    } catch {
      // An error of the disk proves no loss, and also fails the next write.
    }
    return this.#state !== 'lost'
  }

  /**
   * Whom the holder file names. The claim is lost for good once that is another process.
   *
   * This process may read no pid: the file is missing, empty on a full volume or another user's, or no descriptor is free. The claim
   * is then lost if the file has changed while the lease had run out: a successor deletes it when it closes the directory.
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

  /** @param isInPlace false if the path leads to another directory by now, whose files then stay. */
  async release(isInPlace: () => Promise<boolean>): Promise<void> {
    if (this.#state === 'held') this.#state = 'released'
    clock.cancel(this.#timer)
    await this.#answering
    if (this.#state === 'released' && (await this.read()) === 'own' && (await isInPlace()))
      await remove(this.#holderPath)
  }

  async #challenge(holder: Holder | null): Promise<boolean> {
    const result = await createHolderFile(this.#challengePath, this.#own)
    // Without space for a challenge, the locks of this machine are all there is.
    if (result === 'no-space') {
      // Give up if this is the second challenge: the first has met another contender, which may hold a lease.
      if (holder === this.#own) return false
      this.#predecessor = holder
      return true
    }
    // A challenge that exists is that of another contender, which may have been killed. Its answer serves both.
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
      // A file that was still being written names a process by now.
      challenge ??= pending
      const hasEnded = current === undefined || this.#isGone(current)
      if (hasEnded || !isSame(current, holder)) {
        if (isOwnChallenge) await remove(this.#challengePath)
        if (hasEnded) this.#predecessor = current
        return hasEnded
      }
      if (pending === undefined || (pending !== null && !isSame(pending, challenge))) return false
    }
    if ((await this.#readLogStamp()) === logStamp) return this.#replaceHolder(isOwnChallenge)
    if (isOwnChallenge) await remove(this.#challengePath)
    return false
  }

  /** Changes with every write to the log. The size alone does not: segments are allocated in advance. */
  async #readLogStamp(): Promise<string> {
    const paths = this.#logDir === undefined ? [] : await refreshDirectory(this.#logDir)
    const files = await Promise.all(paths.map((path) => statFile(path)))
    return files.map((file, i) => `${paths[i]} ${file?.bytes} ${file?.modifiedNs}`).join()
  }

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
      // Another contender may have renamed this challenge in place of its own. That contender gives up if it then reads this
      // process as the holder, but not if the file was still empty. So challenge a second time, which outlasts its lease.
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

  /** No write waits for this, so it may use the thread pool. Other mounts are spared the lookup, which waits while a file system is frozen. */
  async #pollChallenge(): Promise<boolean> {
    const path = this.#challengePath
    this.#mayCacheListings ??= await mayCacheListings(dirname(path))
    return (this.#mayCacheListings && (await existsByLookup(path))) || existsUncached(path, nodeDisk)
  }

  /** Whether the holder file was written for this claim, as opposed to another one of this process. */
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

const isSame = (one: Found, other: Found): boolean => one?.claim?.id === other?.claim?.id

const remove = (path: string): Promise<void> => retryWhileBusy(() => fs.promises.rm(path, { force: true }))
