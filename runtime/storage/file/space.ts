/**
 * Allocates disk space before the node accepts commands that need it (H37): the next segment, written and fsynced in advance; a
 * reserve for hard state, no-ops and expiries; and ballast, which is released for a snapshot if the volume is full.
 *
 * While one of these files cannot be created, the volume counts as full: `hasRoom` returns false before a command is appended,
 * and creation is retried with increasing delays until there is space. All of this runs in the background, one file at a time,
 * in pieces. Only a full disk and the deletion of these files are not fatal.
 */
import { dirname, join } from 'node:path'

import { Backoff } from '../../../core/base/time.ts'
import { MAX_VALUE_BYTES } from '../../../core/codec/format.ts'
import { ConcordError } from '../../../core/errors.ts'
import type { Clock, LogRoom, Timer } from '../../../core/ports.ts'
import { type Disk, diskFull, errorCode, isDiskFull, writeAll } from './disk.ts'
import { storageFailed, storageRefused } from './errors.ts'
import { BALLAST, logDir, parseSpareName, snapshotDir, spareName, temporary } from './layout.ts'
import { MAX_SEGMENT_BYTES, MIN_SEGMENT_BYTES } from './log/segment.ts'

const MiB = 1024 * 1024
const PAGE_BYTES = 4096
/** Size of the first segment of a log, and of the reserve. */
const SMALL_BYTES = MiB
/** Files are written and synced in pieces of this size, so that an fsync of the log never waits long. */
const PIECE_BYTES = MiB
/** A segment takes at most 1/32 of the volume, the ballast 1/8, a file of the change log about 1/128. */
const SEGMENT_SHARE = 32
const BALLAST_SHARE = 8
const CHANGE_FILE_SHARE = 128
/** A quarter of the free space is assumed to be still free when it is needed. */
const FREE_SHARE = 4
/**
 * The change log leaves this much free, but at most a third of the volume. A follower offers its leader only a part of its free
 * space, and the largest value must fit into that part.
 */
const HEADROOM_BYTES = (FREE_SHARE + 1) * MAX_VALUE_BYTES
const HEADROOM_SHARE = 3
/** Accepted commands may still take the space of this many segments: the one that they begin, and the next. */
const SEGMENTS_AHEAD = 2
/** The free space is measured again after this many bytes were written. */
const MEASURE_BYTES = 4 * MiB
/** From this size on, writing a batch to a sparse file is not slower. */
const LARGE_BATCH_BYTES = 128 * 1024
/** On a full volume, entries leave this much space for term and vote, but at most a quarter of the reserve. */
const HARD_STATE_BYTES = 64 * 1024
const HARD_STATE_SHARE = 4
/** The ballast shrinks when it is this many times as large as a new one would be. */
const BALLAST_EXCESS = 2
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
/** The next snapshot may be larger than the last. */
const withSlack = (bytes: number): number => Math.ceil(bytes * 1.25)
const powerOfTwoUpTo = (bytes: number): number => 2 ** Math.floor(Math.log2(Math.max(1, bytes)))

export class Space {
  readonly #options: SpaceOptions
  readonly #ballastPath: string
  #next: Spare | undefined
  #reserve: Spare | undefined
  #ballastBytes = 0
  /** The ballast was released for the running snapshot, and is not created again before that ends. */
  #isBallastInUse = false
  /** Minimum size of the next segment, and the preferred size if the volume allows it. */
  #needBytes = 0
  #wishBytes = SMALL_BYTES
  /** Undefined until a snapshot was loaded or taken. */
  #snapshotBytes: number | undefined
  /** A snapshot of the present data: its estimated size, and how much of it is on the volume. */
  readonly #nextSnapshot = { bytes: 0, isRunning: false, writtenBytes: 0 }
  #volume = { freeBytes: 0, totalBytes: 0 }
  /** The largest segment for this volume. Computed when that is measured, because each write needs it. */
  #mostBytes = MIN_SEGMENT_BYTES
  /** Bytes written since the volume was measured, and how many of them took space that was free then. */
  #writtenBytes = 0
  #unseenBytes = 0
  #sparesMade = 0
  /** Spare files that were too small. */
  readonly #discarded: string[] = []
  /** The last attempt to create a file failed because the disk was full. */
  #full = false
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
      if (spare.bytes >= this.#leastBytes && this.#reserve === undefined) this.#reserve = spare
      else if (spare.bytes >= this.#leastBytes && this.#next === undefined) this.#next = spare
      else await disk.unlink(spare.path)
    }
    this.#ballastBytes = await this.#sizeOf(this.#ballastPath)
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

  async #measure(): Promise<void> {
    const seen = this.#unseenBytes
    this.#writtenBytes = 0
    this.#volume = await this.#options.disk.space(this.#options.dir)
    this.#unseenBytes -= seen
    const share = powerOfTwoUpTo(this.#volume.totalBytes / SEGMENT_SHARE)
    this.#mostBytes = Math.max(MIN_SEGMENT_BYTES, Math.min(this.#options.segmentBytes, share))
  }

  // ---------------------------------------------------------------------------------------------- sizes

  get #leastBytes(): number {
    return Math.min(SMALL_BYTES, this.#mostBytes)
  }

  get #nextBytes(): number {
    const preferredBytes = Math.min(
      this.#wishBytes,
      this.#mostBytes,
      powerOfTwoUpTo(this.#volume.freeBytes / FREE_SHARE),
    )
    return Math.max(preferredBytes, this.#needBytes, this.#leastBytes)
  }

  /**
   * Free space after the reserve and the ballast have been created, without the space that sparse files have taken since the
   * volume was measured.
   */
  get #unreservedBytes(): number {
    if (this.#full) return 0
    const reserve = this.#reserve === undefined ? this.#leastBytes : 0
    const ballast = this.#ballastBytes < this.#neededBallast ? withSlack(this.#neededBallast) : 0
    return this.#freeBytes - reserve - ballast
  }

  get #neededBallast(): number {
    const share = Math.floor(this.#volume.totalBytes / BALLAST_SHARE)
    return Math.max(this.#leastBytes, Math.min(this.#snapshotBytes ?? 0, share))
  }

  /** Free space that is kept for the log: at least one more segment. */
  get #headroomBytes(): number {
    return Math.max(this.#mostBytes, Math.min(HEADROOM_BYTES, this.#volume.totalBytes / HEADROOM_SHARE))
  }

  /** See `LogStore.expectSnapshot`. */
  expectSnapshot(bytes: number, isRunning: boolean): void {
    const next = this.#nextSnapshot
    next.bytes = bytes
    next.isRunning = isRunning
    if (isRunning) return
    next.writtenBytes = 0
    if (!this.#isBallastInUse) return
    this.#isBallastInUse = false
    this.work()
  }

  /** The file of a snapshot has grown by `bytes`, to `fileBytes`. */
  snapshotGrew(bytes: number, fileBytes: number): void {
    this.#unseenBytes += bytes
    this.#nextSnapshot.writtenBytes = fileBytes
  }

  /** The free space that the next snapshot still needs besides the ballast. */
  get #beyondBallast(): number {
    return Math.max(0, this.#nextSnapshot.bytes - this.#nextSnapshot.writtenBytes - this.#ballastBytes)
  }

  get #freeBytes(): number {
    return this.#volume.freeBytes - this.#unseenBytes
  }

  /** The bytes of commands that leave a running snapshot its space. If it failed, nothing could free the log. */
  get #besideSnapshot(): number {
    if (!this.#nextSnapshot.isRunning || this.#beyondBallast === 0) return Infinity
    return this.#freeBytes - this.#beyondBallast - this.#mostBytes * SEGMENTS_AHEAD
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
    return this.#next !== undefined && this.#unreservedBytes > this.#mostBytes
  }

  /** `bytes` is the size of the last snapshot, which the ballast follows. */
  snapshotTaken(bytes: number): void {
    this.#snapshotBytes = bytes
    this.work()
  }

  // ---------------------------------------------------------------------------------------------- asking

  /**
   * Whether a batch of this size can be accepted; `left` is the space left in the current segment. Unless the volume is known to
   * be full, a spare file that is still being created counts.
   */
  hasRoom(bytes: number, left: number): boolean {
    if (bytes > this.#besideSnapshot) return false
    if (!this.#full && !this.#closed && wholePages(bytes) <= this.#unreservedBytes) return true
    return bytes <= this.room(left).commandBytes
  }

  /**
   * The space for new commands, and for entries that were accepted elsewhere, in batches of any size. Only a part of the free
   * space counts, because each segment may leave some unused at its end.
   */
  room(left: number): LogRoom {
    if (this.#closed) return { commandBytes: -1, entryBytes: -1 }
    const freeBytes = Math.max(left, this.#next?.bytes ?? 0)
    if (!this.#full) {
      const commandBytes = Math.max(freeBytes, this.#unreservedBytes / FREE_SHARE)
      return { commandBytes: Math.min(commandBytes, this.#besideSnapshot), entryBytes: Infinity }
    }
    const kept = Math.min(HARD_STATE_BYTES, this.#leastBytes / HARD_STATE_SHARE)
    if (this.#reserve === undefined) return { commandBytes: -1, entryBytes: freeBytes - kept }
    const isWhole = this.#ballastBytes > 0
    return {
      commandBytes: isWhole ? freeBytes : -1,
      entryBytes: Math.max(freeBytes, this.#reserve.bytes - kept),
    }
  }

  /** The values of the last measurement; this call starts the next one. */
  usage(): { readonly snapshotBytes: number; readonly freeBytes: number; readonly totalBytes: number } {
    this.work()
    return { snapshotBytes: this.#snapshotBytes ?? 0, ...this.#volume }
  }

  /** Free space that sparse files can rely on. */
  get promised(): number {
    return this.#full ? 0 : this.#volume.freeBytes / FREE_SHARE
  }

  /** Free space that neither the log nor the snapshot that frees it will need soon. The data may have outgrown the ballast. */
  get #beyondLog(): number {
    return this.#unreservedBytes - this.#headroomBytes - this.#beyondBallast
  }

  /**
   * Free space for a change log whose files have `heldBytes`. Up to the size of a segment, it leaves the log only one more
   * segment: even watches that keep up need the latest changes.
   */
  roomForChanges(heldBytes: number): number {
    return heldBytes < this.#mostBytes ? this.#unreservedBytes - this.#mostBytes : this.#beyondLog
  }

  /** The largest file of the change log for this volume. Only whole files can be freed. */
  get changeFileBytes(): number {
    return Math.max(MIN_SEGMENT_BYTES, this.#volume.totalBytes / CHANGE_FILE_SHARE)
  }

  /** See `LogStore.earlySnapshotBytes`. A snapshot should free a whole segment, and as much as it takes itself. */
  get earlySnapshotBytes(): number {
    if (this.#beyondLog >= this.#headroomBytes) return Infinity
    const lastBytes = this.#snapshotBytes ?? 0
    // An attempt that cannot succeed would only take the space of writes.
    if (lastBytes > this.#freeBytes + withSlack(this.#neededBallast)) return Infinity
    const segmentBytes = Math.min(this.#mostBytes, this.#unreservedBytes / FREE_SHARE)
    return Math.max(segmentBytes, lastBytes)
  }

  /** Files were deleted. If space is short, resolves when it has been measured again. */
  async freed(): Promise<void> {
    const isTight = this.#beyondLog < this.#mostBytes
    if (isTight) await this.#working
    this.work()
    if (isTight) await this.#working
  }

  /** Bytes were written; `sparse`: into space that was not allocated before. */
  wrote(bytes: number, sparse: boolean): void {
    if (sparse) this.#unseenBytes += bytes
    this.#writtenBytes += bytes
    if (this.#writtenBytes >= MEASURE_BYTES) this.work()
  }

  /** A write has failed because the disk is full, before this class noticed it. */
  foundFull(): void {
    this.#full = true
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
      if (sparse && !fits && bytes <= this.promised) return this.#makeSparse(bytes)
      if (next !== undefined && next.bytes >= bytes) {
        this.#next = undefined
        this.#needBytes = 0
        if (await this.#isGone(next.path, this.#options.urgentDisk)) continue
        return next
      }
      const reserve = this.#reserve
      if (this.#full && reserve !== undefined && reserve.bytes >= bytes) {
        this.#reserve = undefined
        if (await this.#isGone(reserve.path, this.#options.urgentDisk)) continue
        return reserve
      }
      if (this.#broken !== undefined) throw this.#broken
      if (this.#closed) throw new ConcordError('STORAGE_FULL', 'closed while waiting for space on the volume')
      if (this.#full)
        throw new ConcordError('STORAGE_FULL', `the volume has no space for ${bytes} bytes of log`)
      const changed = new Promise<void>((resolve) => (this.#wake = resolve))
      this.#require(bytes)
      await changed
    }
  }

  async #makeSparse(bytes: number): Promise<Spare> {
    const path = temporary(this.#newSparePath())
    const size = bytes < LARGE_BATCH_BYTES ? this.#nextBytes : this.#mostBytes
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
      else this.#reserve = undefined
      return found
    }
    const bytes = this.#leastBytes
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
    this.#isBallastInUse = this.#nextSnapshot.isRunning
    await working
    if (this.#ballastBytes === 0) return working !== undefined
    this.#ballastBytes = 0
    this.#full = true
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
    const ballast = this.#ballastBytes > 0 ? this.#ballastPath : dirname(this.#ballastPath)
    return [ballast, ...[this.#next, this.#reserve].flatMap((spare) => spare?.path ?? [])]
  }

  /** Forgets the deleted files, and begins to create them again. */
  async repair(): Promise<void> {
    const { disk, dir } = this.#options
    if (await disk.makeDir(snapshotDir(dir))) await disk.syncDir(dir)
    for (const path of this.#paths) {
      if (!(await this.#isGone(path))) continue
      if (path === this.#next?.path) this.#next = undefined
      if (path === this.#reserve?.path) this.#reserve = undefined
      if (path === this.#ballastPath) this.#ballastBytes = 0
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
      while (!this.#closed) {
        const one = this.#isBallastTooLarge ? 'excess' : this.#missing()
        if (one === undefined) break
        if (one === 'excess') await this.#shrinkBallast()
        else if (await this.#make(one.path, one.bytes)) one.done()
        for (const path of this.#discarded.splice(0)) await this.#options.disk.unlink(path)
        await this.#measure()
      }
      this.#full = false
      this.#backoff.reset()
    } catch (error) {
      if (isDiskFull(error)) {
        this.#full = true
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

  get #isBallastTooLarge(): boolean {
    const limit = withSlack(this.#neededBallast) * BALLAST_EXCESS
    return this.#snapshotBytes !== undefined && this.#ballastBytes > limit
  }

  /** Frees the space that a larger snapshot has reserved. Truncation needs no free space, and no fsync. */
  async #shrinkBallast(): Promise<void> {
    const bytes = withSlack(this.#neededBallast)
    this.#ballastBytes = bytes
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
      const spare = { path: this.#newSparePath(), bytes: this.#leastBytes }
      return { ...spare, done: () => (this.#reserve = spare) }
    }
    if (this.#ballastBytes < this.#neededBallast) {
      if (this.#isBallastInUse) throw diskFull('a snapshot uses the space of the ballast')
      const bytes = withSlack(this.#neededBallast)
      return { path: this.#ballastPath, bytes, done: () => (this.#ballastBytes = bytes) }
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
    if (bytes > this.#volume.freeBytes) throw diskFull('the volume has no space for it')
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
