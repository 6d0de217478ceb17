/**
 * Holds the contents of one file on the simulated disk, so that tests can see what a power loss does to the file.
 *
 * On a real system, a write first goes to the page cache, and is safe only after an fsync. So an `Inode` keeps two
 * copies of the file. The live copy is what the process reads. The durable copy is what has been synced.
 *
 * A disk writes in sectors of 512 bytes. A sector that was written since the last sync is called dirty, and the inode
 * remembers each version of it. After a power loss, a dirty sector can have any of these versions, or its durable
 * contents. For example, if a sector holds A at a sync and is then overwritten with B and with C, it may come back as
 * A, B or C. The sector next to it may have fared differently, so a write can be torn.
 */

const SECTOR = 512
/** The unit in which the disk allocates space, in bytes. */
export const BLOCK = 4096

/** A sector of the file as it was after one write. */
interface Version {
  /** A copy of all the sectors that the write touched. The versions of those sectors share this buffer. */
  readonly from: Buffer
  /** The offset in `from` at which this sector begins. */
  readonly at: number
}

export class Inode {
  readonly #durable = new Content()
  readonly #live = new Content()
  /** The versions of each dirty sector, oldest first, by the number of the sector. */
  readonly dirty = new Map<number, Version[]>()
  /** The numbers of the blocks that the disk has allocated to this file. The disk computes its free space from them. */
  readonly blocks = new Set<number>()

  /**
   * Creates a file whose contents are already durable. The bytes are not copied, so the caller must not change them.
   */
  static of(bytes: Buffer): Inode {
    const inode = new Inode()
    inode.#live.share(bytes)
    inode.#durable.share(bytes)
    return inode
  }

  /** The contents as the process sees them. */
  get live(): Buffer {
    return this.#live.bytes
  }

  /** Writes to the live copy, which grows if needed. Records a new version of each sector that the write touches. */
  put(bytes: Uint8Array, position: number): void {
    const end = position + bytes.length
    if (end > this.live.length) this.resize(end)
    this.#live.own().set(bytes, position)
    const first = Math.floor(position / SECTOR)
    const from = Buffer.from(this.live.subarray(first * SECTOR, Math.ceil(end / SECTOR) * SECTOR))
    for (let sector = first; sector * SECTOR < end; sector++) {
      const version = { from, at: (sector - first) * SECTOR }
      this.dirty.getOrInsert(sector, []).push(version)
    }
  }

  resize(bytes: number): void {
    this.#live.resize(bytes)
  }

  /**
   * Simulates a successful fsync: gives the durable copy the live size and the newest version of each dirty sector.
   *
   * A failed fsync does not call this method, but only empties `dirty`. The unsynced sectors then count as clean, so
   * even a later successful fsync does not make them durable.
   */
  sync(): void {
    this.#durable.resize(this.live.length)
    if (this.dirty.size === 0) return
    const durable = this.#durable.own()
    for (const [sector, versions] of this.dirty) lay(versions.at(-1)!, durable, sector)
    this.dirty.clear()
  }

  /**
   * Returns a new inode with contents that the file could have after a power loss. `chance` returns random numbers from
   * 0 to below 1. The file gets either its live size or its durable size.
   */
  afterPowerLoss(chance: () => number): Inode {
    // The probability that a dirty sector has reached the disk: either none survive, or about half, or all.
    const share = [0, 0.5, 1][Math.floor(chance() * 3)]!
    const size = chance() < 0.5 ? this.live.length : this.#durable.bytes.length
    const bytes = Buffer.alloc(size)
    this.#durable.bytes.copy(bytes)
    for (const [sector, versions] of this.dirty) {
      const version = versions[Math.floor(chance() * versions.length)]!
      if (chance() < share) lay(version, bytes, sector)
    }
    const survivor = Inode.of(bytes)
    for (const block of this.blocks) survivor.blocks.add(block)
    return survivor
  }
}

/** Copies a version of a sector to its place in `file`. Does nothing if the sector is beyond the end of the file. */
function lay({ from, at }: Version, file: Buffer, sector: number): void {
  if (sector * SECTOR < file.length) from.copy(file, sector * SECTOR, at, at + SECTOR)
}

/** The bytes of one copy of a file. Keeps spare zeroed capacity, so that a growing file is not copied at each write. */
class Content {
  bytes: Buffer = Buffer.alloc(0)
  /** The whole allocation. `bytes` is a view of its beginning. */
  #room: Buffer = this.bytes
  #isShared = false

  /** Uses these bytes without copying them. Others may use them too, so `own` copies them before the first write. */
  share(bytes: Buffer): void {
    this.bytes = this.#room = bytes
    this.#isShared = true
  }

  /** Returns the bytes for writing. Copies them first if they are shared. */
  own(): Buffer {
    if (this.#isShared) this.#move(this.bytes.length, this.bytes.length)
    return this.bytes
  }

  resize(bytes: number): void {
    const { length } = this.bytes
    if (bytes === length) return
    // Grow into the spare capacity if it suffices, and otherwise move to a new buffer. Shrinking also moves, because
    // the bytes that were cut off would reappear when the file grew again.
    if (bytes > length && bytes <= this.#room.length) this.bytes = this.#room.subarray(0, bytes)
    else this.#move(bytes, length > 0 && bytes > length ? 2 * bytes : bytes)
  }

  /** Copies the contents to a new buffer with the capacity `room`, and sets their length to `bytes`. */
  #move(bytes: number, room: number): void {
    const next = Buffer.alloc(room)
    this.bytes.copy(next, 0, 0, bytes)
    this.#room = next
    this.bytes = next.subarray(0, bytes)
    this.#isShared = false
  }
}
