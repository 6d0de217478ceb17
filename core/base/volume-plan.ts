/**
 * Divides a volume among the snapshots, the Raft log, the ballast and the change log (H37). Pure; all sizes are in bytes.
 *
 * Only a snapshot frees the log, and it is written before the last one is deleted. Hence the invariants:
 *
 * 1. Two snapshots of data at the quota leave the log its allowance.
 * 2. While the data is within the quota, the log is not offered the space of the next snapshot. Before it gets there, one is due.
 * 3. The ballast grows only into space that the next snapshot does not need, and shrinks as the data nears the quota.
 * 4. If the next snapshot does not fit, small commands go on, and beyond the quota all: deletes, or the end of a restore, make it fit.
 */
import { assert } from './assert.ts'

const MiB = 1024 * 1024
/** Size of the first segment of a log, and of the reserve. */
export const SMALL_SEGMENT_BYTES: number = MiB
/** A segment takes at most 1/32 of the volume, the ballast 1/8, a file of the change log about 1/128. */
const SEGMENT_SHARE = 32
const BALLAST_SHARE = 8
const CHANGE_FILE_SHARE = 128
/** A quarter of the free space is assumed to be still free when it is needed. */
const FREE_SHARE = 4
/**
 * The change log leaves this much free, but at most a third of the volume. A follower offers its leader only a part of its free
 * space, and the largest value, of 16 MiB, must fit into that part.
 */
const HEADROOM = { bytes: (FREE_SHARE + 1) * 16 * MiB, share: 1 / 3 } as const
/**
 * What the quota leaves for the log, and the least number of segments in it. With `maxBytes`, a volume of the documented size,
 * 2 × data + 700 MiB, has a quota of at least 274 MiB more than that data.
 */
const ALLOWANCE = { baseBytes: 8 * MiB, share: 1 / 8, maxBytes: 152 * MiB, segments: 16 } as const
/** Accepted commands may still take the space of this many segments: the one that they begin, and the next. */
const SEGMENTS_AHEAD = 2
/** Deletes and other batches up to this size may use one of those segments. */
const SMALL_BATCH_BYTES = 96 * 1024
/** Entries get more than commands, so that accepted ones are written, and always enough for an election's no-op. */
const ENTRY_FACTOR = 1.125
const MIN_ENTRY_BYTES = 1024
/** Writes are slowed down within this many segments of the space that a running snapshot needs. */
const PACED_SEGMENTS = 6
/** The ballast shrinks when it is this many times as large as a new one would be. */
const BALLAST_EXCESS = 2
/** A volume on which other files leave less is simply full: the prepared segments then bound the writes. */
const MIN_POOL_BYTES = 32 * MiB

/** A volume, and the store on it. */
export interface VolumeUse {
  /** 0 until the volume has been measured. */
  totalBytes: number
  freeBytes: number
  /** The part of the volume that only root may use. */
  reservedBytes: number
  /** All files but the store's log, snapshots and change log: backups, the audit log, those of other programs. */
  otherBytes: number
  /** The bounds of a segment, by the format and by the config. */
  minSegmentBytes: number
  maxSegmentBytes: number
  ballastBytes: number
  /** Whether the spare file exists that takes hard state, no-ops and expiries on a full volume. */
  hasReserve: boolean
  /** The last attempt to create a file has failed for lack of space. */
  isFull: boolean
  lastSnapshotBytes: number
  /** Older snapshots, which are deleted when they have been sent. */
  obsoleteSnapshotBytes: number
  /** An upper estimate for a snapshot of the present data, and how much of it is written. */
  nextSnapshotBytes: number
  writtenSnapshotBytes: number
  isSnapshotRunning: boolean
}

export interface VolumePlan {
  /** The most data that the volume holds, and the most beside its other files. Infinity if its size is unknown. */
  readonly quotaBytes: number
  readonly quotaBesideOthersBytes: number
  /** The largest segment, the smallest, and the largest that may be allocated in advance now. */
  readonly segmentBytes: number
  readonly smallSegmentBytes: number
  readonly spareBytes: number
  /** The size that the ballast should have: its present one, unless that is far off. */
  readonly ballastBytes: number
  /** Free space for one batch of commands, and for batches of any size: each segment may leave some unused at its end. */
  readonly batchBytes: number
  readonly batchesBytes: number
  /** Free space that sparse files can rely on. */
  readonly sparseBytes: number
  /** The commands that leave a snapshot its space, also in prepared segments, since those are replaced. Infinity if none is kept. */
  readonly besideSnapshotBytes: number
  /** The same for entries: a leader that has a quorum without this node sends more than the node has offered. */
  readonly entryBytes: number
  /** From 0 to 1: how near writes are to the end of `besideSnapshotBytes`. */
  readonly lag: number
  /** See `LogStore.earlySnapshotBytes`. */
  readonly earlySnapshotBytes: number
  /** Free space for the change log: up to the size of a segment, since even watches that keep up need it, and beyond. */
  readonly firstChangesBytes: number
  readonly moreChangesBytes: number
  /** The largest file of the change log. Only whole files can be freed. */
  readonly changeFileBytes: number
}

/** The next snapshot may be larger than the last. */
export const withSlack = (bytes: number): number => Math.ceil(bytes * 1.25)
const powerOfTwoUpTo = (bytes: number): number => 2 ** Math.floor(Math.log2(Math.max(1, bytes)))
const headroomOf = (bytes: number): number => Math.min(HEADROOM.bytes, bytes * HEADROOM.share)
const allowanceOf = (bytes: number): number =>
  Math.min(ALLOWANCE.baseBytes + bytes * ALLOWANCE.share, ALLOWANCE.maxBytes, bytes / 2)

/** The most data for a store that has this much space. */
export const quotaOf = (bytes: number): number =>
  bytes > 0 ? Math.ceil((bytes - allowanceOf(bytes)) / 2) : Infinity

/** What other files must leave for the Raft log, which now has `logBytes`, and for a next snapshot of twice the last one. */
export const storeNeeds = (totalBytes: number, logBytes: number, lastSnapshotBytes: number): number =>
  Math.max(allowanceOf(totalBytes), logBytes) + headroomOf(totalBytes) + 2 * lastSnapshotBytes

export function planVolume(use: Readonly<VolumeUse>): VolumePlan {
  const { totalBytes, freeBytes, lastSnapshotBytes, nextSnapshotBytes, isFull } = use
  const usable = totalBytes - use.reservedBytes
  const allowance = allowanceOf(usable)
  // The allowance includes small other files, so that a store that is alone meets the quota of its volume first.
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
  const missing = (use.hasReserve ? 0 : small) + (ballast > use.ballastBytes ? ballast : 0)
  const unreserved = isFull ? 0 : freeBytes - missing

  const unwritten = Math.max(0, nextSnapshotBytes - use.writtenSnapshotBytes)
  const beyondBallast = Math.max(0, unwritten - use.ballastBytes)
  // This also holds when a snapshot is nearly written: the one after it gets only the space of the one before.
  const slack =
    nextSnapshotBytes <= use.ballastBytes
      ? Infinity
      : freeBytes + use.obsoleteSnapshotBytes + use.ballastBytes - unwritten
  const beside = slack - segment * SEGMENTS_AHEAD
  // The reserves of plugins take a store a little beyond its quota. On a full volume there is no space left to keep.
  const isWithinQuota = nextSnapshotBytes <= quotaOf(pool) + segment * SEGMENTS_AHEAD
  const keepsSpace = use.isSnapshotRunning || (isWithinQuota && !isFull && freeBytes > segment)
  const allowsSmall = slack > segment || (slack < 0 && !use.isSnapshotRunning)
  // A command can take its size twice: in the log, and in the next snapshot.
  const offered = keepsSpace ? Math.max(beside / 2, allowsSmall ? SMALL_BATCH_BYTES : 0) : Infinity
  const beyondLog = unreserved - headroom - beyondBallast

  // A snapshot should free a whole segment, and as much as it takes itself. It cannot wait for that if its own space runs out.
  const worthwhile = Math.max(Math.min(segment, unreserved / FREE_SHARE), lastSnapshotBytes)
  const urgent = Math.max(0, beside / 2)
  // An attempt that cannot succeed would only take the space of writes.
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
 * The ballast follows the last snapshot.
 *
 * @param unneededBytes what two snapshots and the log leave of the volume.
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
