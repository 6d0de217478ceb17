/**
 * Stores the Raft log in files. storage.ts creates the `FileLog`, and the node calls it through `LogStore`.
 *
 * The log is a sequence of files, called segments. The node appends one batch at a time. A batch holds new entries, and
 * possibly a new hard state (Raft's term and vote). When a batch does not fit into the current segment, the log rolls:
 * it turns a spare file from `Space` into the next segment. A spare file is either filled with zeros in advance, or
 * sparse, which means that its space is allocated only when it is written.
 *
 * With `fsync: 'always'`, a batch is durable when `append` resolves. In the other modes, `append` normally resolves
 * before the fsync, and a mark at the end of the log shows that no write was lost (log-marks.ts).
 *
 * Three kinds of work touch the current segment:
 *
 * | work                              | is tracked in     | and keeps clear of the others because                   |
 * | --------------------------------- | ----------------- | ------------------------------------------------------- |
 * | an `append` or a `reset`          | `#busy`           | it waits for an idle mark before it writes              |
 * | the write of an idle mark         | `marks.idleWrite` | it is left out while `#busy` is set                     |
 * | the fsync of `fsync: 'interval'`  | `#background`     | `#settleSync` precedes each closing of a segment's file |
 *
 * A failed write or fsync is final, because the contents of the disk are unknown after a failed fsync (H34 in
 * docs/internals/hazards.md). The exception is a full disk while a sparse segment is created, or a batch is written to
 * one. The log then tries again with a file whose space is allocated. If `Space` has none, that call rejects with
 * `STORAGE_FULL`, and the log does not fail. A mark for which the disk has no space is left out.
 */
import { assert } from '../../../../core/base/assert.ts'
import type { ConcordError } from '../../../../core/errors.ts'
import type { Clock, Entropy, LogBatch, LogRoom, LogStore, RecoveredLog } from '../../../../engine/ports.ts'
import type { Entry, HardState, Index, SnapshotMeta, Term } from '../../../../core/raft/types.ts'
import { isDiskFull } from '../../../../engine/helpers/disk-full.ts'
import type { Disk } from '../disk.ts'
import { type Damage, storageFailed } from '../errors.ts'
import { EntryPositions } from './entry-positions.ts'
import { IntervalSync } from './interval-sync.ts'
import { logDir } from '../layout.ts'
import { isBehind, type ReadLog, readLogForRecovery } from './recovery.ts'
import { LogMarks } from './log-marks.ts'
import type { OpenSegment } from './open-segment.ts'
import { createSegment, reopenSegment, roomIn, sealSegment, syncSegment } from './open-segment.ts'
import { type FsyncMode, RecordBuffer } from './record-buffer.ts'
import type { SegmentHeader } from './segment.ts'
import { NO_ROOM, type Space, type Spare } from '../space.ts'
import type { DataFile } from '../watchdog.ts'

/** Whether a new segment may be a sparse file, or must have its space allocated. */
type SpareKind = 'may-be-sparse' | 'allocated'

/** The space that a batch needs beside its entries: record headers, a hard state, and the start of a new segment. */
const BATCH_OVERHEAD_BYTES = 2048

/**
 * A segment ends after this many entries even if it has room, provided that the volume can afford it. This keeps
 * startup fast. A start reads every entry of the remaining segments, including the entries that a snapshot covers, and
 * a large segment could hold a million small entries.
 */
const SEGMENT_ENTRIES = 16_384

export interface LogOptions {
  /** The disk for work that no append waits for, such as reading and compaction. */
  readonly disk: Disk
  /** The same disk, for the calls that an append waits for. */
  readonly urgentDisk: Disk
  readonly dir: string
  readonly clock: Clock
  readonly entropy: Entropy
  readonly space: Space
  readonly fsync: FsyncMode
  readonly fsyncIntervalMs: number
  /**
   * Returns the ids of the cluster and of the data directory, for the header of a segment. It is a function because the
   * cluster id may become known later.
   */
  readonly owner: () => { readonly clusterId: string; readonly incarnation: string }
  /** The id of this start of the node. It goes into the marks. */
  readonly runId: string
  /** An earlier start has created the log, so a missing log means that the directory is damaged. */
  readonly hasLog: boolean
  /** See `FileStorageOptions.mostLoadedBytes`. */
  readonly mostLoadedBytes?: number | undefined
  /** The `runId` of the previous start, if that start closed the log cleanly. Otherwise null. */
  readonly closedBy: string | null
  /** Returns the snapshots that exist but cannot be read. If the log lacks their entries, the error names them. */
  readonly unreadableSnapshots: () => readonly Damage[]
  /**
   * Called at the end of recovery, before the first append. The callee records that the log is no longer as the last
   * stop left it.
   */
  readonly recovered: () => Promise<void>
}

interface ClosedSegment {
  readonly path: string
  readonly bytes: number
  readonly maxIndex: Index
}

export class FileLog implements LogStore {
  readonly #failed = Promise.withResolvers<ConcordError>()
  readonly failed: Promise<ConcordError> = this.#failed.promise
  readonly #options: LogOptions
  readonly #dir: string
  readonly #batchBuffer: RecordBuffer
  readonly #marks: LogMarks
  /** The segment to which batches are appended. */
  #current: OpenSegment | undefined
  /** The current segment, kept after the log is closed. */
  #last: OpenSegment | undefined
  /** The segments before the current segment, oldest first. */
  #older: ClosedSegment[] = []
  /** Where each entry lies on disk, for `readEntries`. */
  #positions = new EntryPositions()
  #hardState: HardState = { term: 0, votedFor: null }
  #nextIndex: Index = 1
  /** The `append` or `reset` in progress. Only one may run at a time. */
  #busy: Promise<void> | undefined
  #hasClosingMark = false
  #failure: ConcordError | undefined
  readonly #background: IntervalSync

  constructor(options: LogOptions) {
    this.#options = options
    this.#dir = logDir(options.dir)
    this.#batchBuffer = new RecordBuffer(options.fsync)
    this.#marks = new LogMarks(options)
    this.#background = new IntervalSync(options.clock, options.fsyncIntervalMs, {
      failed: (error) => void this.#fail(error, 'fsync'),
      idle: () => this.#markIdle(),
    })
  }

  // ------------------------------------------------------------------------------------------- recovery

  async recover(
    snapshotIndex: Index,
    snapshotTerm?: Term,
    check?: Parameters<LogStore['recover']>[2],
  ): Promise<RecoveredLog> {
    assert(this.#current === undefined, 'a log is recovered once, before any other call')
    return this.#guarded('recover', async () => {
      const { disk, owner, hasLog, closedBy, mostLoadedBytes, unreadableSnapshots } = this.#options
      const dropsCoveredData = mostLoadedBytes !== undefined
      const expected = { ...owner(), snapshotIndex, hasLog, closedBy, dropsCoveredData, mostLoadedBytes }
      const log = await readLogForRecovery(disk, this.#dir, expected, unreadableSnapshots())
      const { image } = log
      this.#positions = log.positions
      if (!isBehind(image, snapshotIndex, snapshotTerm)) await check?.(image.entries)
      this.#hardState = image.hardState
      this.#nextIndex = image.next
      const cut = await this.#resume(log)
      if (log.isMarked) this.#marks.noteLastRecord('mark')
      await this.#remove(log.leftovers.map(({ path }) => path))
      // The node stopped after a snapshot from the leader had become durable, but before the log was reset to the index
      // of that snapshot. Do the reset now (Figure 5.3 of the Raft dissertation).
      if (isBehind(image, snapshotIndex, snapshotTerm)) {
        image.entries = []
        await this.#beginAfresh(snapshotIndex + 1, image.hardState)
      }
      await this.#options.recovered()
      this.#options.space.refill()
      if (!this.#marks.endsWithMark) this.#planSync()
      const { hardState, entries } = image
      return { hardState, entries, cleanStop: log.cleanStop, ...(cut && { cut }) }
    })
  }

  /**
   * Opens the last segment for appending, or creates the first segment. Returns the torn end that it removed, if any.
   */
  async #resume(log: ReadLog): Promise<RecoveredLog['cut']> {
    const { urgentDisk: disk, space } = this.#options
    const newest = log.segments.at(-1)
    if (newest === undefined) {
      this.#switchTo(await this.#makeSegment(await space.takeFirst(), undefined))
      return undefined
    }
    const current = await reopenSegment(disk, newest, log, this.#syncsEach)
    this.#switchTo(current)
    this.#older = log.segments
      .slice(0, -1)
      .map(({ file, maxIndex, bytes }) => ({ path: file.path, maxIndex, bytes }))
    await disk.syncDir(this.#dir)
    const { path, end } = current
    return log.usedTo > end ? { file: path, offset: end, bytes: log.usedTo - end } : undefined
  }

  // ------------------------------------------------------------------------------------------- appending

  append(batch: LogBatch): Promise<void> {
    if (this.#failure !== undefined) return Promise.reject(this.#failure)
    assert(this.#current !== undefined && this.#busy === undefined, 'one call in flight, after recovery')
    const { idleWrite } = this.#marks
    this.#busy =
      idleWrite === undefined ? this.#append(batch) : idleWrite.then(() => this.#appendAfterMark(batch))
    return this.#busy
  }

  /** The idle mark for which this batch has waited may have failed. */
  #appendAfterMark(batch: LogBatch): Promise<void> {
    if (this.#failure === undefined) return this.#append(batch)
    this.#busy = undefined
    return Promise.reject(this.#failure)
  }

  /** Every write passes through here. It is not `async`, so that the usual batch costs no further promise. */
  #append(batch: LogBatch): Promise<void> {
    const current = this.#current!
    this.#batchBuffer.encodeBatch(current, batch)
    const batchBytes = this.#batchBuffer.bytes
    const staysInSegment = this.#batchBuffer.fitsInto(current) && !this.#hasEnoughEntries(current)
    const written = staysInSegment
      ? this.#write(current, batch)
      : this.#rollAndWrite(batch, batchBytes, 'may-be-sparse')
    return written
      .catch((error: unknown) => this.#retryIfDiskFull(error, batch, batchBytes))
      .then(
        () => this.#finishAppend(batch),
        (error: unknown) => {
          this.#busy = undefined
          this.#marks.noteFailedWrite()
          throw this.#fail(error, 'append to')
        },
      )
  }

  /** Updates the state in memory after a batch has been written. */
  #finishAppend({ entries, truncateFrom, hardState }: LogBatch): void {
    const current = this.#current!
    this.#busy = undefined
    this.#marks.noteLastRecord('batch')
    this.#planSync()
    this.#options.space.wrote(this.#batchBuffer.bytes, current.sparse)
    if (truncateFrom !== undefined) {
      this.#nextIndex = truncateFrom
      this.#positions.truncate(truncateFrom)
    }
    for (const [at, { index }] of entries.entries())
      this.#positions.add(current, index, this.#batchBuffer.spans[at]!)
    const last = entries.at(-1)
    if (last !== undefined) {
      this.#nextIndex = last.index + 1
      current.maxIndex = Math.max(current.maxIndex, last.index)
    }
    if (hardState !== undefined) this.#hardState = hardState
    this.#batchBuffer.releaseLargeMemory()
  }

  #hasEnoughEntries({ header }: OpenSegment): boolean {
    return this.#nextIndex - header.firstIndex >= SEGMENT_ENTRIES && this.#options.space.hasSegmentToSpare
  }

  /**
   * If a write to a sparse segment has found the disk full, writes the batch again, into a new segment whose space is
   * allocated. Rethrows any other error.
   *
   * A part of the batch may stay in the old segment. That does no harm: the batch was never acknowledged, and the
   * header of the new segment records that the old segment ended before it.
   */
  #retryIfDiskFull(error: unknown, batch: LogBatch, batchBytes: number): Promise<void> {
    if (!isDiskFull(error) || this.#current?.sparse !== true) throw error
    this.#options.space.foundFull()
    return this.#rollAndWrite(batch, batchBytes, 'allocated')
  }

  async #rollAndWrite(batch: LogBatch, batchBytes: number, kind: SpareKind): Promise<void> {
    await this.#roll(batchBytes + BATCH_OVERHEAD_BYTES, kind)
    // The encoding depends on the segment, so it has to be repeated.
    const current = this.#current!
    this.#batchBuffer.encodeBatch(current, batch)
    assert(this.#batchBuffer.fitsInto(current), 'the new segment is large enough')
    await this.#write(current, batch)
  }

  #write(current: OpenSegment, { mustSync }: LogBatch): Promise<void> {
    return this.#batchBuffer.appendTo(current, mustSync || this.#marks.endsWithMark)
  }

  #planSync(): void {
    if (this.#options.fsync === 'interval') this.#background.schedule(this.#current!)
  }

  #markIdle(): void {
    if (this.#current === undefined || this.#busy !== undefined || this.#failure !== undefined) return
    this.#marks.startIdleMark(this.#current, (error) => this.#fail(error, 'append to'))
  }

  get #syncsEach(): boolean {
    return this.#options.fsync === 'always'
  }

  /** Stops the background fsyncs and waits for an idle mark that is being written, so that the file can be closed. */
  async #settleSync(): Promise<void> {
    await this.#background.settle()
    await this.#marks.idleWrite
    if (this.#failure !== undefined) throw this.#failure
  }

  // ------------------------------------------------------------------------------------------- segments

  /**
   * Begins a new segment of at least `bytes`. The old segment is made durable first. Once the new segment is durable,
   * the old segment gets a seal, a record which says that another segment follows. A full disk may prevent the seal.
   */
  async #roll(bytes: number, kind: SpareKind): Promise<void> {
    const old = this.#current!
    const { space } = this.#options
    await this.#settleSync()
    if (old.durable < old.end) await syncSegment(old)
    const link = { end: old.end, chain: old.chain }
    this.#switchTo(await this.#withSpare(bytes, kind, (spare) => this.#makeSegment(spare, link)))
    this.#marks.noteRoll()
    this.#older.push({ path: old.path, maxIndex: old.maxIndex, bytes: old.end })
    await sealSegment(old)
    await old.file.close()
    if (old.maxIndex + 1 - old.header.firstIndex >= SEGMENT_ENTRIES) space.segmentEndedEarly(old.end)
    space.refill()
  }

  /**
   * Calls `use` with a spare file for a new segment. If that could be a sparse file and the disk turns out to be
   * full, tries once more with a file whose space is allocated.
   */
  async #withSpare<T>(bytes: number, kind: SpareKind, use: (spare: Spare) => Promise<T>): Promise<T> {
    const { space } = this.#options
    try {
      return await use(await space.take(bytes, kind === 'may-be-sparse'))
    } catch (error) {
      if (kind === 'allocated' || !isDiskFull(error)) throw error
      space.foundFull()
      return await use(await space.take(bytes, false))
    }
  }

  /** Creates the file of the segment that follows the current one. */
  #makeSegment(spare: Spare, previous: SegmentHeader['previous']): Promise<OpenSegment> {
    const { urgentDisk: disk, entropy, owner } = this.#options
    const { clusterId, incarnation } = owner()
    const header = {
      salt: Math.floor(entropy.random() * 2 ** 32),
      sequence: (this.#current?.header.sequence ?? 0) + 1,
      firstIndex: this.#nextIndex,
      previous,
      clusterId,
      incarnation,
    }
    const place = { disk, dir: this.#dir, durable: this.#syncsEach }
    return createSegment(place, spare, header, this.#hardState)
  }

  /** Makes `segment` the one to which batches are appended. */
  #switchTo(segment: OpenSegment): void {
    this.#current = segment
    this.#last = segment
    this.#marks.noteLastRecord('batch')
    this.#options.space.segmentOpened(segment.header.capacity)
  }

  // ------------------------------------------------------------------------------------------- space

  hasRoom(bytes: number): boolean {
    const current = this.#current
    // A failed log claims to have room, so that the next append reports the real error instead of a full disk.
    if (this.#failure !== undefined) return true
    if (current === undefined || this.isOutOfFiles) return false
    return this.#options.space.hasRoom(bytes + BATCH_OVERHEAD_BYTES, this.#leftIn(current))
  }

  get isOutOfFiles(): boolean {
    return this.#options.disk.isWaiting === true || this.#options.urgentDisk.isWaiting === true
  }

  expectSnapshot(bytes: number, isRunning: boolean): void {
    this.#options.space.expectSnapshot(bytes, isRunning)
  }

  get earlySnapshotBytes(): number {
    return this.#options.space.plan.earlySnapshotBytes
  }

  get spaceLag(): number {
    return this.#options.space.plan.lag
  }

  volumeQuota(): ReturnType<Space['pollQuota']> {
    return this.#options.space.pollQuota()
  }

  room(): LogRoom {
    const current = this.#current
    if (this.#failure !== undefined) return { commandBytes: Infinity, entryBytes: Infinity }
    if (current === undefined) return { commandBytes: NO_ROOM, entryBytes: NO_ROOM }
    const { commandBytes, entryBytes } = this.#options.space.room(this.#leftIn(current))
    return {
      commandBytes: this.isOutOfFiles ? NO_ROOM : commandBytes - BATCH_OVERHEAD_BYTES,
      entryBytes: entryBytes - BATCH_OVERHEAD_BYTES,
    }
  }

  usage(): ReturnType<NonNullable<LogStore['usage']>> {
    const closedBytes = this.#older.reduce((sum, { bytes }) => sum + bytes, 0)
    return { logBytes: closedBytes + (this.#current?.end ?? 0), ...this.#options.space.pollUsage() }
  }

  /** Bytes that the current segment is certain to accept. */
  #leftIn(current: OpenSegment): number {
    const left = roomIn(current)
    return current.sparse ? Math.min(left, this.#options.space.plan.roomForSparseSegment) : left
  }

  // ------------------------------------------------------------------------------------------- other calls

  readEntries(from: Index, through: Index): Promise<readonly Entry[]> {
    return this.#positions.read(this.#options.disk, from, through)
  }

  async compact(index: Index): Promise<void> {
    const firstNeededAt = this.#older.findIndex(({ maxIndex }) => maxIndex > index)
    const dropped = this.#older.splice(0, firstNeededAt < 0 ? this.#older.length : firstNeededAt)
    if (dropped.length === 0) return
    await this.#guarded('compact', () => this.#remove(dropped.map(({ path }) => path)))
    this.#options.space.refill()
  }

  /**
   * Deletes segments, oldest first. After a crash in between, the log begins later or after a gap. Recovery accepts
   * both.
   */
  async #remove(paths: readonly string[], disk = this.#options.disk): Promise<void> {
    if (paths.length === 0) return
    this.#positions.forget(paths)
    for (const path of paths) await disk.unlink(path)
    await disk.syncDir(this.#dir)
  }

  async reset(meta: SnapshotMeta, hardState: HardState): Promise<void> {
    assert(this.#current !== undefined && this.#busy === undefined, 'one call in flight, after recovery')
    this.#busy = this.#guarded('reset', async () => {
      await this.#beginAfresh(meta.index + 1, hardState)
      this.#planSync()
    }).finally(() => (this.#busy = undefined))
    await this.#busy
    this.#options.space.refill()
  }

  /**
   * Replaces the log by an empty log that begins at `firstIndex`. Deletes the old segments only when the new segment is
   * durable.
   */
  async #beginAfresh(firstIndex: Index, hardState: HardState): Promise<void> {
    const old = this.#current!
    await this.#settleSync()
    const segment = await this.#withSpare(BATCH_OVERHEAD_BYTES, 'may-be-sparse', (spare) => {
      this.#nextIndex = firstIndex
      this.#hardState = hardState
      return this.#makeSegment(spare, undefined)
    })
    this.#switchTo(segment)
    await old.file.close()
    const paths = [...this.#older.map(({ path }) => path), old.path]
    this.#older = []
    await this.#remove(paths, this.#options.urgentDisk)
  }

  /**
   * Ends all waits for space, lets a write in progress finish, and closes the segment. If `clean` is true and neither
   * the log nor a write has failed, the segment first gets the closing mark, provided that the disk has space for it.
   */
  async close(clean: boolean): Promise<void> {
    await this.#options.space.close()
    await this.#busy?.catch(() => undefined)
    const current = this.#current
    this.#current = undefined
    if (current === undefined) return
    if (!clean || this.#failure !== undefined || this.#marks.mayHaveDebris) {
      await this.#settleSync().catch(() => undefined)
      await current.file.close()
      return
    }
    await this.#guarded('close', async () => {
      await this.#settleSync()
      this.#hasClosingMark = await this.#marks.writeClosingMark(current)
      await current.file.close()
    })
  }

  /** The newest segment, for the watchdog that checks whether the files still exist. Undefined before the recovery. */
  get lastSegment(): OpenSegment | undefined {
    return this.#last
  }

  /** The segments before the last one. */
  get dataFiles(): readonly DataFile[] {
    return this.#older
  }

  /**
   * Whether the log ends with an idle mark, or with the closing mark of an earlier start. If so, nothing that was
   * acknowledged is missing.
   */
  get isIdle(): boolean {
    return this.#marks.endsWithMark
  }

  /** Whether `close` has written the closing mark. */
  get isMarked(): boolean {
    return this.#hasClosingMark
  }

  // -------------------------------------------------------------------------------------------- failing

  /**
   * Fails the log because of an error elsewhere in the storage. Later writes reject with the same error. A
   * `ConcordError` with a code other than `STORAGE_FAILED` is only returned, and does not fail the log.
   */
  fail(error: unknown): ConcordError {
    return this.#fail(error, 'write')
  }

  #fail(error: unknown, action: string): ConcordError {
    const file = this.#current?.path ?? this.#dir
    const failure = storageFailed(action, file, error)
    if (failure.code === 'STORAGE_FAILED') {
      this.#failure ??= failure
      this.#failed.resolve(this.#failure)
    }
    return failure
  }

  /** Calls `run` unless the log has failed, and passes an error of `run` to `#fail`. */
  async #guarded<T>(action: string, run: () => Promise<T>): Promise<T> {
    if (this.#failure !== undefined) throw this.#failure
    try {
      return await run()
    } catch (error) {
      throw this.#fail(error, action)
    }
  }
}
