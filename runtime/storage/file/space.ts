/**
 * Allocates disk space before the node accepts commands that need it (H37): the next segment, written and fsynced in advance; a
 * reserve for hard state, no-ops and expiries; and ballast, which is released for a snapshot if the volume is full.
 *
 * While one of these files cannot be created, the volume counts as full: `hasRoom` returns false before a command is appended,
 * and creation is retried with increasing delays until there is space. All of this runs in the background, one file at a time,
 * in pieces. Only a full disk and the deletion of these files are not fatal.
 *
 * This class measures the volume and creates the files. `planVolume` decides all sizes.
 */
import { dirname, join } from 'node:path'

import { Backoff } from '../../../core/base/time.ts'
import {
  SMALL_SEGMENT_BYTES,
  type VolumePlan,
  type VolumeUse,
  planVolume,
  withSlack,
} from '../../../core/base/volume-plan.ts'
import { ConcordError } from '../../../core/errors.ts'
import type { Clock, LogRoom, Timer } from '../../../core/ports.ts'
import { type Disk, diskFull, errorCode, isDiskFull, writeAll } from './disk.ts'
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
/** On a full volume, entries leave this much space for term and vote, but at most a quarter of the reserve. */
const HARD_STATE_BYTES = 64 * 1024
const HARD_STATE_SHARE = 4
/** Without writes, the volume is measured at these intervals: the shorter one if the data has over half of its quota. */
const MEASURE_MS = { near: 1000, far: 10_000 } as const
/** With this much free space beside two more snapshots, it does not matter what other files take. */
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
  /** For the calls of `take`, which an append waits for. */
  readonly urgentDisk: Disk
  readonly dir: string
  readonly clock: Clock
  /** Largest segment. */
  readonly segmentBytes: number
  /** Called once, for any error except a full disk. */
  readonly failed: (error: ConcordError) => void
}

interface Missing {
  readonly path: string
  readonly bytes: number
  readonly done: () => void
}

const wholePages = (bytes: number): number => Math.ceil(bytes / PAGE_BYTES) * PAGE_BYTES

export class Space {
  readonly #options: SpaceOptions
  readonly #ballastPath: string
  #next: Spare | undefined
  #reserve: Spare | undefined
  /** Only `#update` changes it. */
  readonly #use: Readonly<VolumeUse>
  #plan: VolumePlan | undefined
  /** The ballast was released for the running snapshot, and is not created again before that ends. */
  #isBallastInUse = false
  /** Minimum size of the next segment, and the preferred size if the volume allows it. */
  #needBytes = 0
  #wishBytes = SMALL_SEGMENT_BYTES
  /** The last measurement of the other files on the volume. */
  #others = { bytes: Infinity, atMs: -Infinity }
  /** Bytes written since the volume was measured. */
  #writtenBytes = 0
  /** All bytes that were written into free space. A measurement may miss those that are written while it runs. */
  #takenBytes = 0
  /** Calls of `deleteSnapshots` in progress. */
  #deletions = 0
  #sparesMade = 0
  /** Spare files that were too small. */
  readonly #discarded: string[] = []
  #broken: ConcordError | undefined
  #closed = false
  #working: Promise<void> | undefined
  #retry: Timer | undefined
  readonly #backoff = new Backoff(RETRY_FIRST_MS, RETRY_LAST_MS)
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

  /** Finds the spare files of an earlier run, and deletes those that are not needed. */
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

  /** @param afterDeletion what changes together with the free space. */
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

  /** False on a disk that no other process can change. */
  #areOthersOlderThan(ms: number): boolean {
    const { disk, clock } = this.#options
    return disk.stat !== undefined && clock.monotonicMs() - this.#others.atMs >= ms
  }

  /** A file of the store that is being deleted looks like another's, so the smaller of two measurements counts. */
  async #measureOthers(): Promise<void> {
    const { disk, dir, clock } = this.#options
    let bytes = 0
    if (this.#use.freeBytes < 2 * this.#use.nextSnapshotBytes + AMPLE_BYTES) {
      const own = await sizesOfFiles(disk, dir).catch(() => undefined)
      await this.#measure()
      const { totalBytes, reservedBytes, freeBytes } = this.#use
      if (own !== undefined) bytes = totalBytes - reservedBytes - freeBytes - own.totalBytes
    }
    this.#update({ otherBytes: Math.min(bytes, this.#others.bytes) })
    this.#others = { bytes, atMs: clock.monotonicMs() }
  }

  /** See `LogStore.volumeQuota`. */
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
   * Runs `remove`, which deletes older snapshots or an incomplete one. Their space passes to the next snapshot in one step, so
   * that it is never offered to the log.
   *
   * @param obsoleteSnapshotBytes of the files that are kept for their readers.
   */
  async deleteSnapshots(
    remove: () => Promise<void>,
    obsoleteSnapshotBytes: number = this.#use.obsoleteSnapshotBytes,
  ): Promise<void> {
    const after = { isSnapshotRunning: false, writtenSnapshotBytes: 0, obsoleteSnapshotBytes }
    this.#deletions++
    try {
      await remove()
      // `work` reports a volume that cannot be measured.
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

  /** See `LogStore.expectSnapshot`. */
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

  /** `bytes` is the size of the current segment: the next one will be twice as large. */
  segmentOpened(bytes: number): void {
    this.#wishBytes = bytes * 2
  }

  /** A segment has ended with only `bytes` in it, for the number of its entries: the next ones need not be much larger. */
  segmentEndedEarly(bytes: number): void {
    this.#wishBytes = wholePages(withSlack(bytes))
  }

  /** The next segment is prepared, and giving up the rest of the current one takes no space that is needed. */
  get hasSegmentToSpare(): boolean {
    return this.#next !== undefined && this.plan.batchBytes > this.plan.segmentBytes
  }

  /** `bytes` is the size of the last snapshot, which the ballast follows. */
  snapshotTaken(bytes: number): void {
    this.#update({ lastSnapshotBytes: bytes })
    this.work()
  }

  // ---------------------------------------------------------------------------------------------- asking

  /**
   * Whether a batch of this size can be accepted; `left` is the space left in the current segment. Unless the volume is known to
   * be full, a spare file that is still being created counts.
   */
  hasRoom(bytes: number, left: number): boolean {
    if (bytes > this.plan.besideSnapshotBytes) return false
    if (!this.#use.isFull && !this.#closed && wholePages(bytes) <= this.plan.batchBytes) return true
    return bytes <= this.room(left).commandBytes
  }

  /**
   * The space for new commands, and for entries that were accepted elsewhere, in batches of any size. Only a part of the free
   * space counts, because each segment may leave some unused at its end.
   */
  room(left: number): LogRoom {
    if (this.#closed) return { commandBytes: -1, entryBytes: -1 }
    const freeBytes = Math.max(left, this.#next?.bytes ?? 0)
    if (!this.#use.isFull) {
      const { batchesBytes, besideSnapshotBytes, entryBytes } = this.plan
      return { commandBytes: Math.min(Math.max(freeBytes, batchesBytes), besideSnapshotBytes), entryBytes }
    }
    const kept = Math.min(HARD_STATE_BYTES, this.plan.smallSegmentBytes / HARD_STATE_SHARE)
    if (this.#reserve === undefined) return { commandBytes: -1, entryBytes: freeBytes - kept }
    const isWhole = this.#use.ballastBytes > 0
    return {
      commandBytes: isWhole ? freeBytes : -1,
      entryBytes: Math.min(Math.max(freeBytes, this.#reserve.bytes - kept), this.plan.entryBytes),
    }
  }

  /** The values of the last measurement; this call starts the next one. */
  usage(): { readonly snapshotBytes: number; readonly freeBytes: number; readonly totalBytes: number } {
    this.work()
    const { lastSnapshotBytes, freeBytes, totalBytes } = this.#use
    if (totalBytes === UNKNOWN_BYTES) return { snapshotBytes: lastSnapshotBytes, freeBytes: 0, totalBytes: 0 }
    return { snapshotBytes: lastSnapshotBytes, freeBytes: Math.max(0, freeBytes), totalBytes }
  }

  /** Free space for a change log whose files have `heldBytes`. */
  roomForChanges(heldBytes: number): number {
    const { segmentBytes, firstChangesBytes, moreChangesBytes } = this.plan
    return heldBytes < segmentBytes ? firstChangesBytes : moreChangesBytes
  }

  /** Files were deleted. If space is short, resolves when it has been measured again. */
  async freed(): Promise<void> {
    const isTight = this.plan.moreChangesBytes < this.plan.segmentBytes
    if (isTight) await this.#working
    this.work()
    if (isTight) await this.#working
  }

  /** Bytes were written; `sparse`: into space that was not allocated before. */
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

  #require(bytes: number): void {
    this.#needBytes = Math.min(MAX_SEGMENT_BYTES, Math.max(this.#needBytes, wholePages(bytes)))
    this.work()
  }

  /**
   * Returns a file for a segment of at least `bytes`: the next segment, the reserve if the volume is full, or a new file, for
   * which the call waits. Rejects with `STORAGE_FULL` if the volume is full and no existing file is large enough: a waiting call
   * would block smaller ones. With `sparse`, returns a sparse file instead of waiting, and also for large batches, for which
   * allocating the space with the write is faster than writing it in advance. The caller renames the file. Rejects if the store
   * is closed or has failed.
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

  /** The file of the first segment of a log. Rejects with `STORAGE_FULL` instead of waiting. */
  async takeFirst(): Promise<Spare> {
    const found = this.#next ?? this.#reserve
    if (found !== undefined) {
      if (found === this.#next) this.#next = undefined
      else this.#setReserve(undefined)
      return found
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

  /** Deletes the ballast, so that a snapshot can use its space. False if no space can have become free. */
  async releaseBallast(): Promise<boolean> {
    // A ballast that is being created already takes space. If it cannot be completed, its file is deleted.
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

  /** Creates missing files, after one was used or space may have been freed. */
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
        const one = this.plan.ballastBytes < this.#use.ballastBytes ? 'excess' : this.#missing()
        if (one === undefined) break
        if (one === 'excess') await this.#shrinkBallast()
        else if (await this.#make(one.path, one.bytes)) one.done()
        for (const path of this.#discarded.splice(0)) await this.#options.disk.unlink(path)
        await this.#measure()
      }
      this.#update({ isFull: false })
      this.#backoff.reset()
    } catch (error) {
      if (isDiskFull(error)) {
        this.#update({ isFull: true })
        // Callers that still wait for a large segment request it again; for others a small one is better than none.
        this.#needBytes = 0
        this.#retryLater()
      } else if (errorCode(error) === 'ENOENT' && this.#options.disk.stat !== undefined) {
        // Another process has deleted a file without data. A loss of data is found by the watchdog.
        this.#retryLater()
      } else if (!this.#closed) {
        this.#broken = storageFailed('allocate space in', this.#options.dir, error)
        this.#options.failed(this.#broken)
      }
    }
  }

  /** Frees the space that a larger snapshot has reserved. Truncation needs no free space, and no fsync. */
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

  /** The most important missing file. */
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

  /** Always a new name: a caller may still be renaming an earlier file. */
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

  /** Waits for the work in progress, and ends all waits. Spare files remain for the next run. */
  async close(): Promise<void> {
    this.#closed = true
    this.#cancelRetry()
    await this.#working
    this.#wakeUp()
  }
}
