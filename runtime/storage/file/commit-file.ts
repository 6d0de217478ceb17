/**
 * Lets a member of a cluster remember across restarts which entries of its Raft log were committed. With that
 * knowledge, the member can apply those entries without a leader, and recognize a leader whose log contradicts them.
 *
 * The file `committed` holds the latest `CommitRecord`. That record has the index and term of a committed entry. Its
 * `termStarts` say at which entry each of the latest Raft terms began.
 *
 * The file is not needed for safety. No write to the log waits for it, and a node also starts without it.
 *
 * The file has two slots of fixed size, which are overwritten alternately. If a crash tears the write of record 7, the
 * other slot still has record 6. Overwriting also means that the file does not grow after its creation.
 * docs/internals/disk-format.md has the exact format.
 */
import { MalformedError, Reader } from '../../../core/codec/bytes.ts'
import { readTermStarts, writeTermStarts } from '../../../core/codec/entry.ts'
import type { CommitStore } from '../../../engine/ports.ts'
import type { CommitRecord } from '../../../core/raft/types.ts'
import { type Disk, syncFile, unlessMissing, writeAll } from './disk.ts'
import { encodeFileHeader, FIXED_HEADER_BYTES, type FileOwner, isIntact } from './file-header.ts'
import { commitPath } from './layout.ts'

const MAGIC = Buffer.from('CNCDCMT\n', 'latin1')
const FORMAT = 1
const SLOT_BYTES = 4096

interface Slot {
  /** Counts the writes, from 1. Even numbers go to the first slot, and odd numbers to the second. */
  readonly sequence: number
  readonly record: CommitRecord
}

export class CommitFile implements CommitStore {
  readonly #disk: Disk
  readonly #dir: string
  readonly #owner: () => FileOwner
  #sequence = 0
  /** The record that `open` has read from the file. It dates from before this start of the node. */
  recovered: CommitRecord | undefined

  constructor(disk: Disk, dir: string, owner: () => FileOwner) {
    this.#disk = disk
    this.#dir = dir
    this.#owner = owner
  }

  /** Sets `recovered` from the newest valid slot. A missing file is treated like two empty slots. */
  async open(): Promise<void> {
    const bytes = Buffer.alloc(2 * SLOT_BYTES)
    try {
      const file = await this.#disk.open(commitPath(this.#dir), 'read')
      try {
        await file.read(bytes, 0)
      } finally {
        await file.close()
      }
    } catch (error) {
      unlessMissing(error)
    }
    for (const offset of [0, SLOT_BYTES]) {
      const slot = decodeSlot(bytes.subarray(offset, offset + SLOT_BYTES), this.#owner())
      if (slot === undefined || slot.sequence < this.#sequence) continue
      this.#sequence = slot.sequence
      this.recovered = slot.record
    }
  }

  /**
   * Makes the node forget which entry was committed. `recovered.termStarts` is kept.
   *
   * It is called when a power failure may have lost the end of the log. The other members may have lost the same
   * entries, even committed ones. If an operator accepts that loss, this node has to follow a new leader whose log may
   * lack the remembered entry.
   */
  forgetEntry(): void {
    this.recovered &&= { ...this.recovered, entry: { index: 0, term: 0 } }
  }

  async write(record: CommitRecord): Promise<void> {
    const sequence = this.#sequence + 1
    const slot = encodeSlot({ sequence, record }, this.#owner())
    const path = commitPath(this.#dir)
    const existing = await this.#disk.open(path, 'update').catch(unlessMissing)
    const file = existing ?? (await this.#disk.open(path, 'create'))
    try {
      // Give a new file the space for both slots at once.
      if (existing === undefined) await writeAll(file, Buffer.alloc(2 * SLOT_BYTES), 0)
      await writeAll(file, slot, (sequence % 2) * SLOT_BYTES)
      await syncFile(file)
    } finally {
      await file.close()
    }
    if (existing === undefined) await this.#disk.syncDir(this.#dir)
    this.#sequence = sequence
  }
}

function encodeSlot({ sequence, record }: Slot, owner: FileOwner): Buffer {
  return encodeFileHeader(MAGIC, FORMAT, owner, (writer) => {
    writer.varint(sequence)
    writer.varint(record.entry.index)
    writer.varint(record.entry.term)
    writeTermStarts(writer, record.termStarts)
  })
}

/**
 * Decodes a slot, which has the layout of a file header (file-header.ts). Returns undefined if the slot is empty, torn,
 * malformed or of another format, or if it was written for another cluster or incarnation (the id of a data directory).
 */
function decodeSlot(bytes: Buffer, { clusterId, incarnation }: FileOwner): Slot | undefined {
  if (!bytes.subarray(0, MAGIC.length).equals(MAGIC) || bytes.readUInt32LE(8) !== FORMAT) return undefined
  const header = bytes.subarray(0, FIXED_HEADER_BYTES + bytes.readUInt32LE(12))
  if (!isIntact(header)) return undefined
  const reader = new Reader(header.subarray(FIXED_HEADER_BYTES))
  try {
    if (reader.utf8() !== clusterId || reader.utf8() !== incarnation) return undefined
    const sequence = reader.varint()
    const entry = { index: reader.varint(), term: reader.varint() }
    return { sequence, record: { entry, termStarts: readTermStarts(reader) } }
  } catch (error) {
    if (error instanceof MalformedError) return undefined
    throw error
  }
}
