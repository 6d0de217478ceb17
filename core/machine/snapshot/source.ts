/**
 * Writes the machine as bytes, in steps of the caller's size, while it continues to change: reads a view of each
 * space, and copies the encoded values from the arena to frames. Large values are returned in pieces, without
 * copying.
 */
import { Writer } from '../../codec/bytes.ts'
import { writeStored } from '../../codec/index.ts'
import { LARGE, cellAt, largeAt } from '../keyspace/columns.ts'
import type { Keyspace } from '../keyspace/keyspace.ts'
import { type Machine, FACTS, hashOfContent } from '../machine.ts'
import { END, FORMAT, FRAME_BYTES, HEAD, LENGTH_BYTES, MAGIC, RECORDS } from './format.ts'
import { type RawRecord, aboutAt, writeAt } from '../keyspace/values.ts'
import { type RecordSink, type View, openAll } from '../keyspace/view.ts'

/** How many keys are requested from a view at a time, and how often in one step: many keys may be newer than the view. */
const READ_KEYS = 64
const READS_PER_STEP = 128
const DEFAULT_LIMIT_BYTES = 256 * 1024 * 1024
/** Memory for one step: a frame, and one more record beyond the limit. */
const STEP_BYTES = 2 * FRAME_BYTES + 4 * 1024
/** Maximum size of revision, creation, version and deadline. */
const MAX_NUMBERS_BYTES = 32

/** A value that is returned in pieces, in the middle of its record. */
interface LargeValue {
  readonly bytes: Uint8Array
  at: number
  /** The rest of the record. */
  readonly tail: Uint8Array
}

/** Writes a snapshot of a machine that continues to change. Close it, whether or not it was read to its end. */
export class SnapshotSource implements RecordSink {
  /** What the snapshot covers. */
  readonly index: number
  readonly term: number
  readonly revision: number
  readonly clusterTime: number
  readonly wallTime: number
  readonly #hash: string
  readonly #parts: { readonly space: Keyspace; readonly view: View }[]
  readonly #total: number
  #count = 0
  #readsLeft = 0
  /** Start of the current frame, -1 while there is none; and where it should end. */
  #frame = -1
  #frameEnd = 0
  #large: LargeValue | undefined
  #stage: 'head' | 'records' | 'end' | 'done' = 'head'
  /** Every step writes into the same buffer: allocating one costs more than filling it. */
  #writer = new Writer(STEP_BYTES)

  constructor(machine: Machine, limitBytes: number, only: readonly number[] | undefined) {
    this.index = machine.appliedIndex
    this.term = machine.appliedTerm
    this.revision = machine.revision
    this.clusterTime = machine.clusterTime
    this.wallTime = machine.wallTime
    this.#hash = hashOfContent(machine)
    const parts = openAll(machine, limitBytes, only)
    this.#parts = [...parts.filter(isFacts), ...parts.filter((part) => !isFacts(part))]
    this.#total = parts.reduce((sum, { space }) => sum + space.count, 0)
  }

  /** How much of the records was written, from 0 to 1. */
  get share(): number {
    return this.#total === 0 ? 1 : this.#count / this.#total
  }

  /** Size of the old versions that are held for the snapshot: how far writers are ahead of it. */
  get heldBytes(): number {
    return this.#parts.reduce((sum, { view }) => sum + view.heldBytes, 0)
  }

  /**
   * About `maxBytes` more, or nothing if only new keys were found; undefined after the end. Valid until the next
   * call. Takes about 1 us per record. Throws `SNAPSHOT_TOO_OLD` when the old versions exceeded `limitBytes`: start
   * again, and read faster.
   */
  next(maxBytes: number): Uint8Array | undefined {
    if (this.#stage === 'done') return undefined
    const writer = this.#writer
    writer.truncate(0)
    if (this.#large !== undefined) {
      const piece = this.#nextPiece(this.#large, maxBytes)
      if (piece !== undefined) return piece
    }
    if (this.#stage === 'head') this.#writeHead(writer)
    this.#readsLeft = READS_PER_STEP
    while (this.#stage === 'records' && writer.length < maxBytes && this.#mayRead) {
      this.#writeRecords(writer, Math.min(FRAME_BYTES, maxBytes - writer.length))
    }
    if (this.#stage === 'end') this.#writeEnd(writer)
    return writer.buffer.subarray(0, writer.length)
  }

  close(): void {
    this.#stage = 'done'
    for (const { view } of this.#parts) view.close()
    this.#parts.length = 0
    this.#large = undefined
  }

  get #mayRead(): boolean {
    return this.#readsLeft > 0 && this.#large === undefined
  }

  #writeHead(writer: Writer): void {
    const start = beginFrame(writer, HEAD)
    writer.u32le(MAGIC)
    writer.varint(FORMAT)
    for (const number of [this.revision, this.clusterTime, this.wallTime, this.index, this.term]) {
      writer.f64le(number)
    }
    endFrame(writer, start)
    this.#stage = 'records'
  }

  /** Writes one frame of records of one space. If the space has none left, continues with the next space. */
  #writeRecords(writer: Writer, maxBytes: number): void {
    const part = this.#parts[0]
    if (part === undefined) {
      this.#stage = 'end'
      return
    }
    this.#frame = -1
    this.#frameEnd = writer.length + maxBytes
    while (this.hasRoom && this.#readsLeft-- > 0) {
      if (part.view.read(READ_KEYS, this) !== undefined) continue
      this.#parts.shift()
      break
    }
    // With a large value, the length of the frame has been written already.
    if (this.#frame >= 0 && this.#large === undefined) endFrame(writer, this.#frame)
  }

  get hasRoom(): boolean {
    if (this.#large !== undefined) return false
    return this.#frame < 0 || this.#writer.length < this.#frameEnd
  }

  slot(slot: number): void {
    const { columns } = this.#parts[0]!.space
    const record = aboutAt(columns, slot)
    this.#beginRecord(record.key)
    if (cellAt(columns, slot) === LARGE) {
      this.#writeLarge(largeAt(columns, slot), record)
    } else {
      writeAt(this.#writer, columns, slot)
      writeNumbers(this.#writer, record)
    }
  }

  kept(record: RawRecord): void {
    const { key, envelope } = record
    this.#beginRecord(key)
    if (typeof envelope.content !== 'string') {
      this.#writeLarge(envelope.content, record)
    } else {
      writeStored(this.#writer, envelope)
      writeNumbers(this.#writer, record)
    }
  }

  #beginRecord(key: string): void {
    const writer = this.#writer
    if (this.#frame < 0) {
      this.#frame = beginFrame(writer, RECORDS)
      writer.varint(this.#parts[0]!.space.id)
    }
    writer.utf8(key)
    this.#count++
  }

  /** Values larger than a step are returned by reference after it: the consumer copies them, once. */
  #writeLarge(bytes: Uint8Array, numbers: Numbers): void {
    const writer = this.#writer
    if (bytes.length <= FRAME_BYTES) {
      writer.bytes(bytes)
      writeNumbers(writer, numbers)
      return
    }
    const tail = new Writer(MAX_NUMBERS_BYTES)
    writeNumbers(tail, numbers)
    this.#large = { bytes, at: 0, tail: tail.take() }
    const length = writer.length - this.#frame - LENGTH_BYTES + bytes.length + this.#large.tail.length
    writer.buffer.writeUInt32LE(length, this.#frame)
  }

  /** Undefined, with the rest of the record written, when the value is complete. */
  #nextPiece(large: LargeValue, maxBytes: number): Uint8Array | undefined {
    const { bytes, at, tail } = large
    if (at < bytes.length) {
      large.at = Math.min(bytes.length, at + maxBytes)
      return bytes.subarray(at, large.at)
    }
    this.#large = undefined
    this.#writer.bytes(tail)
    return undefined
  }

  #writeEnd(writer: Writer): void {
    const start = beginFrame(writer, END)
    writer.varint(this.#count)
    writer.utf8(this.#hash)
    endFrame(writer, start)
    this.close()
  }
}

/**
 * @param limitBytes limit for the old versions that are held while the snapshot is read; default 256 MiB.
 * @param only the ids of the spaces to include. Such a snapshot cannot be loaded as a machine. Default: all.
 */
export function snapshotSource(
  machine: Machine,
  limitBytes = DEFAULT_LIMIT_BYTES,
  only?: readonly number[],
): SnapshotSource {
  return new SnapshotSource(machine, limitBytes, only)
}

const isFacts = ({ space }: { readonly space: Keyspace }): boolean => space.id === FACTS

function beginFrame(writer: Writer, kind: number): number {
  const start = writer.length
  writer.u32le(0)
  writer.u8(kind)
  return start
}

function endFrame(writer: Writer, start: number): void {
  writer.buffer.writeUInt32LE(writer.length - start - LENGTH_BYTES, start)
}

type Numbers = Omit<RawRecord, 'key' | 'envelope'>

function writeNumbers(writer: Writer, { revision, createRevision, version, expiresAt: at }: Numbers): void {
  writer.varint(revision)
  // Most keys have not changed often: small differences take one byte.
  writer.varint(revision - createRevision)
  writer.varint(version * 2 + (at === 0 ? 0 : 1))
  if (at !== 0) writer.f64le(at)
}
