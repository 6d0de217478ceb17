/**
 * Writes a snapshot of the machine, which is the whole replicated state, without stopping writes to it. The caller asks
 * for the bytes in steps of a size that it chooses, and the node may apply further log entries between the steps.
 *
 * The snapshot must still show the state of one moment. So the source begins by opening a view of each space (a
 * separate set of keys, such as the users' keys). When a key changes before the view has reached it, the view keeps its
 * old version. The view hands each key to the source by calling one of the source's methods: `slot` for an unchanged
 * key, and `kept` for an old version.
 *
 * The output is a sequence of frames, each preceded by its length: a head, frames of records, and an end (format.ts). A
 * record is one key with its value and metadata.
 *
 * Values are stored in encoded form, so their bytes are normally just copied into the frame. A value larger than
 * `FRAME_BYTES` is instead returned in pieces over several steps. The pieces are subarrays of its stored bytes.
 */
import { Writer } from '../../codec/bytes.ts'
import { writeStored } from '../../codec/index.ts'
import { LARGE, cellAt, largeAt } from '../keyspace/columns.ts'
import type { Keyspace } from '../keyspace/keyspace.ts'
import { type Machine, FACTS, hashOfContent } from '../machine.ts'
import { END, FORMAT, FRAME_BYTES, HEAD, LENGTH_BYTES, MAGIC, RECORDS } from './format.ts'
import { type RawRecord, aboutAt, writeAt } from '../keyspace/values.ts'
import { type RecordSink, type View, openAll } from '../keyspace/view.ts'

/** How many keys a view is asked for in one read. */
const READ_KEYS = 64
/**
 * The maximum number of reads in one step. A limit on bytes alone would not keep a step short: the view skips the keys
 * that were created after the snapshot began, which takes time but produces no bytes.
 */
const READS_PER_STEP = 128
const DEFAULT_LIMIT_BYTES = 256 * 1024 * 1024
/**
 * The initial size of the buffer for a step. It fits a full frame, plus the record that takes the frame over its limit.
 */
const STEP_BYTES = 2 * FRAME_BYTES + 4 * 1024
/** The maximum size of what `writeNumbers` writes. */
const MAX_NUMBERS_BYTES = 32

/** A value above `FRAME_BYTES` that is being returned in pieces. Its key has been written already. */
interface LargeValue {
  readonly bytes: Uint8Array
  /** How many of its bytes have been returned. */
  at: number
  /** The encoded metadata that follows the value and ends its record. See `writeNumbers`. */
  readonly tail: Uint8Array
}

/** Writes a snapshot of a machine that continues to change. Close it, whether or not it was read to its end. */
export class SnapshotSource implements RecordSink {
  /** The index of the last log entry that the snapshot includes. The next four fields are from the same moment. */
  readonly index: number
  readonly term: number
  readonly revision: number
  readonly clusterTime: number
  readonly wallTime: number
  readonly #hash: string
  /** The spaces that are still to be written, each with its view. The first is the current one. */
  readonly #parts: { readonly space: Keyspace; readonly view: View }[]
  readonly #total: number
  #count = 0
  #readsLeft = 0
  /** The offset in `#writer` at which the current frame begins, or -1 until its first record is written. */
  #frame = -1
  /** Once `#writer` has reached this length, the current frame is full. */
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
    // The space of the facts (core's own data) goes first, because the loader learns of the plugins' spaces from it.
    this.#parts = [...parts.filter(isFacts), ...parts.filter((part) => !isFacts(part))]
    this.#total = parts.reduce((sum, { space }) => sum + space.count, 0)
  }

  /** How much of the records was written, from 0 to 1. */
  get share(): number {
    return this.#total === 0 ? 1 : this.#count / this.#total
  }

  /** The size of the old versions that the views hold. It grows when keys change before the snapshot reaches them. */
  get heldBytes(): number {
    return this.#parts.reduce((sum, { view }) => sum + view.heldBytes, 0)
  }

  /**
   * Runs one step, which takes about 1 microsecond per record. Returns one of the following:
   *
   * - About `maxBytes` further bytes of the snapshot. They are valid only until the next call.
   * - An empty array, if the step found only keys that are newer than the snapshot. Call again.
   * - Undefined, if the snapshot has ended.
   *
   * Throws `SNAPSHOT_TOO_OLD` if the old versions have exceeded `limitBytes`. Start again then, and read faster.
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

  /** Writes up to one frame of the current space's records. */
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
      // The view has no more keys, so the next frame belongs to the next space.
      this.#parts.shift()
      break
    }
    // Fill in the frame's length. If `#large` is set, `#writeLarge` has done that already.
    if (this.#frame >= 0 && this.#large === undefined) endFrame(writer, this.#frame)
  }

  /** Whether the current frame can take another record. A value that is returned in pieces ends its frame. */
  get hasRoom(): boolean {
    if (this.#large !== undefined) return false
    return this.#frame < 0 || this.#writer.length < this.#frameEnd
  }

  /** Writes a key that has not changed since the snapshot began. `slot` is its position in the live keyspace. */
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

  /** Writes the old version of a key that has been changed or removed since the snapshot began. */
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

  /** Writes a record's key. If no frame is open, first begins one with the id of the space. */
  #beginRecord(key: string): void {
    const writer = this.#writer
    if (this.#frame < 0) {
      this.#frame = beginFrame(writer, RECORDS)
      writer.varint(this.#parts[0]!.space.id)
    }
    writer.utf8(key)
    this.#count++
  }

  /** Writes a value that is stored as a byte array, followed by its record's metadata. */
  #writeLarge(bytes: Uint8Array, numbers: Numbers): void {
    const writer = this.#writer
    if (bytes.length <= FRAME_BYTES) {
      writer.bytes(bytes)
      writeNumbers(writer, numbers)
      return
    }
    // The value is larger than a frame. Put it in `#large`, from where the following steps return it in pieces. That
    // way, only the caller copies it.
    const tail = new Writer(MAX_NUMBERS_BYTES)
    writeNumbers(tail, numbers)
    this.#large = { bytes, at: 0, tail: tail.take() }
    // Set the frame's final length now, because the start of the frame is returned before the value is.
    const length = writer.length - this.#frame - LENGTH_BYTES + bytes.length + this.#large.tail.length
    writer.buffer.writeUInt32LE(length, this.#frame)
  }

  /** Returns the next piece of the value. If none is left, writes the rest of its record and returns undefined. */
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
 * Begins a snapshot of the machine as it is now.
 *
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

/** Begins a frame with a placeholder for its length, which `endFrame` fills in. Returns the frame's offset. */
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

/** Writes the metadata that ends a record. `readRecord` in frames.ts reads it. */
function writeNumbers(writer: Writer, { revision, createRevision, version, expiresAt: at }: Numbers): void {
  writer.varint(revision)
  // Store the difference. It is 0 for a key that has not changed since its creation, and then takes only one byte.
  writer.varint(revision - createRevision)
  // The lowest bit says whether a deadline follows.
  writer.varint(version * 2 + (at === 0 ? 0 : 1))
  if (at !== 0) writer.f64le(at)
}
