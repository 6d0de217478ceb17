/**
 * Lets values be checked, passed around and copied without decoding the objects in them.
 *
 * An encoded value is an "envelope". Its first byte, the "form", is `SCALAR` for a primitive value, `PACKED` for a
 * container such as an object, or names a compression. Then come any sizes, and then the "body". An uncompressed body
 * begins with a "tag", a byte that gives the type. For example, the envelope of 5 is the two bytes `SCALAR` and
 * `TAG_SMALL + 5`. See docs/internals/value-format.md.
 *
 * The "machine" (core/machine) applies commands to the stored data. Values enter and leave it as two types:
 *
 * - An `Encoded` points at an envelope in a buffer that it does not own. Commands carry their values in this way, and
 *   the machine copies the bytes that it keeps.
 * - A `Stored` is what leaves the machine. It is a primitive value itself, or a `Packed`, which owns an envelope.
 *
 * A `Packed` keeps an envelope below 4 KiB as a string with one character per byte, and a larger one as a `Uint8Array`.
 * A string is cheaper: 100 bytes take 160 bytes of heap. As an array they take 340, and the array takes a microsecond
 * to create.
 */
import { isUtf8 } from 'node:buffer'

import { MalformedError, Reader, Writer, latin1Of, unknownFormat } from './bytes.ts'
import {
  BROTLI,
  MAX_VALUE_BYTES,
  PACKED,
  SCALAR,
  SHORT_LIMIT,
  TAG_BUFFER,
  TAG_DATE,
  TAG_FALSE,
  TAG_LATIN1,
  TAG_NULL,
  TAG_SHORT,
  TAG_SMALL,
  TAG_TRUE,
  TAG_UTF8,
} from './format.ts'
import { isLatin1, readScalar, type Scalar, writeBigint, writeNumber, writeString } from './scalars.ts'

/** `pack` keeps an envelope below this size as a string. */
export const TEXT_LIMIT_BYTES = 4096

/**
 * Points at the envelope in `buffer`, from offset `from` up to `to`. Only what `readEncoded` checks is known to be
 * valid.
 *
 * The buffer belongs to other code, so how long the bytes stay valid depends on `lasting`:
 * - If it is false, the owner may overwrite them as soon as the owner's code runs again.
 * - If it is true, as for a log entry, the owner leaves them unchanged. They stay valid for good, unless the buffer
 *   comes from a pool and is reused later (`isPooled` in slabs.ts).
 */
export class Encoded {
  readonly buffer: Buffer
  readonly from: number
  readonly to: number
  readonly lasting: boolean

  constructor(buffer: Buffer, from: number, to: number, lasting = false) {
    this.buffer = buffer
    this.from = from
    this.to = to
    this.lasting = lasting
  }

  get bytes(): number {
    return this.to - this.from
  }
}

/**
 * A complete envelope, which must not be modified. In a `Stored`, it holds a container, a compressed value or a large
 * primitive value.
 */
export class Packed {
  /** The bytes of the envelope; below 4 KiB as a string with one character per byte. */
  readonly content: string | Uint8Array

  constructor(content: string | Uint8Array) {
    this.content = content
  }
}

export type Stored = Scalar | Packed

/** Copies the envelope at `buffer[from .. to)` into a `Packed`. A view would keep the whole buffer in memory. */
export function pack(buffer: Buffer, from: number, to: number): Packed {
  if (to - from < TEXT_LIMIT_BYTES) return new Packed(latin1Of(buffer, from, to))
  return new Packed(new Uint8Array(buffer.subarray(from, to)))
}

/** Returns the size of the envelope, or, for a compressed value, the size of its body after decompression. */
export function openedBytes({ buffer, from, to }: Encoded): number {
  return buffer[from]! <= PACKED ? to - from : new Reader(buffer, from + 1, to).varint()
}

/** The header of an envelope: the form and the sizes that come before the body. */
export interface Head {
  /** The form. */
  readonly head: number
  /** The size of the body as it is stored. It is 0 for `SCALAR`, whose header holds no size. */
  readonly bytes: number
  /** Size of the decompressed body; 0 when it is not compressed. */
  readonly rawBytes: number
}

/** Reads and checks the form and the sizes, and leaves the reader at the start of the body. */
export function readHead(reader: Reader): Head {
  const from = reader.offset
  const head = reader.u8()
  if (head < SCALAR || head > BROTLI)
    throw unknownFormat(`unknown version or form ${head}`, from, head, BROTLI)
  if (head === SCALAR) return { head, bytes: 0, rawBytes: 0 }
  const rawBytes = head === PACKED ? 0 : reader.varint()
  if (head !== PACKED && (rawBytes === 0 || rawBytes > MAX_VALUE_BYTES)) {
    throw new MalformedError(`expected a length of 1 to ${MAX_VALUE_BYTES}, found ${rawBytes}`, from + 1)
  }
  const bytes = reader.varint()
  // Skip the body to check that all of it is there, and then go back to its start.
  const body = reader.skip(bytes)
  reader.offset = body
  const tag = bytes === 0 ? -1 : reader.buffer[body]!
  if (head === PACKED && (tag < TAG_DATE || tag > TAG_BUFFER)) {
    throw unexpectedTag('container', tag, body)
  }
  return { head, bytes, rawBytes }
}

/**
 * Moves the reader past one envelope, and returns where the envelope is. Checks its format without decoding it. The
 * content of a container or a compressed value is not checked until it is decoded. Throws `MalformedError`.
 */
export function readEncoded(reader: Reader, lasting = false): Encoded {
  const from = reader.offset
  if (reader.remaining > 0 && reader.buffer[from] === SCALAR) {
    reader.offset++
    skipTopScalar(reader)
  } else {
    reader.skip(readHead(reader).bytes)
  }
  return new Encoded(reader.buffer, from, reader.offset, lasting)
}

/**
 * Checks and skips the body of a `SCALAR` envelope. A Latin-1 or UTF-8 string may be long, so it is checked without
 * being decoded. Any other value is simply read and discarded.
 */
function skipTopScalar(reader: Reader): void {
  const from = reader.offset
  const tag = reader.u8()
  if (tag >= TAG_SHORT && tag < TAG_SMALL) {
    reader.skip(tag - TAG_SHORT)
  } else if (tag === TAG_LATIN1) {
    const units = reader.varint()
    if (units < SHORT_LIMIT) throw new MalformedError('a length that has a shorter form', reader.offset)
    reader.skip(units)
  } else if (tag === TAG_UTF8) {
    const bytes = reader.bytes(reader.varint())
    if (!isUtf8(bytes)) throw new MalformedError('expected UTF-8', from)
    // Each value has only one valid encoding. A string with no character above U+00FF must be written as Latin-1.
    if (!bytes.some(isAboveLatin1))
      throw new MalformedError('a string that has a shorter form', reader.offset)
  } else {
    reader.offset = from
    readTopScalar(reader)
  }
}

/** Whether a character above U+00FF begins with this byte of UTF-8. */
const isAboveLatin1 = (byte: number): boolean => byte >= 0xc4

/**
 * Reads one envelope. Decodes a primitive value, and copies anything else into a `Packed`. The content of a container
 * or a compressed value is not checked until it is decoded. Throws `MalformedError`.
 */
export function readStored(reader: Reader): Stored {
  const from = reader.offset
  const { head, bytes } = readHead(reader)
  if (head === SCALAR) return readTopScalar(reader)
  reader.skip(bytes)
  return pack(reader.buffer, from, reader.offset)
}

/** Reads the body of a `SCALAR` envelope. Throws if its tag is not that of a primitive value. */
export function readTopScalar(reader: Reader): Scalar {
  const tag = reader.u8()
  const value = readScalar(reader, tag)
  if (value === undefined) throw unexpectedTag('scalar', tag, reader.offset - 1)
  return value
}

/**
 * Builds the error for a wrong tag. The tags between `TAG_BUFFER` and `TAG_SHORT` are reserved for later types, so such
 * a tag is reported as a newer format. Any other tag is reported as malformed.
 */
const unexpectedTag = (expected: string, tag: number, offset: number): MalformedError =>
  unknownFormat(
    `expected the tag of a ${expected}, found ${tag}`,
    offset,
    tag < TAG_SHORT ? tag : 0,
    TAG_BUFFER,
  )

/** Converts an envelope that `readEncoded` has checked to a `Stored`. */
export const storedOf = ({ buffer, from, to }: Encoded): Stored => storedAt(buffer, from, to)

export function storedAt(buffer: Buffer, from: number, to: number): Stored {
  const text = textAt(buffer, from, to)
  return text < 0 ? readStored(new Reader(buffer, from, to)) : latin1Of(buffer, text, to)
}

/**
 * If the envelope holds a string with one byte per character, returns the offset of the first character. The string
 * then extends to the end of the envelope. Returns -1 for any other value.
 */
export function textAt(buffer: Buffer, from: number, to: number): number {
  if (buffer[from] !== SCALAR) return -1
  const tag = buffer[from + 1]!
  if (tag >= TAG_SHORT && tag < TAG_SMALL) return from + 2
  if (tag !== TAG_LATIN1) return -1
  // Skip the length, in which every byte but the last has its top bit set.
  let at = from + 2
  while (at < to && buffer[at]! >= 0x80) at++
  return at + 1
}

/**
 * Converts a `Stored` to an `Encoded`. The bytes are in a shared buffer, so they are valid only until the next call.
 */
export function encodedOf(stored: Stored): Encoded {
  // If a large value has made the buffer grow, replace the buffer so that its memory can be freed.
  if (scratch.buffer.length > SCRATCH_BYTES) scratch = new Writer(SCRATCH_BYTES)
  scratch.truncate(0)
  writeStored(scratch, stored)
  return new Encoded(scratch.buffer, 0, scratch.length)
}

const SCRATCH_BYTES = 64 * 1024
let scratch = new Writer(SCRATCH_BYTES)

/** Size of the body of an envelope, decompressed. */
export function bodyBytes(packed: Packed): number {
  const { content } = packed
  const start = typeof content === 'string' ? Buffer.from(content, 'latin1') : content
  const { bytes, rawBytes } = readHead(new Reader(start))
  return rawBytes === 0 ? bytes : rawBytes
}

/** The first byte of an envelope. */
export const formOf = ({ content }: Packed): number =>
  typeof content === 'string' ? content.charCodeAt(0) : content[0]!

/** Like `storedBytes`, but for a compressed value the size after decompression. */
export function uncompressedBytes(stored: Stored): number {
  if (typeof stored === 'string') return stored.length
  return stored instanceof Packed && formOf(stored) > PACKED ? bodyBytes(stored) : storedBytes(stored)
}

/** Writes the bytes that the value was read from, or that `encodeValue` would write for it. */
export function writeStored(writer: Writer, stored: Stored): void {
  if (stored instanceof Packed) {
    const { content } = stored
    if (typeof content === 'string') writer.latin1(content)
    else writer.bytes(content)
  } else {
    writer.u8(SCALAR)
    writeScalar(writer, stored)
  }
}

export function writeScalar(writer: Writer, value: Scalar): void {
  if (typeof value === 'string') writeString(writer, value)
  else if (typeof value === 'number') writeNumber(writer, value)
  else if (typeof value === 'bigint') writeBigint(writer, value)
  else writer.u8(value === null ? TAG_NULL : value ? TAG_TRUE : TAG_FALSE)
}

/** Approximate size of the encoded value, including the envelope. Cheap, even for large values. */
export function storedBytes(stored: Stored): number {
  if (typeof stored === 'string') return 4 + (isLatin1(stored) ? stored.length : stored.length * 2)
  if (stored instanceof Packed) return stored.content.length
  if (typeof stored === 'bigint') return 4 + (stored.toString(16).length >> 1)
  return typeof stored === 'number' ? 6 : 2
}
