/**
 * The file `committed`: the latest `CommitRecord` of a member. It is written beside the log, and no write waits for it.
 * Without it a node starts as well, and only knows less. Format: docs/internals/disk-format.md.
 *
 * Two slots are overwritten in turn, so that a torn write leaves the record before it, and no write needs new space.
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
  /** Counts the writes, from 1; its lowest bit is the number of the slot. */
  readonly sequence: number
  readonly record: CommitRecord
}

export class CommitFile implements CommitStore {
  readonly #disk: Disk
  readonly #dir: string
  readonly #owner: () => FileOwner
  #sequence = 0
  recovered: CommitRecord | undefined

  constructor(disk: Disk, dir: string, owner: () => FileOwner) {
    this.#disk = disk
    this.#dir = dir
    this.#owner = owner
  }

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
   * The log may have lost writes in a power failure, and so may those of the other members. If an operator accepts that
   * loss, this node follows the new leader even if its own log is longer.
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

/** Undefined for a slot that is empty, torn, malformed, of another format, or of another incarnation. */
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
