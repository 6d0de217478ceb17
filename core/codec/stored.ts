/**
 * The forms of an encoded value. `Encoded` is an envelope in place, in a buffer that it does not own: commands
 * contain it, and the machine copies it. `Stored` is what leaves the machine: scalars as themselves, everything else
 * as a `Packed`, which owns its bytes.
 *
 * Below 4 KiB a `Packed` keeps its bytes as a string with one character per byte, above that as an array: for 100
 * bytes the string takes 160 bytes of heap; an array takes 340, and a microsecond to create.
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

export const TEXT_LIMIT_BYTES = 4096

/**
 * The envelope of a value at `buffer[from .. to)`, as far as `readEncoded` checks it. The buffer has another owner:
 * the bytes are valid until the owner continues, or permanently when they are `lasting`, like those of a log entry,
 * and not `isPooled`.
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

/** A complete envelope; in a `Stored` that of a container, a compressed value or a large scalar. Must not be modified. */
export class Packed {
  /** The bytes of the envelope; below 4 KiB as a string with one character per byte. */
  readonly content: string | Uint8Array

  constructor(content: string | Uint8Array) {
    this.content = content
  }
}

export type Stored = Scalar | Packed

/** Copies `buffer[from .. to)`, which begins with an envelope, so that `buffer` is not kept in memory. */
export function pack(buffer: Buffer, from: number, to: number): Packed {
  if (to - from < TEXT_LIMIT_BYTES) return new Packed(latin1Of(buffer, from, to))
  return new Packed(new Uint8Array(buffer.subarray(from, to)))
}

/** Size of a value when it is decompressed: more than that of its envelope, if it is compressed. */
export function openedBytes({ buffer, from, to }: Encoded): number {
  return buffer[from]! <= PACKED ? to - from : new Reader(buffer, from + 1, to).varint()
}

/** The first bytes of an envelope. The body follows: `bytes` of it, or a scalar, which determines its own length. */
export interface Head {
  readonly head: number
  readonly bytes: number
  /** Size of the decompressed body; 0 when it is not compressed. */
  readonly rawBytes: number
}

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
  const body = reader.skip(bytes)
  reader.offset = body
  const tag = bytes === 0 ? -1 : reader.buffer[body]!
  if (head === PACKED && (tag < TAG_DATE || tag > TAG_BUFFER)) {
    throw unexpectedTag('container', tag, body)
  }
  return { head, bytes, rawBytes }
}

/**
 * Skips one envelope and checks its format, without decoding it. Containers and compressed values are accepted
 * unchecked: they are validated when they are decoded. Throws `MalformedError`.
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

/** Strings, which may be long, are only checked; other scalars are quick to read. */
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
 * Reads one envelope. Containers and compressed values are accepted unchecked: they are validated when they are
 * decoded. Throws `MalformedError`.
 */
export function readStored(reader: Reader): Stored {
  const from = reader.offset
  const { head, bytes } = readHead(reader)
  if (head === SCALAR) return readTopScalar(reader)
  reader.skip(bytes)
  return pack(reader.buffer, from, reader.offset)
}

export function readTopScalar(reader: Reader): Scalar {
  const tag = reader.u8()
  const value = readScalar(reader, tag)
  if (value === undefined) throw unexpectedTag('scalar', tag, reader.offset - 1)
  return value
}

/** The tags between `TAG_BUFFER` and `TAG_SHORT` are reserved for later types. */
const unexpectedTag = (expected: string, tag: number, offset: number): MalformedError =>
  unknownFormat(
    `expected the tag of a ${expected}, found ${tag}`,
    offset,
    tag < TAG_SHORT ? tag : 0,
    TAG_BUFFER,
  )

/** The value of an envelope that `readEncoded` has checked, in the form that leaves the machine. */
export const storedOf = ({ buffer, from, to }: Encoded): Stored => storedAt(buffer, from, to)

export function storedAt(buffer: Buffer, from: number, to: number): Stored {
  const text = textAt(buffer, from, to)
  return text < 0 ? readStored(new Reader(buffer, from, to)) : latin1Of(buffer, text, to)
}

/** Start of a string with one byte per character, which extends to the end; -1 when it is something else. */
export function textAt(buffer: Buffer, from: number, to: number): number {
  if (buffer[from] !== SCALAR) return -1
  const tag = buffer[from + 1]!
  if (tag >= TAG_SHORT && tag < TAG_SMALL) return from + 2
  if (tag !== TAG_LATIN1) return -1
  let at = from + 2
  while (at < to && buffer[at]! >= 0x80) at++
  return at + 1
}

/** The bytes that `writeStored` writes; valid until the next call. */
export function encodedOf(stored: Stored): Encoded {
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
