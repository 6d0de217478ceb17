/**
 * How large the log may become on its volume. It shares a pool with the store: the free space, its own files, and the Raft log,
 * which grows and shrinks. It leaves what the store needs of that pool, but may always take a quarter, so that a small log
 * still works on a volume that is small or nearly full.
 * On a volume without the store, the log may take everything, and only the warning applies.
 */
import { statfsSync, statSync } from 'node:fs'

/** The files of the store on this node. */
export interface StoreUse {
  readonly dataDir: string
  readonly logBytes: number
  /** For the Raft log, `logBytes` included, and the next snapshot. */
  readonly neededBytes: number
  readonly volumeBytes: number
}

const MIB = 1024 * 1024
/** The audit log may always reach this fraction of the pool, and this size. */
const MIN_SHARE = 1 / 4
const MIN_BYTES = MIB
/** The warning begins at this fraction of the possible size. */
const WARNING_SHARE = 0.75
/** The volume is measured again after this many bytes. */
const MEASURE_BYTES = 64 * 1024

const REMEDY =
  'Enlarge the volume, set plugins.audit-log.maxBytes to a size that fits, or run "concord audit prune"'

/** The possible size of the log beside the store. @param availableBytes the free space plus the size of the log. */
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
  #isShared = false
  #unmeasuredBytes = Infinity
  /** The store's use of its volume; undefined if it has no files on this node. */
  store: StoreUse | undefined

  /** @param countBytes returns the size of all files of the log. */
  constructor(dir: string, maxBytes: number | undefined, countBytes: () => number) {
    this.#dir = dir
    this.#maxBytes = maxBytes ?? Infinity
    this.#countBytes = countBytes
  }

  /** The warning that the log is close to its possible size. There is none if `maxBytes` keeps the log within that size. */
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
    // The text has no figures, because each change of it is written to the store.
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
      // `bsize` is not the unit of the counts everywhere. The store has determined the right one.
      const available = this.#usedBytes + bavail * (store === undefined ? bsize : store.volumeBytes / blocks)
      this.#capacityBytes = store === undefined ? available : capacityBeside(store, available)
    } catch {} // a volume that cannot be measured may still be writable
  }

  #storeOnVolume(blocks: number, bavail: number): StoreUse | undefined {
    const { store } = this
    if (store === undefined || statSync(store.dataDir).dev === statSync(this.#dir).dev) return store
    // Subvolumes and overlays have different devices, but the same counts.
    const other = statfsSync(store.dataDir)
    return other.blocks === blocks && other.bavail === bavail ? store : undefined
  }
}
