/**
 * Lets a node survive a full disk (H37 in docs/internals/hazards.md). A failed write to the Raft log can stop the node,
 * so this class allocates space in advance, and tells the node when it has to refuse new commands (the writes that
 * callers ask for). It keeps three files of zeros:
 *
 * - The next segment. A segment is one file of the Raft log. The log normally takes this file when its current
 *   segment ends.
 * - The reserve, a small segment that the log gets when the volume is full. It has room for what must be written even
 *   then: Raft's term and vote, a new leader's no-op entry, and expiries.
 * - The ballast, which is deleted when a snapshot, or a write of the identity file, finds the volume full. Only a
 *   snapshot lets the log shrink.
 *
 * The first two are called spare files. One background task, `#makeAll`, creates all three. Everything else only uses
 * them up. The task decides on each file afresh after every `await`, so it does not matter what was used up meanwhile:
 *
 * | file         | is used up by                          | is created again                             |
 * | ------------ | -------------------------------------- | -------------------------------------------- |
 * | reserve      | `take`, only while the volume is full  | first                                        |
 * | ballast      | `releaseBallast`                       | second, but not while a snapshot borrows it  |
 * | next segment | `take`                                 | last, and if it is too small for a `take`    |
 *
 * The volume counts as full from the moment that a file cannot be created, a write fails (`foundFull`), or the ballast
 * is released. It stays so until the task, which is retried, finds all three files in place. Meanwhile `hasRoom`
 * accepts at most what fits into space that is allocated already. A full disk, or the deletion of one of these files,
 * is survived. Any other error of the task fails the storage.
 *
 * The Raft log, the snapshots and the change log (the history of changes to keys) share one `Space`, and report to it
 * what they write. volume-meter.ts turns these reports and its measurements into sizes and limits, the "plan".
 */
import { join } from 'node:path'

import { Backoff } from '../../../core/base/time.ts'
import type { VolumePlan } from '../../../engine/helpers/volume-plan.ts'
import { SMALL_SEGMENT_BYTES, withSlack } from '../../../engine/helpers/volume-sizes.ts'
import { ConcordError } from '../../../core/errors.ts'
import type { LogRoom, Timer } from '../../../engine/ports.ts'
import { isDiskFull } from '../../../engine/helpers/disk-full.ts'
import { type Disk, diskFull, errorCode } from './disk.ts'
import { storageFailed, storageRefused } from './errors.ts'
import { BALLAST, logDir, parseSpareName, snapshotDir, spareName, temporary } from './layout.ts'
import { MAX_SEGMENT_BYTES } from './log/segment.ts'
import { type MeterOptions, UNKNOWN_BYTES, VolumeMeter } from './volume-meter.ts'
import { createZeroFile, isGone, resizeAndClose, sizeOf } from './zero-files.ts'

const PAGE_BYTES = 4096
/** From this size on, writing a batch to a sparse file is not slower. */
const LARGE_BATCH_BYTES = 128 * 1024
/**
 * On a full volume, log entries must leave `HARD_STATE_BYTES` free for term and vote, or a quarter of the size of the
 * reserve if that is less.
 */
const HARD_STATE_BYTES = 64 * 1024
const HARD_STATE_SHARE = 4
/**
 * How often the volume is measured while nothing is written. `near` applies if the data takes over half of its quota,
 * which is the most data that the volume can hold.
 */
const MEASURE_MS = { near: 1000, far: 10_000 } as const
const RETRY_FIRST_MS = 50
const RETRY_LAST_MS = 5000
/** In a `LogRoom`: not even an empty batch fits. */
export const NO_ROOM = -1

/** A file that is to become a segment. Unless it is sparse, it exists already, and is filled with zeros. */
export interface Spare {
  readonly path: string
  readonly bytes: number
  /** The log creates the file itself, with its full length. Its space is allocated only when it is written. */
  readonly sparse?: boolean
}

export interface SpaceOptions extends MeterOptions {
  /** The same disk, for the calls of `take`, because an append waits for them. */
  readonly urgentDisk: Disk
  /** Called at most once, when the background task fails for another reason than a full disk or a deleted file. */
  readonly failed: (error: ConcordError) => void
}

const wholePages = (bytes: number): number => Math.ceil(bytes / PAGE_BYTES) * PAGE_BYTES

export class Space {
  readonly #options: SpaceOptions
  readonly #meter: VolumeMeter
  readonly #ballastPath: string
  /** The spare file for the next segment, if it is ready. */
  #next: Spare | undefined
  #reserve: Spare | undefined
  /** The ballast was released for the running snapshot, and is not created again before that ends. */
  #isBallastLent = false
  /**
   * The least size of the next segment, as a waiting `take` has asked for it. Reset when that segment is taken, or when
   * the background task finds the volume full.
   */
  #requiredBytes = 0
  /** The preferred size of the next segment, if the volume allows it. */
  #preferredBytes = SMALL_SEGMENT_BYTES
  #lastSpareNumber = 0
  #failure: ConcordError | undefined
  #closed = false

  // The background task. `refill` starts it, and cancels a planned retry.

  #running: Promise<void> | undefined
  #retry: Timer | undefined
  readonly #backoff = new Backoff(RETRY_FIRST_MS, RETRY_LAST_MS)
  /**
   * Wakes the call of `take` that waits for the task. There is at most one, because the log writes one batch at a time.
   */
  #wakeTaker: (() => void) | undefined

  constructor(options: SpaceOptions) {
    this.#options = options
    this.#ballastPath = join(snapshotDir(options.dir), BALLAST)
    this.#meter = new VolumeMeter(options)
  }

  get plan(): VolumePlan {
    return this.#meter.plan
  }

  /**
   * Finds the spare files and the ballast that an earlier start has left, and deletes the spare files that are not
   * needed.
   */
  async open(): Promise<void> {
    const { disk, dir } = this.#options
    await this.#meter.measure()
    const spares: Spare[] = []
    for (const name of (await disk.list(logDir(dir))) ?? []) {
      const spareNumber = parseSpareName(name)
      if (spareNumber === undefined) continue
      this.#lastSpareNumber = Math.max(this.#lastSpareNumber, spareNumber)
      const path = join(logDir(dir), name)
      spares.push({ path, bytes: await sizeOf(disk, path) })
    }
    spares.sort((a, b) => a.bytes - b.bytes)
    for (const spare of spares) {
      if (spare.bytes >= this.plan.smallSegmentBytes && this.#reserve === undefined) this.#setReserve(spare)
      else if (spare.bytes >= this.plan.smallSegmentBytes && this.#next === undefined) this.#next = spare
      else await disk.unlink(spare.path)
    }
    this.#meter.update({ ballastBytes: await sizeOf(disk, this.#ballastPath) })
  }

  // ---------------------------------------------------------------------------------------------- reports of writers

  /**
   * Notes that files were deleted, and starts a measurement. If space is short, waits for that measurement, so that the
   * next write of the caller sees the freed space.
   */
  async freed(): Promise<void> {
    const isTight = this.plan.roomForMoreChanges < this.plan.segmentBytes
    if (isTight) await this.#running
    this.refill()
    if (isTight) await this.#running
  }

  /** Notes that `bytes` were written. `sparse` is true if they went into space that was not allocated before. */
  wrote(bytes: number, sparse: boolean): void {
    if (sparse) this.#meter.noteGrowth(bytes)
    if (this.#meter.countWrite(bytes)) this.refill()
  }

  /** A write has failed because the disk is full, before this class noticed it. */
  foundFull(): void {
    this.#meter.update({ isFull: true })
    this.#retryLater()
  }

  /**
   * Runs `remove`, which deletes older snapshots or an incomplete snapshot, and keeps the freed space for the next one.
   *
   * @param obsoleteSnapshotBytes the size of the older snapshots that stay on disk because they are still being read.
   * If it is left out, that size has not changed.
   */
  async deleteSnapshots(remove: () => Promise<void>, obsoleteSnapshotBytes?: number): Promise<void> {
    await this.#meter.deleteSnapshots(remove, obsoleteSnapshotBytes)
    this.refill()
  }

  /**
   * Notes how large a snapshot of the present data would be, and whether a snapshot is being written. Once that
   * snapshot has ended, a ballast that was released for it can be created again.
   */
  expectSnapshot(bytes: number, isRunning: boolean): void {
    if (bytes !== this.#meter.use.nextSnapshotBytes || isRunning !== this.#meter.use.isSnapshotRunning)
      this.#meter.update({ nextSnapshotBytes: bytes, isSnapshotRunning: isRunning })
    if (isRunning || !this.#isBallastLent) return
    this.#isBallastLent = false
    this.refill()
  }

  /** The file of a snapshot has grown by `bytes`, to `fileBytes`. */
  snapshotGrew(bytes: number, fileBytes: number): void {
    this.#meter.noteGrowth(bytes)
    this.#meter.update({ writtenSnapshotBytes: fileBytes })
  }

  /** Notes that the log has opened a segment of `bytes`. The next segment should be twice as large. */
  segmentOpened(bytes: number): void {
    this.#preferredBytes = bytes * 2
  }

  /**
   * Notes that a segment has reached its limit of entries with only `bytes` in it. The next segment need not be much
   * larger than that.
   */
  segmentEndedEarly(bytes: number): void {
    this.#preferredBytes = wholePages(withSlack(bytes))
  }

  /** Notes the size of the newest snapshot, on which the size of the ballast depends. */
  snapshotTaken(bytes: number): void {
    this.#meter.update({ lastSnapshotBytes: bytes })
    this.refill()
  }

  // ---------------------------------------------------------------------------------------------- limits

  /** Returns the plan, which has the quota, and starts a measurement if one is due. See `LogStore.volumeQuota`. */
  pollQuota(): VolumePlan {
    const isNear = 2 * this.#meter.use.nextSnapshotBytes > this.plan.quotaBesideOthersBytes
    if (this.#meter.areOthersOlderThan(isNear ? MEASURE_MS.near : MEASURE_MS.far)) this.refill()
    return this.plan
  }

  /**
   * Whether the log can afford to end its segment early: the next segment is ready, and more than a whole segment of
   * space is available.
   */
  get hasSegmentToSpare(): boolean {
    return this.#next !== undefined && this.plan.roomForOneBatch > this.plan.segmentBytes
  }

  /**
   * Whether the log can accept a batch (one append) of `bytes`. `left` is the space left in the current segment. Unless
   * the volume is known to be full, free space counts too, even if no spare file has been made from it yet.
   */
  hasRoom(bytes: number, left: number): boolean {
    if (bytes > this.plan.commandLimit) return false
    if (!this.#meter.use.isFull && !this.#closed && wholePages(bytes) <= this.plan.roomForOneBatch)
      return true
    return bytes <= this.room(left).commandBytes
  }

  /**
   * Returns how much the log can take, in batches of any size. `commandBytes` is the space for new commands.
   * `entryBytes` is the space for entries that must be written, such as entries that a leader has already accepted. On
   * a full volume it counts on the reserve.
   *
   * Only a part of the free space counts, because each segment may leave some space unused at its end. `left` is the
   * space left in the current segment.
   */
  room(left: number): LogRoom {
    if (this.#closed) return { commandBytes: NO_ROOM, entryBytes: NO_ROOM }
    const freeBytes = Math.max(left, this.#next?.bytes ?? 0)
    if (!this.#meter.use.isFull) {
      const commandBytes = Math.min(Math.max(freeBytes, this.plan.roomForManyBatches), this.plan.commandLimit)
      return { commandBytes, entryBytes: this.plan.entryLimit }
    }
    const hardStateBytes = Math.min(HARD_STATE_BYTES, this.plan.smallSegmentBytes / HARD_STATE_SHARE)
    if (this.#reserve === undefined) return { commandBytes: NO_ROOM, entryBytes: freeBytes - hardStateBytes }
    // On a full volume, new commands are accepted only while both the reserve and the ballast exist.
    const hasBallast = this.#meter.use.ballastBytes > 0
    return {
      commandBytes: hasBallast ? freeBytes : NO_ROOM,
      entryBytes: Math.min(Math.max(freeBytes, this.#reserve.bytes - hardStateBytes), this.plan.entryLimit),
    }
  }

  /** Returns the sizes as they are known now, and starts the next measurement. An unknown volume size is given as 0. */
  pollUsage(): { readonly snapshotBytes: number; readonly freeBytes: number; readonly totalBytes: number } {
    this.refill()
    const { lastSnapshotBytes, freeBytes, totalBytes } = this.#meter.use
    if (totalBytes === UNKNOWN_BYTES) return { snapshotBytes: lastSnapshotBytes, freeBytes: 0, totalBytes: 0 }
    return { snapshotBytes: lastSnapshotBytes, freeBytes: Math.max(0, freeBytes), totalBytes }
  }

  /**
   * Returns how much the change log may add, given that its files have `usedBytes`. Up to the size of one segment it
   * gets space more readily, because even watches that keep up need that much.
   */
  roomForChanges(usedBytes: number): number {
    const { segmentBytes, roomForFirstChanges, roomForMoreChanges } = this.plan
    return usedBytes < segmentBytes ? roomForFirstChanges : roomForMoreChanges
  }

  // ---------------------------------------------------------------------------------------------- handing out space

  /**
   * Returns a spare file for a segment of at least `bytes`. The caller renames the file. The choices are, in this
   * order:
   *
   * - A sparse file, which the caller creates, if `mayBeSparse` is set and the volume has enough free space. It is
   *   chosen if the next segment is missing or too small, to avoid a wait. It is also chosen for a large batch, because
   *   allocating the space with the write is then faster than writing zeros in advance.
   * - The next segment.
   * - The reserve, if the volume is full.
   * - A new file of zeros, for which the call waits.
   *
   * On a full volume the call rejects with `STORAGE_FULL` instead of waiting, because it would hold up smaller batches
   * that still fit. It also rejects instead of waiting if the store is closed or has failed.
   */
  async take(bytes: number, mayBeSparse: boolean): Promise<Spare> {
    for (;;) {
      const suitsNext = this.#next !== undefined && this.#next.bytes >= bytes && bytes < LARGE_BATCH_BYTES
      if (mayBeSparse && !suitsNext && bytes <= this.plan.roomForSparseSegment) return this.#planSparse(bytes)
      const spare = this.#takeReadySpare(bytes)
      if (spare === undefined) await this.#waitForNextSegment(bytes)
      else if (!(await isGone(this.#options.urgentDisk, spare.path))) return spare
    }
  }

  #takeReadySpare(bytes: number): Spare | undefined {
    const next = this.#next
    if (next !== undefined && next.bytes >= bytes) {
      this.#next = undefined
      this.#requiredBytes = 0
      return next
    }
    const reserve = this.#reserve
    if (!this.#meter.use.isFull || reserve === undefined || reserve.bytes < bytes) return undefined
    this.#setReserve(undefined)
    return reserve
  }

  /** Asks the background task for a next segment of at least `bytes`. Throws if there is no hope of getting one. */
  #waitForNextSegment(bytes: number): Promise<void> {
    if (this.#failure !== undefined) throw this.#failure
    if (this.#closed) throw new ConcordError('STORAGE_FULL', 'closed while waiting for space on the volume')
    if (this.#meter.use.isFull)
      throw new ConcordError('STORAGE_FULL', `the volume has no space for ${bytes} bytes of log`)
    this.#requiredBytes = Math.min(MAX_SEGMENT_BYTES, Math.max(this.#requiredBytes, wholePages(bytes)))
    this.refill()
    return new Promise((resolve) => (this.#wakeTaker = resolve))
  }

  #planSparse(bytes: number): Spare {
    const path = temporary(this.#newSparePath())
    const usualBytes = bytes < LARGE_BATCH_BYTES ? this.#plannedNextBytes : this.plan.segmentBytes
    return { path, bytes: Math.max(usualBytes, bytes), sparse: true }
  }

  /**
   * Returns a spare file for the first segment of a new log. Rejects with `STORAGE_FULL` instead of waiting for space.
   */
  async takeFirst(): Promise<Spare> {
    const spare = this.#next ?? this.#reserve
    if (spare !== undefined) {
      this.#forgetSpare(spare.path)
      return spare
    }
    const bytes = this.plan.smallSegmentBytes
    const path = this.#newSparePath()
    try {
      await this.#make(path, bytes)
    } catch (error) {
      throw storageRefused('create', path, error)
    }
    return { path, bytes }
  }

  /**
   * Deletes the ballast, so that a snapshot or a write of the identity file can use its space. Returns false if no
   * space can have become free, so that another attempt to write would be useless.
   */
  async releaseBallast(): Promise<boolean> {
    // Wait for the background task, which may be creating the ballast. That file takes space already. Either it is
    // completed and deleted below, or the background task deletes it for lack of space.
    const running = this.#running
    this.#isBallastLent = this.#meter.use.isSnapshotRunning
    await running
    if (this.#meter.use.ballastBytes === 0) return running !== undefined
    this.#meter.update({ ballastBytes: 0, isFull: true })
    await this.#options.disk.unlink(this.#ballastPath)
    this.#retryLater()
    return true
  }

  // ---------------------------------------------------------------------------------------------- background task

  /**
   * Starts the background task, which measures the volume and creates the missing files. Does nothing if that task is
   * running or has failed, or after `close`. Called, for example, when a file was used up or a measurement is due.
   */
  refill(): void {
    if (this.#closed || this.#failure !== undefined || this.#running !== undefined) return
    this.#options.clock.cancel(this.#retry)
    this.#retry = undefined
    this.#running = this.#makeAll().then(() => {
      this.#running = undefined
      this.#wakeTaker?.()
    })
  }

  /** Creates the missing files, the most important first. Never rejects. */
  async #makeAll(): Promise<void> {
    try {
      await this.#meter.measure()
      if (this.#meter.areOthersOlderThan(MEASURE_MS.near)) await this.#meter.measureOthers()
      while (!this.#closed) {
        const ballastGrowthBytes = this.plan.ballastBytes - this.#meter.use.ballastBytes
        if (ballastGrowthBytes < 0) await this.#shrinkBallast()
        else if (this.#reserve === undefined) await this.#makeReserve()
        else if (ballastGrowthBytes > 0 && this.#isBallastLent) return this.#waitForSpace()
        else if (ballastGrowthBytes > 0) await this.#makeBallast()
        else if (this.#next === undefined || this.#next.bytes < this.#requiredBytes) await this.#makeNext()
        else break
        await this.#meter.measure()
      }
      this.#meter.update({ isFull: false })
      this.#backoff.reset()
    } catch (error) {
      this.#handleWorkError(error)
    }
  }

  #waitForSpace(): void {
    // A caller that still needs a large segment asks again. For all other callers, a small segment is better than none.
    this.#requiredBytes = 0
    this.foundFull()
  }

  #handleWorkError(error: unknown): void {
    const { disk, dir } = this.#options
    if (isDiskFull(error)) return this.#waitForSpace()
    // Another process has deleted a file that holds no data, so try again. If data was deleted too, the watchdog
    // (watchdog.ts) finds that out.
    if (errorCode(error) === 'ENOENT' && disk.stat !== undefined) return this.#retryLater()
    if (this.#closed) return
    this.#failure = storageFailed('allocate space in', dir, error)
    this.#options.failed(this.#failure)
  }

  /** Forgets a spare file, because the log has taken it or another process has deleted it. */
  #forgetSpare(path: string): void {
    if (path === this.#next?.path) this.#next = undefined
    if (path === this.#reserve?.path) this.#setReserve(undefined)
  }

  #setReserve(spare: Spare | undefined): void {
    this.#reserve = spare
    this.#meter.update({ hasReserve: spare !== undefined })
  }

  async #makeReserve(): Promise<void> {
    const spare = { path: this.#newSparePath(), bytes: this.plan.smallSegmentBytes }
    if (await this.#make(spare.path, spare.bytes)) this.#setReserve(spare)
  }

  /** Creates the next segment. Deletes the smaller one that it replaces, unless the log has taken that meanwhile. */
  async #makeNext(): Promise<void> {
    const spare = { path: this.#newSparePath(), bytes: this.#plannedNextBytes }
    if (!(await this.#make(spare.path, spare.bytes))) return
    const replaced = this.#next
    this.#next = spare
    if (replaced !== undefined) await this.#options.disk.unlink(replaced.path)
  }

  async #makeBallast(): Promise<void> {
    const { ballastBytes } = this.plan
    if (await this.#make(this.#ballastPath, ballastBytes)) this.#meter.update({ ballastBytes })
  }

  /** Shrinks a ballast that is larger than the plan now wants. Truncation needs no free space, and no fsync. */
  async #shrinkBallast(): Promise<void> {
    const bytes = this.plan.ballastBytes
    this.#meter.update({ ballastBytes: bytes })
    await resizeAndClose(await this.#options.disk.open(this.#ballastPath, 'update'), bytes)
  }

  #retryLater(): void {
    if (this.#closed || this.#retry !== undefined) return
    this.#retry = this.#options.clock.after(this.#backoff.next(), () => {
      this.#retry = undefined
      this.refill()
    })
  }

  get #plannedNextBytes(): number {
    const { spareBytes, smallSegmentBytes } = this.plan
    return Math.max(Math.min(this.#preferredBytes, spareBytes), this.#requiredBytes, smallSegmentBytes)
  }

  /** Returns a name that has not been used before, because the log may still be renaming an earlier spare file. */
  #newSparePath(): string {
    this.#lastSpareNumber++
    return join(logDir(this.#options.dir), spareName(this.#lastSpareNumber))
  }

  /**
   * Durably creates a file of zeros. Throws at once if it cannot fit. False if the store was closed in the meantime.
   */
  #make(path: string, bytes: number): Promise<boolean> {
    if (bytes > this.#meter.use.freeBytes) throw diskFull('the volume has no space for it')
    return createZeroFile(this.#options.disk, path, bytes, () => this.#closed)
  }

  // ---------------------------------------------------------------------------------------------- repairs and closing

  /** Whether another process has deleted a spare file, the ballast, or the directory of the ballast. */
  async isDamaged(): Promise<boolean> {
    for (const path of this.#expectedPaths) {
      // Ask again whether the file is expected, because the log may have taken it during the check.
      if ((await isGone(this.#options.disk, path)) && this.#expectedPaths.includes(path)) return true
    }
    return false
  }

  get #expectedPaths(): string[] {
    const ballast = this.#meter.use.ballastBytes > 0 ? this.#ballastPath : snapshotDir(this.#options.dir)
    return [ballast, this.#next?.path, this.#reserve?.path].filter((path) => path !== undefined)
  }

  /** Forgets the deleted files, and begins to create them again. */
  async repair(): Promise<void> {
    const { disk, dir } = this.#options
    if (await disk.makeDir(snapshotDir(dir))) await disk.syncDir(dir)
    for (const path of this.#expectedPaths) {
      if (!(await isGone(disk, path))) continue
      this.#forgetSpare(path)
      if (path === this.#ballastPath) this.#meter.update({ ballastBytes: 0 })
    }
    this.refill()
  }

  /** Waits for the background task, which ends the wait of `take`. The spare files stay for the next start. */
  async close(): Promise<void> {
    this.#closed = true
    this.#options.clock.cancel(this.#retry)
    await this.#running
  }
}
