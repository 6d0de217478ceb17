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
 * The first two are called spare files. While one of the three files cannot be created, the volume counts as full.
 * `hasRoom` then accepts at most what fits into space that is allocated already, and creation is retried with
 * increasing delays. The files are created in the background, one at a time. A full disk, or the deletion of one of
 * these files, is survived. Any other error in that work fails the storage.
 *
 * This class measures the volume and creates the files. `planVolume` computes the sizes and limits, the "plan", from
 * these measurements. The Raft log, the snapshots and the change log (the history of changes to keys) share one
 * `Space`, and report to it what they write.
 */
import { dirname, join } from 'node:path'

import { Backoff } from '../../../core/base/time.ts'
import { type VolumePlan, planVolume } from '../../../engine/helpers/volume-plan.ts'
import { SMALL_SEGMENT_BYTES, type VolumeUse, withSlack } from '../../../engine/helpers/volume-sizes.ts'
import { ConcordError } from '../../../core/errors.ts'
import type { Clock, LogRoom, Timer } from '../../../engine/ports.ts'
import { isDiskFull } from '../../../engine/helpers/disk-full.ts'
import { type Disk, diskFull, errorCode, writeAll } from './disk.ts'
import { storageFailed, storageRefused } from './errors.ts'
import { sizesOfFiles } from './file-sizes.ts'
import { BALLAST, logDir, parseSpareName, snapshotDir, spareName, temporary } from './layout.ts'
import { MAX_SEGMENT_BYTES, MIN_SEGMENT_BYTES } from './log/segment.ts'

const MiB = 1024 * 1024
const PAGE_BYTES = 4096
/** Files are written and synced in pieces of this size, so that an fsync of the log never waits long. */
const PIECE_BYTES = MiB
/** The free space is measured again after this many bytes were written. */
const MEASURE_BYTES = 4 * MiB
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
/** If two more snapshots would still leave this much free, the space that other files take is not measured. */
const AMPLE_BYTES = 2048 * MiB
/**
 * Some file systems report a size of 0, such as ramfs or a tmpfs without a limit. They are planned as if they had this
 * size, so only a failed write shows that one is full. It is beyond the safe integers, so that no quota results from it.
 */
const UNKNOWN_BYTES = 2 ** 60
const RETRY_FIRST_MS = 50
const RETRY_LAST_MS = 5000

/** A file of zeros that is to become a segment. */
export interface Spare {
  readonly path: string
  readonly bytes: number
  /** The file has its full length, but its space is allocated only when it is written. */
  readonly sparse?: boolean
}

export interface SpaceOptions {
  readonly disk: Disk
  /** The same disk, for the calls of `take`, because an append waits for them. */
  readonly urgentDisk: Disk
  readonly dir: string
  readonly clock: Clock
  /** The largest size of a segment. */
  readonly segmentBytes: number
  /** Called at most once, when the background work fails for another reason than a full disk or a deleted file. */
  readonly failed: (error: ConcordError) => void
}

/** A file that has to be created. `done` registers it once it exists. */
interface Missing {
  readonly path: string
  readonly bytes: number
  readonly done: () => void
}

const wholePages = (bytes: number): number => Math.ceil(bytes / PAGE_BYTES) * PAGE_BYTES

export class Space {
  readonly #options: SpaceOptions
  readonly #ballastPath: string
  /** The spare file for the next segment, if it is ready. */
  #next: Spare | undefined
  #reserve: Spare | undefined
  /** The input of the plan. Only `#update` changes it, and discards the cached `#plan` as it does. */
  readonly #use: Readonly<VolumeUse>
  #plan: VolumePlan | undefined
  /** The ballast was released for the running snapshot, and is not created again before that ends. */
  #isBallastInUse = false
  /**
   * The least size of the next segment, as a waiting `take` has asked for it. Reset when that segment is taken, or when
   * the background work finds the volume full.
   */
  #needBytes = 0
  /** The preferred size of the next segment, if the volume allows it. */
  #wishBytes = SMALL_SEGMENT_BYTES
  /** The last measurement of the space that the other files on the volume take, such as those of other programs. */
  #others = { bytes: Infinity, atMs: -Infinity }
  /** Bytes written since the volume was measured. */
  #writtenBytes = 0
  /**
   * A running total of the bytes written into free space. A measurement may miss the bytes that are written while it
   * runs, so `#measure` subtracts what this total has gained meanwhile.
   */
  #takenBytes = 0
  /** Calls of `deleteSnapshots` in progress. */
  #deletions = 0
  #sparesMade = 0
  /** Spare files that a larger file has replaced, and that are still to be deleted. */
  readonly #discarded: string[] = []
  #broken: ConcordError | undefined
  #closed = false
  #working: Promise<void> | undefined
  #retry: Timer | undefined
  readonly #backoff = new Backoff(RETRY_FIRST_MS, RETRY_LAST_MS)
  /** Wakes the call of `take` that waits for the background work. */
  #wake: (() => void) | undefined
  #zeros: Buffer | undefined

  constructor(options: SpaceOptions) {
    this.#options = options
    this.#ballastPath = join(snapshotDir(options.dir), BALLAST)
    this.#use = {
      totalBytes: 0,
      freeBytes: 0,
      reservedBytes: 0,
      otherBytes: 0,
      minSegmentBytes: MIN_SEGMENT_BYTES,
      maxSegmentBytes: options.segmentBytes,
      ballastBytes: 0,
      hasReserve: false,
      isFull: false,
      lastSnapshotBytes: 0,
      obsoleteSnapshotBytes: 0,
      nextSnapshotBytes: 0,
      writtenSnapshotBytes: 0,
      isSnapshotRunning: false,
    }
  }

  get plan(): VolumePlan {
    return (this.#plan ??= planVolume(this.#use))
  }

  #update(change: Partial<VolumeUse>): void {
    Object.assign(this.#use, change)
    this.#plan = undefined
  }

  #setReserve(spare: Spare | undefined): void {
    this.#reserve = spare
    this.#update({ hasReserve: spare !== undefined })
  }

  /**
   * Finds the spare files and the ballast that an earlier start has left, and deletes the spare files that are not
   * needed.
   */
  async open(): Promise<void> {
    const { disk, dir } = this.#options
    await this.#measure()
    const spares: Spare[] = []
    for (const name of (await disk.list(logDir(dir))) ?? []) {
      const n = parseSpareName(name)
      if (n === undefined) continue
      this.#sparesMade = Math.max(this.#sparesMade, n)
      const path = join(logDir(dir), name)
      spares.push({ path, bytes: await this.#sizeOf(path) })
    }
    spares.sort((a, b) => a.bytes - b.bytes)
    for (const spare of spares) {
      if (spare.bytes >= this.plan.smallSegmentBytes && this.#reserve === undefined) this.#setReserve(spare)
      else if (spare.bytes >= this.plan.smallSegmentBytes && this.#next === undefined) this.#next = spare
      else await disk.unlink(spare.path)
    }
    this.#update({ ballastBytes: await this.#sizeOf(this.#ballastPath) })
  }

  async #sizeOf(path: string): Promise<number> {
    try {
      const file = await this.#options.disk.open(path, 'read')
      const size = await file.size()
      await file.close()
      return size
    } catch (error) {
      if (errorCode(error) === 'ENOENT') return 0
      throw error
    }
  }

  // ---------------------------------------------------------------------------------------------- measuring

  /**
   * Measures the free space. While snapshots are being deleted, only the measurement of `deleteSnapshots` may raise it.
   *
   * @param afterDeletion values that `deleteSnapshots` wants changed in the same step as the free space.
   */
  async #measure(afterDeletion?: Partial<VolumeUse>): Promise<void> {
    const takenBytes = this.#takenBytes
    this.#writtenBytes = 0
    const reported = await this.#options.disk.space(this.#options.dir)
    const volume =
      reported.totalBytes > 0 ? reported : { totalBytes: UNKNOWN_BYTES, freeBytes: UNKNOWN_BYTES }
    const mostBytes = this.#deletions > 0 && afterDeletion === undefined ? this.#use.freeBytes : Infinity
    const freeBytes = Math.min(mostBytes, volume.freeBytes - (this.#takenBytes - takenBytes))
    this.#update({ ...volume, freeBytes, ...afterDeletion })
  }

  /** Whether the other files were last measured at least `ms` ago. False on a disk that no other process can change. */
  #areOthersOlderThan(ms: number): boolean {
    const { disk, clock } = this.#options
    return disk.stat !== undefined && clock.monotonicMs() - this.#others.atMs >= ms
  }

  /**
   * Measures the space that other files take: the used space minus the files of this store. A file of the store that is
   * just being deleted would be mistaken for another file, so the smaller of the last two measurements counts. While
   * the free space is ample (`AMPLE_BYTES`), other files count as 0.
   */
  async #measureOthers(): Promise<void> {
    const { disk, dir, clock } = this.#options
    let bytes = 0
    if (this.#use.freeBytes < 2 * this.#use.nextSnapshotBytes + AMPLE_BYTES) {
      const ownSizes = await sizesOfFiles(disk, dir).catch(() => undefined)
      await this.#measure()
      const { totalBytes, reservedBytes, freeBytes } = this.#use
      if (ownSizes !== undefined) bytes = totalBytes - reservedBytes - freeBytes - ownSizes.totalBytes
    }
    this.#update({ otherBytes: Math.min(bytes, this.#others.bytes) })
    this.#others = { bytes, atMs: clock.monotonicMs() }
  }

  /** Returns the plan, which has the quota, and starts a measurement if one is due. See `LogStore.volumeQuota`. */
  quota(): VolumePlan {
    const isNear = 2 * this.#use.nextSnapshotBytes > this.plan.quotaBesideOthersBytes
    if (this.#areOthersOlderThan(isNear ? MEASURE_MS.near : MEASURE_MS.far)) this.work()
    return this.plan
  }

  /** A file has grown into space that was free at the last measurement. */
  #took(bytes: number): void {
    this.#takenBytes += bytes
    this.#update({ freeBytes: this.#use.freeBytes - bytes })
  }

  /**
   * Runs `remove`, which deletes older snapshots or an incomplete snapshot. The next snapshot needs the space that this
   * frees. So the free space and the state of the snapshots are updated in one step, and the log is never offered that
   * space in between.
   *
   * @param obsoleteSnapshotBytes the size of the older snapshots that stay on disk because they are still being read.
   */
  async deleteSnapshots(
    remove: () => Promise<void>,
    obsoleteSnapshotBytes: number = this.#use.obsoleteSnapshotBytes,
  ): Promise<void> {
    const after = { isSnapshotRunning: false, writtenSnapshotBytes: 0, obsoleteSnapshotBytes }
    this.#deletions++
    try {
      await remove()
      // Ignore a failed measurement here. `work` measures again, and reports the error.
      await this.#measure(after).catch(() => this.#update(after))
    } finally {
      this.#deletions--
    }
    this.work()
  }

  get #nextBytes(): number {
    const { spareBytes, smallSegmentBytes } = this.plan
    return Math.max(Math.min(this.#wishBytes, spareBytes), this.#needBytes, smallSegmentBytes)
  }

  /**
   * Notes how large a snapshot of the present data would be, and whether a snapshot is being written. Once that
   * snapshot has ended, a ballast that was released for it can be created again.
   */
  expectSnapshot(bytes: number, isRunning: boolean): void {
    if (bytes !== this.#use.nextSnapshotBytes || isRunning !== this.#use.isSnapshotRunning)
      this.#update({ nextSnapshotBytes: bytes, isSnapshotRunning: isRunning })
    if (isRunning || !this.#isBallastInUse) return
    this.#isBallastInUse = false
    this.work()
  }

  /** The file of a snapshot has grown by `bytes`, to `fileBytes`. */
  snapshotGrew(bytes: number, fileBytes: number): void {
    this.#took(bytes)
    this.#update({ writtenSnapshotBytes: fileBytes })
  }

  /** Notes that the log has opened a segment of `bytes`. The next segment should be twice as large. */
  segmentOpened(bytes: number): void {
    this.#wishBytes = bytes * 2
  }

  /**
   * Notes that a segment has reached its limit of entries with only `bytes` in it. The next segment need not be much
   * larger than that.
   */
  segmentEndedEarly(bytes: number): void {
    this.#wishBytes = wholePages(withSlack(bytes))
  }

  /**
   * Whether the log can afford to end its segment early: the next segment is ready, and more than a whole segment of
   * space is available.
   */
  get hasSegmentToSpare(): boolean {
    return this.#next !== undefined && this.plan.batchBytes > this.plan.segmentBytes
  }

  /** Notes the size of the newest snapshot, on which the size of the ballast depends. */
  snapshotTaken(bytes: number): void {
    this.#update({ lastSnapshotBytes: bytes })
    this.work()
  }

  // ---------------------------------------------------------------------------------------------- asking

  /**
   * Whether the log can accept a batch (one append) of `bytes`. `left` is the space left in the current segment. Unless
   * the volume is known to be full, free space counts too, even if no spare file has been made from it yet.
   */
  hasRoom(bytes: number, left: number): boolean {
    if (bytes > this.plan.besideSnapshotBytes) return false
    if (!this.#use.isFull && !this.#closed && wholePages(bytes) <= this.plan.batchBytes) return true
    return bytes <= this.room(left).commandBytes
  }

  /**
   * Returns how much the log can take, in batches of any size. `commandBytes` is the space for new commands.
   * `entryBytes` is the space for entries that must be written, such as entries that a leader has already accepted. On
   * a full volume it counts on the reserve. A negative value means no space at all.
   *
   * Only a part of the free space counts, because each segment may leave some space unused at its end. `left` is the
   * space left in the current segment.
   */
  room(left: number): LogRoom {
    if (this.#closed) return { commandBytes: -1, entryBytes: -1 }
    const freeBytes = Math.max(left, this.#next?.bytes ?? 0)
    if (!this.#use.isFull) {
      const { batchesBytes, besideSnapshotBytes, entryBytes } = this.plan
      return { commandBytes: Math.min(Math.max(freeBytes, batchesBytes), besideSnapshotBytes), entryBytes }
    }
    const hardStateBytes = Math.min(HARD_STATE_BYTES, this.plan.smallSegmentBytes / HARD_STATE_SHARE)
    if (this.#reserve === undefined) return { commandBytes: -1, entryBytes: freeBytes - hardStateBytes }
    // On a full volume, new commands are accepted only while both the reserve and the ballast exist.
    const isWhole = this.#use.ballastBytes > 0
    return {
      commandBytes: isWhole ? freeBytes : -1,
      entryBytes: Math.min(Math.max(freeBytes, this.#reserve.bytes - hardStateBytes), this.plan.entryBytes),
    }
  }

  /** Returns the sizes as they are known now, and starts the next measurement. An unknown volume size is given as 0. */
  usage(): { readonly snapshotBytes: number; readonly freeBytes: number; readonly totalBytes: number } {
    this.work()
    const { lastSnapshotBytes, freeBytes, totalBytes } = this.#use
    if (totalBytes === UNKNOWN_BYTES) return { snapshotBytes: lastSnapshotBytes, freeBytes: 0, totalBytes: 0 }
    return { snapshotBytes: lastSnapshotBytes, freeBytes: Math.max(0, freeBytes), totalBytes }
  }

  /**
   * Returns how much the change log may add, given that its files have `heldBytes`. Up to the size of one segment it
   * gets space more readily, because even watches that keep up need that much.
   */
  roomForChanges(heldBytes: number): number {
    const { segmentBytes, firstChangesBytes, moreChangesBytes } = this.plan
    return heldBytes < segmentBytes ? firstChangesBytes : moreChangesBytes
  }

  /**
   * Notes that files were deleted, and starts a measurement. If space is short, waits for that measurement, so that the
   * next write of the caller sees the freed space.
   */
  async freed(): Promise<void> {
    const isTight = this.plan.moreChangesBytes < this.plan.segmentBytes
    if (isTight) await this.#working
    this.work()
    if (isTight) await this.#working
  }

  /** Notes that `bytes` were written. `sparse` is true if they went into space that was not allocated before. */
  wrote(bytes: number, sparse: boolean): void {
    if (sparse) this.#took(bytes)
    this.#writtenBytes += bytes
    if (this.#writtenBytes >= MEASURE_BYTES) this.work()
  }

  /** A write has failed because the disk is full, before this class noticed it. */
  foundFull(): void {
    this.#update({ isFull: true })
    this.#retryLater()
  }

  /** Asks the background work for a next segment of at least `bytes`. */
  #require(bytes: number): void {
    this.#needBytes = Math.min(MAX_SEGMENT_BYTES, Math.max(this.#needBytes, wholePages(bytes)))
    this.work()
  }

  /**
   * Returns a spare file for a segment of at least `bytes`. The caller renames the file. The choices are, in this
   * order:
   *
   * - A new sparse file, if `sparse` allows it and the volume has enough free space. It is chosen if the next segment
   *   is missing or too small, to avoid a wait. It is also chosen for a large batch, because allocating the space with
   *   the write is then faster than writing zeros in advance.
   * - The next segment.
   * - The reserve, if the volume is full.
   * - A new file of zeros, for which the call waits.
   *
   * On a full volume the call rejects with `STORAGE_FULL` instead of waiting, because it would hold up smaller batches
   * that still fit. It also rejects instead of waiting if the store is closed or has failed.
   */
  async take(bytes: number, sparse: boolean): Promise<Spare> {
    for (;;) {
      const next = this.#next
      const fits = next !== undefined && next.bytes >= bytes && bytes < LARGE_BATCH_BYTES
      if (sparse && !fits && bytes <= this.plan.sparseBytes) return this.#makeSparse(bytes)
      if (next !== undefined && next.bytes >= bytes) {
        this.#next = undefined
        this.#needBytes = 0
        if (await this.#isGone(next.path, this.#options.urgentDisk)) continue
        return next
      }
      const reserve = this.#reserve
      if (this.#use.isFull && reserve !== undefined && reserve.bytes >= bytes) {
        this.#setReserve(undefined)
        if (await this.#isGone(reserve.path, this.#options.urgentDisk)) continue
        return reserve
      }
      if (this.#broken !== undefined) throw this.#broken
      if (this.#closed) throw new ConcordError('STORAGE_FULL', 'closed while waiting for space on the volume')
      if (this.#use.isFull)
        throw new ConcordError('STORAGE_FULL', `the volume has no space for ${bytes} bytes of log`)
      const changed = new Promise<void>((resolve) => (this.#wake = resolve))
      this.#require(bytes)
      await changed
    }
  }

  async #makeSparse(bytes: number): Promise<Spare> {
    const path = temporary(this.#newSparePath())
    const size = bytes < LARGE_BATCH_BYTES ? this.#nextBytes : this.plan.segmentBytes
    const spare = { path, bytes: Math.max(size, bytes), sparse: true }
    const file = await this.#options.urgentDisk.open(path, 'create')
    try {
      await file.resize(spare.bytes)
    } finally {
      await file.close()
    }
    return spare
  }

  /**
   * Returns a spare file for the first segment of a new log. Rejects with `STORAGE_FULL` instead of waiting for space.
   */
  async takeFirst(): Promise<Spare> {
    const spare = this.#next ?? this.#reserve
    if (spare !== undefined) {
      if (spare === this.#next) this.#next = undefined
      else this.#setReserve(undefined)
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
    // Wait for the background work, which may be creating the ballast. That file takes space already. Either it is
    // completed and deleted below, or the background work deletes it for lack of space.
    const working = this.#working
    this.#isBallastInUse = this.#use.isSnapshotRunning
    await working
    if (this.#use.ballastBytes === 0) return working !== undefined
    this.#update({ ballastBytes: 0, isFull: true })
    await this.#options.disk.unlink(this.#ballastPath)
    this.#retryLater()
    return true
  }

  // ---------------------------------------------------------------------------------------------- making

  async #isGone(path: string, { stat }: Disk = this.#options.disk): Promise<boolean> {
    return stat !== undefined && (await stat(path)) === undefined
  }

  /** Whether another process has deleted a spare file, the ballast, or the directory of the ballast. */
  async isDamaged(): Promise<boolean> {
    for (const path of this.#paths) if ((await this.#isGone(path)) && this.#paths.includes(path)) return true
    return false
  }

  get #paths(): string[] {
    const ballast = this.#use.ballastBytes > 0 ? this.#ballastPath : dirname(this.#ballastPath)
    return [ballast, ...[this.#next, this.#reserve].flatMap((spare) => spare?.path ?? [])]
  }

  /** Forgets the deleted files, and begins to create them again. */
  async repair(): Promise<void> {
    const { disk, dir } = this.#options
    if (await disk.makeDir(snapshotDir(dir))) await disk.syncDir(dir)
    for (const path of this.#paths) {
      if (!(await this.#isGone(path))) continue
      if (path === this.#next?.path) this.#next = undefined
      if (path === this.#reserve?.path) this.#setReserve(undefined)
      if (path === this.#ballastPath) this.#update({ ballastBytes: 0 })
    }
    this.work()
  }

  /**
   * Starts the background work, which measures the volume and creates the missing files. Does nothing if that work is
   * running or has failed, or after `close`. Called, for example, when a file was used up or a measurement is due.
   */
  work(): void {
    if (this.#closed || this.#broken !== undefined || this.#working !== undefined) return
    this.#cancelRetry()
    this.#working = this.#makeAll().then(() => {
      this.#working = undefined
      this.#wakeUp()
    })
  }

  async #makeAll(): Promise<void> {
    try {
      await this.#measure()
      if (this.#areOthersOlderThan(MEASURE_MS.near)) await this.#measureOthers()
      while (!this.#closed) {
        const task = this.plan.ballastBytes < this.#use.ballastBytes ? 'excess' : this.#missing()
        if (task === undefined) break
        if (task === 'excess') await this.#shrinkBallast()
        else if (await this.#make(task.path, task.bytes)) task.done()
        for (const path of this.#discarded.splice(0)) await this.#options.disk.unlink(path)
        await this.#measure()
      }
      this.#update({ isFull: false })
      this.#backoff.reset()
    } catch (error) {
      if (isDiskFull(error)) {
        this.#update({ isFull: true })
        // Forget the requested size. A caller that still needs a large segment asks again. For all other callers, a
        // small segment is better than none.
        this.#needBytes = 0
        this.#retryLater()
      } else if (errorCode(error) === 'ENOENT' && this.#options.disk.stat !== undefined) {
        // Another process has deleted a file that holds no data, so try again. If data was deleted too, the watchdog
        // (watchdog.ts) finds that out.
        this.#retryLater()
      } else if (!this.#closed) {
        this.#broken = storageFailed('allocate space in', this.#options.dir, error)
        this.#options.failed(this.#broken)
      }
    }
  }

  /** Shrinks a ballast that is larger than the plan now wants. Truncation needs no free space, and no fsync. */
  async #shrinkBallast(): Promise<void> {
    const bytes = this.plan.ballastBytes
    this.#update({ ballastBytes: bytes })
    const file = await this.#options.disk.open(this.#ballastPath, 'update')
    try {
      await file.resize(bytes)
    } finally {
      await file.close()
    }
  }

  #retryLater(): void {
    if (this.#closed || this.#retry !== undefined) return
    this.#retry = this.#options.clock.after(this.#backoff.next(), () => {
      this.#retry = undefined
      this.work()
    })
  }

  #cancelRetry(): void {
    if (this.#retry !== undefined) this.#options.clock.cancel(this.#retry)
    this.#retry = undefined
  }

  #wakeUp(): void {
    const wake = this.#wake
    this.#wake = undefined
    wake?.()
  }

  /**
   * Returns the file to create next: first the reserve, then the ballast, then the next segment. If it is the turn of
   * the ballast while a snapshot uses its space, throws the error for a full disk.
   */
  #missing(): Missing | undefined {
    if (this.#reserve === undefined) {
      const spare = { path: this.#newSparePath(), bytes: this.plan.smallSegmentBytes }
      return { ...spare, done: () => this.#setReserve(spare) }
    }
    if (this.#use.ballastBytes < this.plan.ballastBytes) {
      if (this.#isBallastInUse) throw diskFull('a snapshot uses the space of the ballast')
      const bytes = this.plan.ballastBytes
      return { path: this.#ballastPath, bytes, done: () => this.#update({ ballastBytes: bytes }) }
    }
    const small = this.#next
    if (small === undefined || small.bytes < this.#needBytes) {
      const spare = { path: this.#newSparePath(), bytes: this.#nextBytes }
      const done = (): void => {
        if (this.#next === small && small !== undefined) this.#discarded.push(small.path)
        this.#next = spare
      }
      return { ...spare, done }
    }
    return undefined
  }

  /** Returns a name that has not been used before, because the log may still be renaming an earlier spare file. */
  #newSparePath(): string {
    return join(logDir(this.#options.dir), spareName(++this.#sparesMade))
  }

  /** Durably creates a file of zeros. False if the store was closed in the meantime. */
  async #make(path: string, bytes: number): Promise<boolean> {
    const { disk } = this.#options
    if (bytes > this.#use.freeBytes) throw diskFull('the volume has no space for it')
    const temp = temporary(path)
    const file = await disk.open(temp, 'create', { durable: true })
    try {
      this.#zeros ??= Buffer.alloc(PIECE_BYTES)
      for (let at = 0; at < bytes && !this.#closed; at += PIECE_BYTES) {
        await writeAll(file, this.#zeros.subarray(0, Math.min(PIECE_BYTES, bytes - at)), at)
      }
    } catch (error) {
      await file.close()
      // An incomplete file would take space that other files could use.
      if (isDiskFull(error)) await disk.unlink(temp)
      throw error
    }
    await file.close()
    if (this.#closed) return false
    await disk.rename(temp, path)
    await disk.syncDir(dirname(path))
    return true
  }

  /** Waits for the background work, and ends the wait of `take`. The spare files stay for the next start. */
  async close(): Promise<void> {
    this.#closed = true
    this.#cancelRetry()
    await this.#working
    this.#wakeUp()
  }
}
