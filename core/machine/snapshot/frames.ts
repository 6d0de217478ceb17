/**
 * Splits the bytes of a snapshot into frames, and parses the records in them. A frame is a length of 4 bytes, followed
 * by that many bytes. A record is one key with its value and metadata. format.ts describes the order of the frames.
 *
 * A snapshot is read in chunks of any size, so a frame may begin in one chunk and end in a later one. A frame that lies
 * within one chunk is read in place. Only a split frame is copied, into a buffer where it is put together.
 */
import { MalformedError, Reader } from '../../codec/bytes.ts'
import { type Encoded, readEncoded } from '../../codec/index.ts'
import { LENGTH_BYTES, MAX_FRAME_BYTES } from './format.ts'

/** The initial size of the buffer for a split frame. */
const PART_BYTES = 128 * 1024
/** If a large frame has made that buffer grow beyond this size, the buffer is replaced by a small one afterwards. */
const KEPT_BYTES = 1024 * 1024

/** Turns the chunks of one snapshot into whole frames. */
export class SnapshotFrameReader {
  /** Holds the bytes of a split frame that have arrived so far, including its length. */
  #part = Buffer.allocUnsafeSlow(PART_BYTES)
  #partBytes = 0

  /** How many bytes of an incomplete frame have arrived. 0 if the last chunk ended with a whole frame. */
  get partBytes(): number {
    return this.#partBytes
  }

  /**
   * Yields a reader for each frame that `chunk` completes. Read each frame before you request the next, and read all of
   * them before you pass the next chunk. After that, you may reuse the memory of `chunk`.
   */
  *read(chunk: Uint8Array): Generator<Reader, void, undefined> {
    const bytes = Buffer.from(chunk.buffer, chunk.byteOffset, chunk.length)
    let at = 0
    // First complete the frame that an earlier chunk has begun.
    while (this.#partBytes > 0 && at < bytes.length) {
      const wanted = this.#wanted(this.#part, 0, this.#partBytes)
      const to = Math.min(bytes.length, at + wanted - this.#partBytes)
      this.#keep(bytes, at, to)
      at = to
      // Go on if bytes are still missing. If `wanted` covered only the length field, the second test reads that length,
      // and finds that the frame's content is still to come.
      if (this.#partBytes < wanted || this.#wanted(this.#part, 0, wanted) > wanted) continue
      yield new Reader(this.#part, LENGTH_BYTES, wanted)
      this.#partBytes = 0
      if (this.#part.length > KEPT_BYTES) this.#part = Buffer.allocUnsafeSlow(PART_BYTES)
    }
    // Then read the whole frames in place, and keep the rest for the next chunk.
    for (;;) {
      const end = at + this.#wanted(bytes, at, bytes.length)
      if (end > bytes.length) break
      yield new Reader(bytes, at + LENGTH_BYTES, end)
      at = end
    }
    this.#keep(bytes, at, bytes.length)
  }

  /**
   * Returns the size of the frame at `from`, including its length field. If the bytes up to `end` do not hold the whole
   * length field yet, returns only the size of that field.
   */
  #wanted(bytes: Buffer, from: number, end: number): number {
    if (end - from < LENGTH_BYTES) return LENGTH_BYTES
    const length = bytes.readUInt32LE(from)
    if (length > MAX_FRAME_BYTES) throw new MalformedError(`a frame of ${length} bytes`, from)
    return LENGTH_BYTES + length
  }

  /** Appends bytes to the incomplete frame. */
  #keep(bytes: Buffer, from: number, to: number): void {
    const partBytes = this.#partBytes
    if (partBytes + to - from > this.#part.length) {
      // If the frame's length is in the buffer already, make room for the whole frame, so that the buffer need not grow
      // again. The new buffer is not initialized, so it takes up memory only as the bytes arrive.
      const wanted = Math.max(this.#wanted(this.#part, 0, partBytes), partBytes + to - from)
      const larger = Buffer.allocUnsafeSlow(wanted)
      this.#part.copy(larger, 0, 0, partBytes)
      this.#part = larger
    }
    bytes.copy(this.#part, partBytes, from, to)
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
  // `writeNumbers` in source.ts stores the difference of the two revisions. It then stores twice the version, plus 1 if
  // a deadline follows.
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
