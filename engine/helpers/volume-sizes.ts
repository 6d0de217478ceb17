/**
 * Calculates how much data a store may hold on its volume, and how large its files are. All sizes are in bytes.
 *
 * Only a new snapshot lets the node delete old parts of the Raft log, and the new snapshot is written before the
 * previous one is deleted. So the volume must hold two snapshots and some log. The "allowance" is the space set aside
 * for the log, and the "quota" is the most data that the store may hold. For example, 1024 MiB of usable space give an
 * allowance of 136 MiB and a quota of (1024 - 136) / 2 = 444 MiB.
 *
 * - A segment is one file of the Raft log.
 * - The change log is the history of changes that watches read.
 * - The ballast is a file of zeros that is deleted to make room for a snapshot when the volume is full.
 */

const MiB = 1024 * 1024
/**
 * The log's allowance is 8 MiB plus 1/8 of the space, up to `maxBytes` and up to half of the space.
 *
 * The manual recommends a volume of 2 × data + 700 MiB. If none of it is reserved for root, `maxBytes` ensures that the
 * quota exceeds that data by at least (700 - 152) / 2 = 274 MiB.
 */
const ALLOWANCE = { baseBytes: 8 * MiB, share: 1 / 8, maxBytes: 152 * MiB } as const
/**
 * The headroom is 80 MiB, or a third of the volume if that is less. A follower tells its leader how much it can take,
 * and offers only a quarter of its free space (`FREE_SHARE` in volume-plan.ts). The largest possible value, of 16 MiB,
 * must fit into that quarter.
 */
const HEADROOM = { bytes: 80 * MiB, share: 1 / 3 } as const
/**
 * Other files are ignored up to this share of the allowance. So a store that is nearly alone on its volume has the
 * quota of the whole volume.
 */
const IGNORED_SHARE_OF_ALLOWANCE = 1 / 16
/**
 * The store counts on this much space, if the volume is that large. If other files leave less, the volume is simply
 * full, and writes are limited by the segments that are already allocated.
 */
const MIN_STORE_BYTES = 32 * MiB

/** Size of the first segment of a log, and of the spare segment that is kept for a full volume. */
export const SMALL_SEGMENT_BYTES: number = MiB
/** The volume, and the log's part of it, normally hold at least this many segments. */
const SEGMENTS_PER = { volume: 32, log: 16 } as const
/** The same for the files of the change log. */
const CHANGE_FILES_PER = { volume: 128, log: 32 } as const
/** The ballast is sized for a snapshot of at most this share of the volume. */
const BALLAST_SHARE = 1 / 8
/** The ballast shrinks when it is this many times as large as a new one would be. */
const BALLAST_EXCESS = 2

/** The input of `planVolume`: the measured state of the volume, and of the files that the store has on it. */
export interface VolumeUse {
  /** The size of the volume, or 0 until it has been measured. */
  readonly totalBytes: number
  readonly freeBytes: number
  /** The part of the volume that only root may use. */
  readonly reservedBytes: number
  /**
   * The size of all files except the store's log, snapshots and change log. Examples are backups, the audit log, and
   * the files of other programs. They are not measured, and count as 0, while the volume has ample free space.
   */
  readonly otherBytes: number
  /** The smallest segment that the file format allows, and the largest that the config allows. */
  readonly minSegmentBytes: number
  readonly maxSegmentBytes: number
  readonly ballastBytes: number
  /**
   * Whether the reserve exists. On a full volume, it takes Raft's term and vote, no-ops, and the entries that expire
   * keys.
   */
  readonly hasReserve: boolean
  /** Whether the volume is known to be full, for example because a file could not be created or written. */
  readonly isFull: boolean
  readonly lastSnapshotBytes: number
  /** The size of older snapshots that are still being sent, and will be deleted afterwards. */
  readonly obsoleteSnapshotBytes: number
  /** An upper estimate for a snapshot of the present data, and how much of it is written. */
  readonly nextSnapshotBytes: number
  readonly writtenSnapshotBytes: number
  readonly isSnapshotRunning: boolean
}

// ---------------------------------------------------------------------------------------------- the quota

const allowanceOf = (bytes: number): number =>
  Math.min(ALLOWANCE.baseBytes + bytes * ALLOWANCE.share, ALLOWANCE.maxBytes, bytes / 2)

/** Returns the quota of a store that has this much space, or Infinity if the space is unknown (0). */
export const quotaOf = (bytes: number): number =>
  bytes > 0 ? Math.ceil((bytes - allowanceOf(bytes)) / 2) : Infinity

/** Returns the space that the change log must leave free. It is at least one segment of the Raft log. */
export const headroomOf = (totalBytes: number, segmentBytes = 0): number =>
  Math.max(segmentBytes, Math.min(HEADROOM.bytes, totalBytes * HEADROOM.share))

export const usableSpace = (use: VolumeUse): number => use.totalBytes - use.reservedBytes

/** Returns the part of the usable space that other files leave to the store. */
export function spaceBesideOthers(use: VolumeUse): number {
  const usableBytes = usableSpace(use)
  const ignoredBytes = allowanceOf(usableBytes) * IGNORED_SHARE_OF_ALLOWANCE
  const leftBytes = usableBytes - use.otherBytes + ignoredBytes
  return Math.min(usableBytes, Math.max(MIN_STORE_BYTES, leftBytes))
}

/**
 * Returns how much space other files, such as the audit log, must leave to the store. That covers the Raft log, which
 * now takes `logBytes`, the headroom, and a next snapshot of twice the size of the last one.
 */
export const storeNeeds = (totalBytes: number, logBytes: number, lastSnapshotBytes: number): number =>
  Math.max(allowanceOf(totalBytes), logBytes) + headroomOf(totalBytes) + 2 * lastSnapshotBytes

// ---------------------------------------------------------------------------------------------- the files

/** Adds a margin of 25 %, for example because the next snapshot may be larger than the last. */
export const withSlack = (bytes: number): number => Math.ceil(bytes * 1.25)

export const powerOfTwoUpTo = (bytes: number): number => 2 ** Math.floor(Math.log2(Math.max(1, bytes)))

const sizeOfTwoSnapshots = (use: VolumeUse): number =>
  2 * Math.max(use.lastSnapshotBytes, use.nextSnapshotBytes)

/** Returns the space for the Raft log: what two snapshots leave, but at least the log's allowance. */
function logSpace(use: VolumeUse): number {
  const storeBytes = spaceBesideOthers(use)
  const leastBytes = Math.max(allowanceOf(storeBytes), SEGMENTS_PER.log * SMALL_SEGMENT_BYTES)
  return Math.max(leastBytes, storeBytes - sizeOfTwoSnapshots(use))
}

/** Returns the size of the largest segment. */
export function segmentSize(use: VolumeUse): number {
  const shareBytes = Math.min(use.totalBytes / SEGMENTS_PER.volume, logSpace(use) / SEGMENTS_PER.log)
  return Math.max(use.minSegmentBytes, Math.min(use.maxSegmentBytes, powerOfTwoUpTo(shareBytes)))
}

export const smallSegmentSize = (segmentBytes: number): number => Math.min(SMALL_SEGMENT_BYTES, segmentBytes)

export function changeFileSize(use: VolumeUse): number {
  const shareBytes = Math.min(use.totalBytes / CHANGE_FILES_PER.volume, logSpace(use) / CHANGE_FILES_PER.log)
  return Math.max(use.minSegmentBytes, shareBytes)
}

/**
 * Returns the size that the ballast should have. The aim is the size of the last snapshot plus a margin, as far as the
 * volume has room for that. An existing ballast keeps its size unless it is too small or far too large.
 */
export function ballastSize(use: VolumeUse, segmentBytes: number): number {
  const leastBytes = smallSegmentSize(segmentBytes)
  const neededBytes = Math.max(leastBytes, Math.min(use.lastSnapshotBytes, ballastLimit(use)))
  const wantedBytes = withSlack(neededBytes)
  if (use.ballastBytes >= neededBytes) {
    const isFarTooLarge = use.lastSnapshotBytes > 0 && use.ballastBytes > wantedBytes * BALLAST_EXCESS
    return isFarTooLarge ? wantedBytes : use.ballastBytes
  }
  // Beyond a small minimum, the ballast grows only into space that neither the log nor the next snapshot needs.
  const affordableBytes = use.freeBytes - use.nextSnapshotBytes - headroomOf(use.totalBytes, segmentBytes)
  if (wantedBytes <= affordableBytes) return wantedBytes
  return use.ballastBytes >= leastBytes ? use.ballastBytes : withSlack(leastBytes)
}

/**
 * Returns the largest snapshot for which a ballast is sized. It falls as the data nears the quota, because the ballast,
 * with its margin and its excess, has to fit beside two snapshots and the log's allowance.
 */
function ballastLimit(use: VolumeUse): number {
  const usableBytes = usableSpace(use)
  const unneededBytes = usableBytes - allowanceOf(usableBytes) - sizeOfTwoSnapshots(use)
  return Math.floor(Math.min(use.totalBytes * BALLAST_SHARE, unneededBytes / withSlack(BALLAST_EXCESS)))
}
