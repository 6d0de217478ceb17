/**
 * Keeps the audit log from taking the disk space that the store needs, if both are on the same volume. The store needs
 * space for its snapshots and for its Raft log, which is the list of its recent writes. In this file, "the log" alone
 * means the audit log.
 *
 * On a shared volume, the log may grow up to a "capacity", which is computed like this:
 *
 *     pool     = free space + size of the audit log + size of the Raft log
 *     capacity = pool - what the store needs, but at least a quarter of the pool
 *
 * For example, with a pool of 1000 MiB, the capacity is 700 MiB if the store needs 300 MiB, and 250 MiB if the store
 * needs 900 MiB. The pool includes the Raft log so that it stays steady while the Raft log grows and shrinks. The
 * minimum of a quarter lets a small audit log work on a volume that is small or nearly full.
 *
 * On a volume without the store, the log may take all free space. On either kind of volume, a warning begins when the
 * log reaches three quarters of its capacity.
 */
import { statfsSync, statSync } from 'node:fs'

/** How much disk space the store uses and needs on this node. */
export interface StoreUse {
  readonly dataDir: string
  /** The present size of the Raft log. */
  readonly logBytes: number
  /** The space that the store needs for the Raft log (including `logBytes`) and for its next snapshot. */
  readonly neededBytes: number
  /** The total size of the store's volume. */
  readonly volumeBytes: number
}

const MIB = 1024 * 1024
/** The capacity is at least this fraction of the pool, and at least `MIN_BYTES`. */
const MIN_SHARE = 1 / 4
const MIN_BYTES = MIB
/** The warning begins at this fraction of the capacity. */
const WARNING_SHARE = 0.75
/** The volume is measured again after the log has written this many bytes. */
const MEASURE_BYTES = 64 * 1024

const REMEDY =
  'Enlarge the volume, set plugins.audit-log.maxBytes to a size that fits, or run "concord audit prune"'

/**
 * Returns the log's capacity on a volume that it shares with the store.
 *
 * @param availableBytes the free space plus the size of the audit log.
 */
function capacityBeside({ logBytes, neededBytes }: StoreUse, availableBytes: number): number {
  const pool = availableBytes + logBytes
  return Math.max(pool - neededBytes, pool * MIN_SHARE, MIN_BYTES)
}

export class Room {
  readonly #dir: string
  readonly #maxBytes: number
  readonly #countBytes: () => number
  /** Size of the log; undefined if its files have to be counted. */
  #usedBytes: number | undefined
  #capacityBytes = Infinity
  /** Whether the store is on the same volume. */
  #isShared = false
  /** The bytes written since the last measurement. It starts at Infinity, so that the first `check` measures. */
  #unmeasuredBytes = Infinity
  /** The store's use of its volume; undefined if it has no files on this node. */
  store: StoreUse | undefined

  /**
   * @param maxBytes the configured size limit, which the log's writer enforces by removing old files.
   * @param countBytes returns the size of all files of the log.
   */
  constructor(dir: string, maxBytes: number | undefined, countBytes: () => number) {
    this.#dir = dir
    this.#maxBytes = maxBytes ?? Infinity
    this.#countBytes = countBytes
  }

  /**
   * The warning that the log is close to its capacity. There is none if `maxBytes` keeps the log within the capacity.
   */
  get warning(): string | undefined {
    const isLow =
      (this.#usedBytes ?? 0) > this.#capacityBytes * WARNING_SHARE && this.#maxBytes > this.#capacityBytes
    return isLow
      ? `the audit log has used over three quarters of the space that it can get. ${REMEDY}`
      : undefined
  }

  /** Throws the error of a full disk if `bytes` more would take space that the store needs. */
  check(bytes: number): void {
    if (this.#unmeasuredBytes + bytes > MEASURE_BYTES || !this.#fits(bytes)) this.#measure()
    if (this.#fits(bytes)) return
    // The message has no figures. The node saves the reason for a failure in the store whenever its text changes, so
    // changing figures would cause a write each time.
    throw Object.assign(new Error(`the space left on the volume is kept for the store. ${REMEDY}`), {
      code: 'ENOSPC',
    })
  }

  wrote(bytes: number): void {
    if (this.#usedBytes !== undefined) this.#usedBytes += bytes
    this.#unmeasuredBytes += bytes
  }

  /** Measures the files and the volume again. */
  refresh(): void {
    this.#usedBytes = undefined
    this.#measure()
  }

  #fits(bytes: number): boolean {
    return !this.#isShared || (this.#usedBytes ?? 0) + bytes <= this.#capacityBytes
  }

  #measure(): void {
    this.#unmeasuredBytes = 0
    this.#capacityBytes = Infinity
    try {
      this.#usedBytes ??= this.#countBytes()
      const { blocks, bavail, bsize } = statfsSync(this.#dir)
      if (blocks === 0) return // the file system reports no sizes
      const store = this.#storeOnVolume(blocks, bavail)
      this.#isShared = store !== undefined
      // Convert the free blocks (`bavail`) to bytes. On some systems, `bsize` is not the unit of `bavail`. So if the
      // store is on this volume, derive the block size from `volumeBytes`, the true size that the store has determined.
      const available = this.#usedBytes + bavail * (store === undefined ? bsize : store.volumeBytes / blocks)
      this.#capacityBytes = store === undefined ? available : capacityBeside(store, available)
    } catch {} // a volume that cannot be measured may still be writable
  }

  /** Returns `store` if the store is on the log's volume, which has these numbers of total and free blocks. */
  #storeOnVolume(blocks: number, bavail: number): StoreUse | undefined {
    const { store } = this
    if (store === undefined || statSync(store.dataDir).dev === statSync(this.#dir).dev) return store
    // Subvolumes and overlays have different device numbers although they share their space. So also treat the two as
    // one volume if their total and free block counts are equal.
    const storeVolume = statfsSync(store.dataDir)
    return storeVolume.blocks === blocks && storeVolume.bavail === bavail ? store : undefined
  }
}
