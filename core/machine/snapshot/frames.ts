/** Parses the frames and records of a snapshot, from pieces of any size. */
import { MalformedError, Reader } from '../../codec/bytes.ts'
import { type Encoded, readEncoded } from '../../codec/index.ts'
import { LENGTH_BYTES, MAX_FRAME_BYTES } from './format.ts'

const PART_BYTES = 128 * 1024
/** A larger buffer, which a large frame needed, is not kept. */
const KEPT_BYTES = 1024 * 1024

/** Reads frames in place; only a frame that is split between pieces is copied. */
export class SnapshotFrameReader {
  /** The beginning of an incomplete frame. */
  #part = Buffer.allocUnsafeSlow(PART_BYTES)
  #partBytes = 0

  /** Number of bytes of the incomplete frame. */
  get partBytes(): number {
    return this.#partBytes
  }

  /**
   * The frames that `chunk` completes. Read each one before requesting the next, and all of them before passing the
   * next chunk. Afterwards the array may be reused.
   */
  *read(chunk: Uint8Array): Generator<Reader, void, undefined> {
    const bytes = Buffer.from(chunk.buffer, chunk.byteOffset, chunk.length)
    let at = 0
    while (this.#partBytes > 0 && at < bytes.length) {
      const wanted = this.#wanted(this.#part, 0, this.#partBytes)
      const to = Math.min(bytes.length, at + wanted - this.#partBytes)
      this.#keep(bytes, at, to)
      at = to
      if (this.#partBytes < wanted || this.#wanted(this.#part, 0, wanted) > wanted) continue
      yield new Reader(this.#part, LENGTH_BYTES, wanted)
      this.#partBytes = 0
      if (this.#part.length > KEPT_BYTES) this.#part = Buffer.allocUnsafeSlow(PART_BYTES)
    }
    for (;;) {
      const end = at + this.#wanted(bytes, at, bytes.length)
      if (end > bytes.length) break
      yield new Reader(bytes, at + LENGTH_BYTES, end)
      at = end
    }
    this.#keep(bytes, at, bytes.length)
  }

  /** Size of the frame at `from`, including its length; only that of the length while the length is incomplete. */
  #wanted(bytes: Buffer, from: number, end: number): number {
    if (end - from < LENGTH_BYTES) return LENGTH_BYTES
    const length = bytes.readUInt32LE(from)
    if (length > MAX_FRAME_BYTES) throw new MalformedError(`a frame of ${length} bytes`, from)
    return LENGTH_BYTES + length
  }

  #keep(bytes: Buffer, from: number, to: number): void {
    const kept = this.#partBytes
    if (kept + to - from > this.#part.length) {
      // Memory of that size is allocated once, and used only as the bytes arrive.
      const wanted = Math.max(this.#wanted(this.#part, 0, kept), kept + to - from)
      const larger = Buffer.allocUnsafeSlow(wanted)
      this.#part.copy(larger, 0, 0, kept)
      this.#part = larger
    }
    bytes.copy(this.#part, kept, from, to)
    this.#partBytes += to - from
  }
}

/** A key in a snapshot. */
export interface SavedRecord {
  readonly key: string
  /** Position of the value in the frame. */
  readonly value: Encoded
  readonly revision: number
  readonly createRevision: number
  readonly version: number
  /** In ms of clusterTime; 0 when the key does not expire. */
  readonly deadline: number
}

/** Reads the next record of a frame, and validates it. Throws `MalformedError`. */
export function readRecord(reader: Reader): SavedRecord {
  const start = reader.offset
  const key = reader.utf8()
  const value = readEncoded(reader)
  const revision = reader.varint()
  const createRevision = revision - reader.varint()
  const flagged = reader.varint()
  const version = Math.floor(flagged / 2)
  const deadline = flagged % 2 === 0 ? 0 : readTime(reader)
  const isSound = key !== '' && createRevision >= 1 && version >= 1 && version <= 0xffffffff
  if (!isSound || (flagged % 2 === 1 && deadline === 0)) throw new MalformedError('expected a record', start)
  return { key, value, revision, createRevision, version, deadline }
}

export function readTime(reader: Reader): number {
  const time = reader.f64le()
  if (time >= 0 && Number.isFinite(time)) return time
  throw new MalformedError(`expected a time, found ${time}`, reader.offset - 8)
}
