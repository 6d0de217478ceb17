/** Converts the result of `statfs` to bytes. */

const FUSE = 0x65735546
/** What virtiofs, the bind mount of Docker Desktop, reports as its preferred size of a transfer. */
const VIRTIOFS_BSIZE = 1024 * 1024
const VIRTIOFS_FRSIZE = 4096

interface VolumeCounts {
  readonly type: number
  readonly bsize: number
  /** The unit of the counts. Node.js 26.0 does not report it. */
  readonly frsize?: number | undefined
  readonly blocks: number
  readonly bavail: number
}

/**
 * Converts the result of `fs.statfs` to free and total bytes. Simply multiplying by `bsize` is wrong on some systems.
 * A `totalBytes` of 0 means that the file system reports no sizes, and not that it is full.
 */
export function volumeSpace(counts: VolumeCounts): {
  readonly freeBytes: number
  readonly totalBytes: number
} {
  const { type, bsize, frsize, blocks, bavail } = counts
  const unit = frsize || (type === FUSE && bsize === VIRTIOFS_BSIZE ? VIRTIOFS_FRSIZE : bsize)
  return { freeBytes: bavail * unit, totalBytes: blocks * unit }
}
