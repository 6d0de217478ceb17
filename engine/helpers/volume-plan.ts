/**
 * Decides how a node divides its disk volume among its files, so that it can still recover when the volume is nearly
 * full (hazard H37 in docs/internals/hazards.md). This file only calculates, and all sizes are in bytes.
 * runtime/storage/file/space.ts measures the volume, calls `planVolume`, and creates the files.
 *
 * These things compete for the space:
 *
 * - The Raft log, which consists of files called segments. The next segment is allocated in advance.
 * - Snapshots, which are complete copies of the data.
 * - The change log, which is the history of changes that watches read.
 * - The reserve, a small spare segment for what Raft must write even on a full volume.
 * - The ballast, a file of zeros that is deleted to make room for a snapshot when the volume is full.
 *
 * The danger is that only a new snapshot lets the node delete old segments, and the new snapshot is written before the
 * previous one is deleted. So the volume must hold two snapshots and some log. The "allowance" is the space set aside
 * for the log, and the "quota" is the most data that the store may hold. For example, 1024 MiB of usable space give an
 * allowance of 136 MiB and a quota of (1024 - 136) / 2 = 444 MiB.
 *
 * The plan keeps these rules:
 *
 * 1. If the data is at the quota, two snapshots of it still leave the log its allowance.
 * 2. The log is not offered the space that the next snapshot needs, unless rule 4 applies or the volume is full
 *    already. A snapshot becomes due before the log reaches that space.
 * 3. Beyond a small minimum, the ballast grows only into space that the next snapshot does not need, and shrinks as the
 *    data nears the quota.
 * 4. If the next snapshot does not fit, no space is held back from small commands. If the data is well beyond the
 *    quota, none is held back from any command. Without this rule, the deletes, or the end of a restore, that make the
 *    snapshot fit could not be written. This rule does not apply while a snapshot is being written.
 */
import { assert } from '../../core/base/assert.ts'

const MiB = 1024 * 1024
/** Size of the first segment of a log, and of the reserve. */
export const SMALL_SEGMENT_BYTES: number = MiB
/** A segment takes at most 1/32 of the volume, the ballast 1/8, a file of the change log about 1/128. */
const SEGMENT_SHARE = 32
const BALLAST_SHARE = 8
const CHANGE_FILE_SHARE = 128
/** Some limits count on only a quarter of the free space, because that space is not allocated yet. */
const FREE_SHARE = 4
/**
 * The headroom is the space that the change log must leave free once it has the size of a segment. It is 80 MiB, or a
 * third of the volume if that is less. `planVolume` raises it to at least one segment. A follower tells its leader how
 * much it can take, and offers only a quarter of its free space (`FREE_SHARE`). The largest possible value, of 16 MiB,
 * must fit into that quarter.
 */
const HEADROOM = { bytes: (FREE_SHARE + 1) * 16 * MiB, share: 1 / 3 } as const
/**
 * The log's allowance is 8 MiB plus 1/8 of the space, up to `maxBytes` and up to half of the space. Segments are
 * normally sized so that the log's space holds at least 16 of them.
 *
 * The manual recommends a volume of 2 × data + 700 MiB. If none of it is reserved for root, `maxBytes` ensures that the
 * quota exceeds that data by at least (700 - 152) / 2 = 274 MiB.
 */
const ALLOWANCE = { baseBytes: 8 * MiB, share: 1 / 8, maxBytes: 152 * MiB, segments: 16 } as const
/**
 * Commands that are already accepted may still take this many segments: the one that they begin, and the next one,
 * which is allocated in advance. The plan holds that space back.
 */
const SEGMENTS_AHEAD = 2
/** A batch of commands up to this size, such as a delete, may use one of the segments held back by `SEGMENTS_AHEAD`. */
const SMALL_BATCH_BYTES = 96 * 1024
/**
 * There are two limits: one for accepting new commands, and one for writing log entries that were accepted already.
 * When space is short, the limit for entries is higher by this factor, so that an accepted command can be written. It
 * is at least `MIN_ENTRY_BYTES`, which is enough for the empty entry (no-op) that a new leader appends.
 */
const ENTRY_FACTOR = 1.125
const MIN_ENTRY_BYTES = 1024
/**
 * Writes are slowed down once fewer than this many segments remain, beside `SEGMENTS_AHEAD` and the space that a
 * running snapshot needs.
 */
const PACED_SEGMENTS = 6
/** The ballast shrinks when it is this many times as large as a new one would be. */
const BALLAST_EXCESS = 2
/**
 * The pool is the space that other files leave to the store. The plan assumes a pool of at least this size, if the
 * volume is that large. If other files leave less, the volume is simply full, and writes are limited by the segments
 * that are already allocated.
 */
const MIN_POOL_BYTES = 32 * MiB

/** The input of `planVolume`: the measured state of the volume, and of the files that the store has on it. */
export interface VolumeUse {
  /** The size of the volume, or 0 until it has been measured. */
  totalBytes: number
  freeBytes: number
  /** The part of the volume that only root may use. */
  reservedBytes: number
  /**
   * The size of all files except the store's log, snapshots and change log. Examples are backups, the audit log, and
   * the files of other programs. They are not measured, and count as 0, while the volume has ample free space.
   */
  otherBytes: number
  /** The smallest segment that the file format allows, and the largest that the config allows. */
  minSegmentBytes: number
  maxSegmentBytes: number
  ballastBytes: number
  /**
   * Whether the reserve exists. On a full volume, it takes Raft's term and vote, no-ops, and the entries that expire
   * keys.
   */
  hasReserve: boolean
  /** Whether the volume is known to be full, for example because a file could not be created or written. */
  isFull: boolean
  lastSnapshotBytes: number
  /** The size of older snapshots that are still being sent, and will be deleted afterwards. */
  obsoleteSnapshotBytes: number
  /** An upper estimate for a snapshot of the present data, and how much of it is written. */
  nextSnapshotBytes: number
  writtenSnapshotBytes: number
  isSnapshotRunning: boolean
}

export interface VolumePlan {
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
   * `batchBytes` is the free space for a single batch of commands. `batchesBytes` is the free space for a series of
   * batches of any sizes. It counts only a part of the free space, because each segment may leave some unused at its
   * end.
   */
  readonly batchBytes: number
  readonly batchesBytes: number
  /** The free space that a sparse segment may count on. A sparse file gets its space only when it is written. */
  readonly sparseBytes: number
  /**
   * How many bytes of commands can be accepted without taking the space of the next snapshot. The limit also applies to
   * commands that fit into an allocated segment, because a used segment is replaced by a new one. It is Infinity if no
   * space is being held back for a snapshot.
   */
  readonly besideSnapshotBytes: number
  /**
   * Like `besideSnapshotBytes`, but for entries that were accepted already. They need a limit of their own, because a
   * leader that has a quorum without this node sends more than this node has offered to take.
   */
  readonly entryBytes: number
  /**
   * How close writes are to the space of the snapshot that is being written, from 0 (far, or no snapshot) to 1. The
   * node slows writes down accordingly.
   */
  readonly lag: number
  /**
   * If space is short, the plan asks for a snapshot once the log has grown by this much. The value is
   * `Number.MAX_SAFE_INTEGER` if that snapshot cannot fit, and Infinity if space is not short.
   */
  readonly earlySnapshotBytes: number
  /**
   * The free space for the change log. `firstChangesBytes` applies while the change log is smaller than one segment. It
   * is generous, because even watches that keep up need that much. `moreChangesBytes` applies from then on.
   */
  readonly firstChangesBytes: number
  readonly moreChangesBytes: number
  /**
   * A file of the change log is ended once it has reached this size. The size is limited because only whole files can
   * be freed.
   */
  readonly changeFileBytes: number
}

/** Adds a margin of 25 %, for example because the next snapshot may be larger than the last. */
export const withSlack = (bytes: number): number => Math.ceil(bytes * 1.25)
const powerOfTwoUpTo = (bytes: number): number => 2 ** Math.floor(Math.log2(Math.max(1, bytes)))
const headroomOf = (bytes: number): number => Math.min(HEADROOM.bytes, bytes * HEADROOM.share)
const allowanceOf = (bytes: number): number =>
  Math.min(ALLOWANCE.baseBytes + bytes * ALLOWANCE.share, ALLOWANCE.maxBytes, bytes / 2)

/** Returns the quota of a store that has this much space, or Infinity if the space is unknown (0). */
export const quotaOf = (bytes: number): number =>
  bytes > 0 ? Math.ceil((bytes - allowanceOf(bytes)) / 2) : Infinity

/**
 * Returns how much space other files, such as the audit log, must leave to the store. That covers the Raft log, which
 * now takes `logBytes`, the headroom, and a next snapshot of twice the size of the last one.
 */
export const storeNeeds = (totalBytes: number, logBytes: number, lastSnapshotBytes: number): number =>
  Math.max(allowanceOf(totalBytes), logBytes) + headroomOf(totalBytes) + 2 * lastSnapshotBytes

export function planVolume(use: Readonly<VolumeUse>): VolumePlan {
  const { totalBytes, freeBytes, lastSnapshotBytes, nextSnapshotBytes, isFull } = use
  const usable = totalBytes - use.reservedBytes
  const allowance = allowanceOf(usable)
  // The pool is the space that other files leave to the store. Other files of up to 1/16 of the allowance are not
  // subtracted. So a store that is nearly alone on its volume is limited by `quotaBytes`, not by the second quota.
  const pool = Math.min(
    usable,
    Math.max(MIN_POOL_BYTES, usable - use.otherBytes + allowance / ALLOWANCE.segments),
  )
  const twoSnapshots = 2 * Math.max(lastSnapshotBytes, nextSnapshotBytes)

  const forLog = Math.max(allowanceOf(pool), pool - twoSnapshots, ALLOWANCE.segments * SMALL_SEGMENT_BYTES)
  const share = powerOfTwoUpTo(Math.min(totalBytes / SEGMENT_SHARE, forLog / ALLOWANCE.segments))
  const segment = Math.max(use.minSegmentBytes, Math.min(use.maxSegmentBytes, share))
  const small = Math.min(SMALL_SEGMENT_BYTES, segment)
  const headroom = Math.max(segment, headroomOf(totalBytes))
  const ballast = ballastFor(
    use,
    small,
    usable - allowance - twoSnapshots,
    freeBytes - nextSnapshotBytes - headroom,
  )
  // The reserve and a larger ballast may still have to be created, so their space does not count as free.
  const missing = (use.hasReserve ? 0 : small) + (ballast > use.ballastBytes ? ballast : 0)
  const unreserved = isFull ? 0 : freeBytes - missing

  const unwritten = Math.max(0, nextSnapshotBytes - use.writtenSnapshotBytes)
  const beyondBallast = Math.max(0, unwritten - use.ballastBytes)
  // `slack` is the space that will be left once the next snapshot is complete. It is unlimited if that snapshot fits
  // into the ballast. The whole snapshot must fit, even if it is nearly written, because the snapshot after it gets
  // only the space that deleting the previous one frees.
  const slack =
    nextSnapshotBytes <= use.ballastBytes
      ? Infinity
      : freeBytes + use.obsoleteSnapshotBytes + use.ballastBytes - unwritten
  const beside = slack - segment * SEGMENTS_AHEAD
  // Plugins may write a little beyond the quota, so two segments more still count as within it. Unless a snapshot is
  // running, no space is held back beyond the quota (rule 4) or on a full volume, where there is none to hold back.
  const isWithinQuota = nextSnapshotBytes <= quotaOf(pool) + segment * SEGMENTS_AHEAD
  const keepsSpace = use.isSnapshotRunning || (isWithinQuota && !isFull && freeBytes > segment)
  const allowsSmall = slack > segment || (slack < 0 && !use.isSnapshotRunning)
  // Offer only half of the space, because a command can take its size twice: in the log, and in the next snapshot.
  const offered = keepsSpace ? Math.max(beside / 2, allowsSmall ? SMALL_BATCH_BYTES : 0) : Infinity
  const beyondLog = unreserved - headroom - beyondBallast

  // A snapshot is worthwhile once it frees a whole segment (less if little space is free), and as much as it takes
  // itself. It becomes urgent earlier if the log would otherwise grow into the space that the snapshot needs.
  const worthwhile = Math.max(Math.min(segment, unreserved / FREE_SHARE), lastSnapshotBytes)
  const urgent = Math.max(0, beside / 2)
  // Do not ask for an early snapshot that cannot fit. The attempt would only take space away from writes.
  const isHopeless = Math.min(lastSnapshotBytes, nextSnapshotBytes) > freeBytes + ballast
  const early = isHopeless ? Number.MAX_SAFE_INTEGER : Math.min(worthwhile, urgent)

  const plan: VolumePlan = {
    quotaBytes: quotaOf(usable),
    quotaBesideOthersBytes: quotaOf(pool),
    segmentBytes: segment,
    smallSegmentBytes: small,
    spareBytes: Math.min(segment, powerOfTwoUpTo(Math.min(freeBytes / FREE_SHARE, offered / 2))),
    ballastBytes: ballast,
    batchBytes: Math.min(unreserved, offered),
    batchesBytes: Math.min(unreserved / FREE_SHARE, offered),
    sparseBytes: isFull ? 0 : Math.min(freeBytes / FREE_SHARE, offered),
    besideSnapshotBytes: offered,
    entryBytes: beyondLog >= headroom ? Infinity : Math.max(offered * ENTRY_FACTOR, MIN_ENTRY_BYTES),
    lag: use.isSnapshotRunning ? Math.max(0, Math.min(1, 1 - beside / (segment * PACED_SEGMENTS))) : 0,
    earlySnapshotBytes: beyondLog >= headroom ? Infinity : early,
    firstChangesBytes: Math.min(unreserved - segment, offered),
    moreChangesBytes: beyondLog,
    changeFileBytes: Math.max(
      use.minSegmentBytes,
      Math.min(totalBytes / CHANGE_FILE_SHARE, forLog / SEGMENT_SHARE),
    ),
  }
  assert(plan.quotaBesideOthersBytes <= plan.quotaBytes, 'other files add no space')
  assert(
    !keepsSpace || plan.batchBytes <= Math.max(SMALL_BATCH_BYTES, slack),
    'the log leaves the next snapshot its space',
  )
  assert(
    slack >= segment || plan.earlySnapshotBytes < Infinity,
    'a snapshot is due before its space is taken',
  )
  return plan
}

/**
 * Returns the size that the ballast should have. The aim is the size of the last snapshot plus a margin, as far as the
 * volume has room for that. An existing ballast keeps its size unless it is too small or far too large.
 *
 * @param unneededBytes the part of the volume that remains beside two snapshots and the log's allowance.
 * @param affordableBytes the free space that neither the log nor the next snapshot needs.
 */
function ballastFor(
  use: Readonly<VolumeUse>,
  leastBytes: number,
  unneededBytes: number,
  affordableBytes: number,
): number {
  const most = Math.floor(Math.min(use.totalBytes / BALLAST_SHARE, unneededBytes / withSlack(BALLAST_EXCESS)))
  const needed = Math.max(leastBytes, Math.min(use.lastSnapshotBytes, most))
  const wanted = withSlack(needed)
  if (use.ballastBytes >= needed)
    return use.lastSnapshotBytes > 0 && use.ballastBytes > wanted * BALLAST_EXCESS ? wanted : use.ballastBytes
  if (wanted <= affordableBytes) return wanted
  return use.ballastBytes >= leastBytes ? use.ballastBytes : withSlack(leastBytes)
}
