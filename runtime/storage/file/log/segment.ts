/**
 * Encodes and decodes the header of a segment. The log is stored in numbered files called segments, and their headers
 * let recovery check that the files belong to this node and fit together.
 *
 * A segment has a header of 512 bytes, then batches of records (see record.ts), and then zeros. The file has its full
 * length from the beginning, and new batches overwrite the zeros. The first batch holds the hard state, which is Raft's
 * term and vote. The exact bytes are described in docs/internals/disk-format.md.
 *
 * The file gets a segment's name only when its header and first batch are on stable storage (see open-segment.ts). So
 * an invalid header means damage, and cannot be the result of a crash.
 */
import { crc32 } from '../../../../core/codec/crc32.ts'
import { assert } from '../../../../core/base/assert.ts'
import { MalformedError, Reader, Writer, unknownFormat } from '../../../../core/codec/bytes.ts'
import type { Index } from '../../../../core/raft/types.ts'

export const SEGMENT_HEADER_BYTES = 512
/**
 * The space that is reserved at the end of each segment for one last small batch. That batch is either a seal, which
 * says that another segment follows, or a closing mark, which says that the node stopped cleanly.
 */
export const MARK_ROOM_BYTES = 256
/** Minimum size of a segment: the header, the hard state, a mark, and some entries. */
export const MIN_SEGMENT_BYTES = 16 * 1024
/** Maximum size of a segment. The limit exists because a record stores offsets in 32 bits. */
export const MAX_SEGMENT_BYTES = 2 ** 32 - 8

const MAGIC = Buffer.from('CNCDLOG\n', 'latin1')
const VERSION = 1
/** The offset of the header's checksum. */
const CRC_AT = 12
/**
 * The size limit for each of `clusterId` and `incarnation`. An id's `length` is limited to a third of this, because one
 * UTF-16 unit takes up to 3 bytes in UTF-8.
 */
const MAX_ID_BYTES = 200

export interface SegmentHeader {
  /** A random number that seeds the checksums of the segment's records. */
  readonly salt: number
  /** The number of the segment, which is also in its file name. */
  readonly sequence: number
  /** Length of the file. */
  readonly capacity: number
  /** The index that the log's next entry was to get when the segment was created. */
  readonly firstIndex: Index
  /**
   * The offset at which the previous segment's batches end, and that segment's running checksum (`chain`) at this
   * offset. Recovery uses them to check that the previous segment is complete. Absent if the log began with this
   * segment.
   */
  readonly previous?: { readonly end: number; readonly chain: number } | undefined
  /** Empty if the node did not know its cluster yet when it created the segment. */
  readonly clusterId: string
  /** The id that the data directory got when it was created. */
  readonly incarnation: string
}

export function encodeSegmentHeader(header: SegmentHeader): Buffer {
  assert(header.clusterId.length <= MAX_ID_BYTES / 3, 'a cluster id fits into a segment header')
  assert(header.incarnation.length <= MAX_ID_BYTES / 3, 'an incarnation fits into a segment header')
  const writer = new Writer(SEGMENT_HEADER_BYTES)
  writer.bytes(MAGIC)
  writer.u32le(VERSION)
  // A placeholder for the checksum, which is filled in at the end.
  writer.u32le(0)
  writer.u32le(header.salt)
  writer.varint(header.sequence)
  writer.varint(header.capacity)
  writer.varint(header.firstIndex)
  writer.u8(header.previous === undefined ? 0 : 1)
  if (header.previous !== undefined) {
    writer.varint(header.previous.end)
    writer.u32le(header.previous.chain)
  }
  writer.utf8(header.clusterId)
  writer.utf8(header.incarnation)
  const bytes = Buffer.alloc(SEGMENT_HEADER_BYTES)
  bytes.set(writer.take())
  bytes.writeUInt32LE(headerCrc(bytes), CRC_AT)
  return bytes
}

/** Throws `MalformedError` if the bytes are not an intact header in a format that this version knows. */
export function decodeSegmentHeader(bytes: Buffer): SegmentHeader {
  if (bytes.length < SEGMENT_HEADER_BYTES) throw new MalformedError('the header is cut short', bytes.length)
  if (!bytes.subarray(0, MAGIC.length).equals(MAGIC)) throw new MalformedError('not a log segment', 0)
  const reader = new Reader(bytes, MAGIC.length, SEGMENT_HEADER_BYTES)
  const version = reader.u32le()
  if (reader.u32le() !== headerCrc(bytes)) throw new MalformedError("the header's checksum is wrong", CRC_AT)
  if (version !== VERSION) {
    throw unknownFormat(
      `expected segment format ${VERSION}, found ${version}`,
      MAGIC.length,
      version,
      VERSION,
    )
  }
  const salt = reader.u32le()
  const sequence = reader.varint()
  const capacity = reader.varint()
  const firstIndex = reader.varint()
  const previous = reader.u8() === 0 ? undefined : { end: reader.varint(), chain: reader.u32le() }
  const clusterId = reader.utf8()
  const incarnation = reader.utf8()
  if (capacity < SEGMENT_HEADER_BYTES || capacity > MAX_SEGMENT_BYTES) {
    throw new MalformedError('the length of the segment is out of bounds', MAGIC.length)
  }
  return { salt, sequence, capacity, firstIndex, previous, clusterId, incarnation }
}

/** Covers the whole header except the checksum itself. */
function headerCrc(bytes: Buffer): number {
  return crc32(bytes.subarray(CRC_AT + 4, SEGMENT_HEADER_BYTES), crc32(bytes.subarray(0, CRC_AT)))
}
