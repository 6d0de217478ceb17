/**
 * Knows how much space the volume has, and what the store's files take. Asking the file system is too slow to do for
 * each write, so between measurements the writers report what they add. The plan (`planVolume`), with all sizes and
 * limits, is computed from this knowledge.
 */
import { type VolumePlan, planVolume } from '../../../engine/helpers/volume-plan.ts'
import type { VolumeUse } from '../../../engine/helpers/volume-sizes.ts'
import type { Clock } from '../../../engine/ports.ts'
import type { Disk } from './disk.ts'
import { sizesOfFiles } from './file-sizes.ts'
import { MIN_SEGMENT_BYTES } from './log/segment.ts'

const MiB = 1024 * 1024
/** The free space is measured again after this many bytes were written. */
const MEASURE_BYTES = 4 * MiB
/** If two more snapshots would still leave this much free, the space that other files take is not measured. */
const AMPLE_BYTES = 2048 * MiB
/**
 * Some file systems report a size of 0, such as ramfs or a tmpfs without a limit. They are planned as if they had this
 * size, so only a failed write shows that one is full. It is beyond the safe integers, so that no quota results from it.
 */
export const UNKNOWN_BYTES = 2 ** 60

export interface MeterOptions {
  readonly disk: Disk
  readonly dir: string
  readonly clock: Clock
  /** The largest size of a segment. */
  readonly segmentBytes: number
}

export class VolumeMeter {
  readonly #options: MeterOptions
  /** Only `update` changes it, and discards the cached plan as it does. */
  readonly use: VolumeUse
  #cachedPlan: VolumePlan | undefined
  /** The last measurement of the space that the other files on the volume take, such as those of other programs. */
  #others: { readonly bytes: number; readonly atMs: number } | undefined
  #writtenSinceMeasureBytes = 0
  /** A running total of the bytes written into free space. */
  #grownBytes = 0
  #runningDeletions = 0

  constructor(options: MeterOptions) {
    this.#options = options
    this.use = {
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
    this.#cachedPlan ??= planVolume(this.use)
    return this.#cachedPlan
  }

  update(change: Partial<VolumeUse>): void {
    Object.assign(this.use, change)
    this.#cachedPlan = undefined
  }

  /** Notes that a file has grown into space that was free at the last measurement. */
  noteGrowth(bytes: number): void {
    this.#grownBytes += bytes
    this.update({ freeBytes: this.use.freeBytes - bytes })
  }

  /** Counts a write, and returns whether the next measurement is due. */
  countWrite(bytes: number): boolean {
    this.#writtenSinceMeasureBytes += bytes
    return this.#writtenSinceMeasureBytes >= MEASURE_BYTES
  }

  /** Measures the free space. While snapshots are being deleted, only `deleteSnapshots` may raise it. */
  measure(): Promise<void> {
    return this.#readVolume((volume) => {
      const isDeleting = this.#runningDeletions > 0
      const freeBytes = isDeleting ? Math.min(this.use.freeBytes, volume.freeBytes) : volume.freeBytes
      this.update({ ...volume, freeBytes })
    })
  }

  /**
   * Runs `remove`, which deletes snapshots. The next snapshot needs the space that this frees. So the free space and
   * the state of the snapshots are updated in one step, and the log is never offered that space in between.
   */
  async deleteSnapshots(remove: () => Promise<void>, obsoleteBytes?: number): Promise<void> {
    const obsoleteSnapshotBytes = obsoleteBytes ?? this.use.obsoleteSnapshotBytes
    const snapshots = { isSnapshotRunning: false, writtenSnapshotBytes: 0, obsoleteSnapshotBytes }
    this.#runningDeletions++
    try {
      await remove()
      const measured = this.#readVolume((volume) => this.update({ ...volume, ...snapshots }))
      // Ignore a failed measurement here. The next one reports the error.
      await measured.catch(() => this.update(snapshots))
    } finally {
      this.#runningDeletions--
    }
  }

  /**
   * Asks the file system for the size and the free space. Its answer may miss what is written while it is being asked,
   * so that is subtracted. `adopt` gets the result synchronously, before any further write can be noted.
   */
  async #readVolume(adopt: (volume: { totalBytes: number; freeBytes: number }) => void): Promise<void> {
    const grownBeforeBytes = this.#grownBytes
    this.#writtenSinceMeasureBytes = 0
    const reported = await this.#options.disk.space(this.#options.dir)
    const volume =
      reported.totalBytes > 0 ? reported : { totalBytes: UNKNOWN_BYTES, freeBytes: UNKNOWN_BYTES }
    const grownMeanwhileBytes = this.#grownBytes - grownBeforeBytes
    adopt({ ...volume, freeBytes: volume.freeBytes - grownMeanwhileBytes })
  }

  /** Whether the other files were last measured at least `ms` ago. False on a disk that no other process can change. */
  areOthersOlderThan(ms: number): boolean {
    const { disk, clock } = this.#options
    if (disk.stat === undefined) return false
    return this.#others === undefined || clock.monotonicMs() - this.#others.atMs >= ms
  }

  /**
   * Measures the space that other files take: the used space minus the files of this store. A file of the store that is
   * just being deleted would be mistaken for another file, so the smaller of the last two measurements counts. While
   * the free space is ample (`AMPLE_BYTES`), other files count as 0.
   */
  async measureOthers(): Promise<void> {
    const { disk, dir, clock } = this.#options
    let bytes = 0
    if (this.use.freeBytes < 2 * this.use.nextSnapshotBytes + AMPLE_BYTES) {
      const storeSizes = await sizesOfFiles(disk, dir).catch(() => undefined)
      await this.measure()
      const { totalBytes, reservedBytes, freeBytes } = this.use
      if (storeSizes !== undefined) bytes = totalBytes - reservedBytes - freeBytes - storeSizes.totalBytes
    }
    this.update({ otherBytes: Math.min(bytes, this.#others?.bytes ?? bytes) })
    this.#others = { bytes, atMs: clock.monotonicMs() }
  }
}
