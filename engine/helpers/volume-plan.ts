/**
 * Decides how a node divides its disk volume among its files, so that it can still recover when the volume is nearly
 * full (hazard H37 in docs/internals/hazards.md). This file only calculates, and all sizes are in bytes.
 * runtime/storage/file/volume-meter.ts measures the volume and calls `planVolume`, and
 * runtime/storage/file/space.ts creates the files.
 *
 * These things compete for the space:
 *
 * - The Raft log, which consists of files called segments. The next segment is allocated in advance.
 * - Snapshots, which are complete copies of the data.
 * - The change log, which is the history of changes that watches read.
 * - The reserve, a small spare segment for what Raft must write even on a full volume.
 * - The ballast, a file of zeros that is deleted to make room for a snapshot when the volume is full.
 *
 * volume-sizes.ts calculates the quota (the most data that the store may hold) and the sizes of these files. This file
 * adds the limits on writes. They keep the log from growing into the space that the next snapshot needs, because only a
 * snapshot lets the node delete old segments.
 *
 * The calculation has no loops. The size of a segment comes first, and then three amounts, from which the limits
 * follow:
 *
 * | amount    | meaning                                                       | it decides                          |
 * | --------- | ------------------------------------------------------------- | ----------------------------------- |
 * | available | the free space, less the reserve and ballast to be created    | the room for batches and changes    |
 * | limit     | half of what the next snapshot and two segments leave         | a cap on commands, entries and room |
 * | surplus   | the available space that neither log nor snapshot needs       | whether space is ample or short     |
 *
 * For example, take 300 MiB free, segments of 16 MiB, a ballast of 20 MiB, and a next snapshot of 200 MiB. The snapshot
 * leaves 300 + 20 - 200 = 120 MiB, so the limit is (120 - 2 × 16) / 2 = 44 MiB. With 80 MiB of headroom, the surplus is
 * 300 - 80 - (200 - 20) = 40 MiB. That is less than the headroom, so space is short, and an early snapshot is planned.
 *
 * There are two exceptions, which apply only while no snapshot is being written. If the next snapshot does not fit, no
 * space is held back from small commands. If the data is well beyond the quota, none is held back from any command.
 * Otherwise the deletes, or the end of a restore, that make the snapshot fit could not be written.
 */
import { assert } from '../../core/base/assert.ts'
import * as sizes from './volume-sizes.ts'
import type { VolumeUse } from './volume-sizes.ts'

/**
 * Commands that are already accepted may still take this many segments: the one that they begin, and the next one,
 * which is allocated in advance. That space is held back too.
 */
const SEGMENTS_AHEAD = 2
/** A batch of commands up to this size, such as a delete, may use one of the segments held back by `SEGMENTS_AHEAD`. */
const SMALL_BATCH_BYTES = 96 * 1024
/**
 * Writes are slowed down once fewer than this many segments remain, beside `SEGMENTS_AHEAD` and the space that a
 * running snapshot needs.
 */
const PACED_SEGMENTS = 6
/** Plugins may write a little beyond the quota, so this many segments more still count as within it. */
const QUOTA_TOLERANCE_SEGMENTS = 2
/** Some limits count on only a quarter of the free space, because that space is not allocated yet. */
const FREE_SHARE = 4
/**
 * There are two limits: one for accepting new commands, and one for writing log entries that were accepted already.
 * When space is short, the limit for entries is higher by this factor, so that an accepted command can be written. It
 * is at least `MIN_ENTRY_BYTES`, which is enough for the empty entry (no-op) that a new leader appends.
 */
const ENTRY_FACTOR = 1.125
const MIN_ENTRY_BYTES = 1024
/** A limit that does not apply. It drops out of every `Math.min`. */
const NO_LIMIT = Infinity
/** A growth that the log never reaches. Unlike `NO_LIMIT`, it still tells the node that space is short. */
const UNREACHABLE_BYTES = Number.MAX_SAFE_INTEGER

export interface VolumePlan {
  // How large the data and the files may be.

  /**
   * The quota if the store had the volume to itself, and the quota in the space that other files leave. Both are
   * Infinity if the size of the volume is unknown.
   */
  readonly quotaBytes: number
  readonly quotaBesideOthersBytes: number
  /**
   * The size of the largest segment, of a small one, and the size up to which the next one is normally allocated now.
   */
  readonly segmentBytes: number
  readonly smallSegmentBytes: number
  readonly spareBytes: number
  /** The size that the ballast should have. This is its present size, unless that is too small or far too large. */
  readonly ballastBytes: number
  /**
   * A file of the change log is ended once it has reached this size. The size is limited because only whole files can
   * be freed.
   */
  readonly changeFileBytes: number

  // How many bytes may be written now.

  /**
   * `roomForOneBatch` is the free space for a single batch of commands. `roomForManyBatches` is the free space for a
   * series of batches of any sizes. It counts only a part of the free space, because each segment may leave some unused
   * at its end.
   */
  readonly roomForOneBatch: number
  readonly roomForManyBatches: number
  /** The free space that a sparse segment may count on. A sparse file gets its space only when it is written. */
  readonly roomForSparseSegment: number
  /**
   * How many bytes of commands can be accepted without taking the space of the next snapshot. The limit also applies to
   * commands that fit into an allocated segment, because a used segment is replaced by a new one. It is `NO_LIMIT` if
   * no space is being held back for a snapshot.
   */
  readonly commandLimit: number
  /**
   * Like `commandLimit`, but for entries that were accepted already. They need a limit of their own, because a
   * leader that has a quorum without this node sends more than this node has offered to take.
   */
  readonly entryLimit: number
  /**
   * How close writes are to the space of the snapshot that is being written, from 0 (far, or no snapshot) to 1. The
   * node slows writes down accordingly.
   */
  readonly lag: number
  /**
   * If space is short, the plan asks for a snapshot once the log has grown by this much. The value is
   * `UNREACHABLE_BYTES` if that snapshot cannot fit, and `NO_LIMIT` if space is not short.
   */
  readonly earlySnapshotBytes: number
  /**
   * The free space for the change log. `roomForFirstChanges` applies while the change log is smaller than one segment.
   * It is generous, because even watches that keep up need that much. `roomForMoreChanges` applies from then on.
   */
  readonly roomForFirstChanges: number
  readonly roomForMoreChanges: number
}

export function planVolume(use: VolumeUse): VolumePlan {
  const segmentBytes = sizes.segmentSize(use)
  const ballastBytes = sizes.ballastSize(use, segmentBytes)
  const availableBytes = availableSpace(use, segmentBytes, ballastBytes)
  const limitBytes = limitForCommands(use, segmentBytes)
  const affordableSpareBytes = sizes.powerOfTwoUpTo(Math.min(use.freeBytes / FREE_SHARE, limitBytes / 2))

  // The surplus is the available space that neither the Raft log nor the next snapshot needs.
  const headroomBytes = sizes.headroomOf(use.totalBytes, segmentBytes)
  const snapshotBeyondBallastBytes = Math.max(0, unwrittenSnapshotSize(use) - use.ballastBytes)
  const surplusBytes = availableBytes - headroomBytes - snapshotBeyondBallastBytes
  const isAmple = surplusBytes >= headroomBytes

  const plan: VolumePlan = {
    quotaBytes: sizes.quotaOf(sizes.usableSpace(use)),
    quotaBesideOthersBytes: sizes.quotaOf(sizes.spaceBesideOthers(use)),

    segmentBytes,
    smallSegmentBytes: sizes.smallSegmentSize(segmentBytes),
    spareBytes: Math.min(segmentBytes, affordableSpareBytes),
    ballastBytes,
    changeFileBytes: sizes.changeFileSize(use),

    commandLimit: limitBytes,
    roomForOneBatch: Math.min(availableBytes, limitBytes),
    roomForManyBatches: Math.min(availableBytes / FREE_SHARE, limitBytes),
    roomForSparseSegment: use.isFull ? 0 : Math.min(use.freeBytes / FREE_SHARE, limitBytes),
    entryLimit: isAmple ? NO_LIMIT : Math.max(limitBytes * ENTRY_FACTOR, MIN_ENTRY_BYTES),
    roomForFirstChanges: Math.min(availableBytes - segmentBytes, limitBytes),
    roomForMoreChanges: surplusBytes,

    lag: snapshotLag(use, segmentBytes),
    earlySnapshotBytes: isAmple ? NO_LIMIT : growthUntilSnapshot(use, segmentBytes, ballastBytes),
  }
  assertSafe(plan, use)
  return plan
}

/** Returns the free space, less the reserve and a larger ballast if these still have to be created. */
function availableSpace(use: VolumeUse, segmentBytes: number, plannedBallastBytes: number): number {
  if (use.isFull) return 0
  const newReserveBytes = use.hasReserve ? 0 : sizes.smallSegmentSize(segmentBytes)
  const newBallastBytes = plannedBallastBytes > use.ballastBytes ? plannedBallastBytes : 0
  return use.freeBytes - (newReserveBytes + newBallastBytes)
}

/** Returns by how much the log may grow before a snapshot is due, given that space is short. */
function growthUntilSnapshot(use: VolumeUse, segmentBytes: number, plannedBallastBytes: number): number {
  // Do not ask for a snapshot that cannot fit. The attempt would only take space away from writes.
  const leastSnapshotBytes = Math.min(use.lastSnapshotBytes, use.nextSnapshotBytes)
  if (leastSnapshotBytes > use.freeBytes + plannedBallastBytes) return UNREACHABLE_BYTES
  // A snapshot is worthwhile once it frees a whole segment (less if little space is free), and as much as it takes
  // itself. It is due earlier if the log would otherwise grow into the space that the snapshot needs.
  const availableBytes = availableSpace(use, segmentBytes, plannedBallastBytes)
  const worthwhileBytes = Math.max(Math.min(segmentBytes, availableBytes / FREE_SHARE), use.lastSnapshotBytes)
  return Math.min(worthwhileBytes, commandsBesideSnapshot(use, segmentBytes))
}

function assertSafe(plan: VolumePlan, use: VolumeUse): void {
  const leftBytes = spaceAfterSnapshot(use)
  assert(plan.quotaBesideOthersBytes <= plan.quotaBytes, 'other files add no space')
  const sparesSnapshot = plan.roomForOneBatch <= Math.max(SMALL_BATCH_BYTES, leftBytes)
  const asksForSnapshot = plan.earlySnapshotBytes < NO_LIMIT
  const mustSpareSnapshot = holdsSpaceBack(use, plan.segmentBytes)
  assert(sparesSnapshot || !mustSpareSnapshot, 'the log leaves the next snapshot its space')
  assert(asksForSnapshot || leftBytes >= plan.segmentBytes, 'a snapshot is due before its space is taken')
}

// ---------------------------------------------------------------------------------------------- the next snapshot

/** Returns how much of the next snapshot is still to be written. */
const unwrittenSnapshotSize = (use: VolumeUse): number =>
  Math.max(0, use.nextSnapshotBytes - use.writtenSnapshotBytes)

/**
 * Returns the space that will be left once the next snapshot is complete. It is negative if the snapshot does not fit.
 *
 * It is unlimited if the snapshot fits into the ballast, a file that is deleted to make room for it. The whole snapshot
 * must fit, even if it is nearly written, because the snapshot after it gets only the space that deleting the previous
 * one frees.
 */
function spaceAfterSnapshot(use: VolumeUse): number {
  if (use.nextSnapshotBytes <= use.ballastBytes) return Infinity
  return use.freeBytes + use.obsoleteSnapshotBytes + use.ballastBytes - unwrittenSnapshotSize(use)
}

/** Returns the space that neither the next snapshot nor the commands that are already accepted need. */
const spaceForNewCommands = (use: VolumeUse, segmentBytes: number): number =>
  spaceAfterSnapshot(use) - segmentBytes * SEGMENTS_AHEAD

/**
 * Returns how many bytes of commands fill the space that the snapshot leaves. A command can take its size twice: in the
 * log, and in the next snapshot.
 */
const commandsBesideSnapshot = (use: VolumeUse, segmentBytes: number): number =>
  Math.max(0, spaceForNewCommands(use, segmentBytes) / 2)

/** Whether space is held back for the next snapshot. */
function holdsSpaceBack(use: VolumeUse, segmentBytes: number): boolean {
  if (use.isSnapshotRunning) return true
  if (use.isFull || use.freeBytes <= segmentBytes) return false
  const quotaBytes = sizes.quotaOf(sizes.spaceBesideOthers(use))
  return use.nextSnapshotBytes <= quotaBytes + segmentBytes * QUOTA_TOLERANCE_SEGMENTS
}

/** Returns how many bytes of new commands may be accepted. There is no limit if no space is held back. */
function limitForCommands(use: VolumeUse, segmentBytes: number): number {
  if (!holdsSpaceBack(use, segmentBytes)) return NO_LIMIT
  const leftBytes = spaceAfterSnapshot(use)
  const mustShrinkData = leftBytes < 0 && !use.isSnapshotRunning
  const allowsSmallBatch = leftBytes > segmentBytes || mustShrinkData
  return Math.max(commandsBesideSnapshot(use, segmentBytes), allowsSmallBatch ? SMALL_BATCH_BYTES : 0)
}

/** Returns how close writes are to the space of the running snapshot, from 0 (far, or no snapshot) to 1. */
function snapshotLag(use: VolumeUse, segmentBytes: number): number {
  if (!use.isSnapshotRunning) return 0
  const remainingShare = spaceForNewCommands(use, segmentBytes) / (segmentBytes * PACED_SEGMENTS)
  return Math.max(0, Math.min(1, 1 - remainingShare))
}
