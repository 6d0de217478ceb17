/**
 * Encodes and decodes "scalars", which are the primitive values that can be stored. Each encoding begins with a "tag",
 * one byte that gives the type (format.ts). Common values are kept short by putting data into the tag itself. For
 * example, the integer 5 is the one byte `TAG_SMALL + 5`, and 'hi' is `TAG_SHORT + 2` followed by two bytes. Other
 * lengths and integers are written as "varints", which take as few bytes as the number needs.
 *
 * Each value has exactly one encoding, and the reader refuses all others, such as 5 written as a float. So a decoded
 * value encodes to the same bytes again.
 *
 * A string takes one byte per character if all characters are at most U+00FF (Latin-1). Any other string is written as
 * UTF-8, unless it has a lone surrogate, which UTF-8 cannot express. It then takes two bytes per "unit". A unit is a
 * UTF-16 code unit, as counted by `length`.
 */
import { MalformedError, type Reader, type Writer } from './bytes.ts'
import { codeUnitAt } from './code-units.ts'
import {
  MAX_TIME_MS,
  SHORT_LIMIT,
  SMALL_LIMIT,
  TAG_BIGINT,
  TAG_FALSE,
  TAG_FLOAT,
  TAG_INTEGER,
  TAG_LATIN1,
  TAG_NAN,
  TAG_NEGATIVE,
  TAG_NEGATIVE_BIGINT,
  TAG_NULL,
  TAG_SHORT,
  TAG_SMALL,
  TAG_TRUE,
  TAG_UTF16,
  TAG_UTF8,
} from './format.ts'

export type Scalar = string | number | boolean | null | bigint

// This test costs nothing on a string that V8 stores with one byte per character.
const ABOVE_LATIN1 = /[^\0-\xff]/

/**
 * Up to this length, `writeFewUnits` is faster than `isLatin1` followed by a native copy. This must be below
 * `SHORT_LIMIT`, because `writeFewUnits` puts the length into the tag.
 */
const FEW_UNITS = 24

export function isLatin1(text: string): boolean {
  return !ABOVE_LATIN1.test(text)
}

/** Whether a `Date` can have this time. An invalid date has NaN. */
export const isTime = (time: number): boolean =>
  Number.isNaN(time) || (Number.isInteger(time) && !Object.is(time, -0) && Math.abs(time) <= MAX_TIME_MS)

export function writeString(writer: Writer, text: string): void {
  const units = text.length
  if (units <= FEW_UNITS && writeFewUnits(writer, text, units)) return
  if (isLatin1(text)) {
    if (units < SHORT_LIMIT) {
      writer.u8(TAG_SHORT + units)
    } else {
      writer.u8(TAG_LATIN1)
      writer.varint(units)
    }
    writer.latin1(text)
  } else if (text.isWellFormed()) {
    writer.u8(TAG_UTF8)
    writer.utf8(text)
  } else {
    writer.u8(TAG_UTF16)
    writer.varint(units)
    writer.reserve(units * 2)
    writer.length += writer.buffer.write(text, writer.length, 'utf16le')
  }
}

/**
 * Writes a short Latin-1 string, checking and copying its characters in one pass. Returns false if it meets a character
 * above U+00FF. `writer.length` is then unchanged, so nothing counts as written.
 */
function writeFewUnits(writer: Writer, text: string, units: number): boolean {
  writer.reserve(1 + units)
  const { buffer, length: at } = writer
  for (let i = 0; i < units; i++) {
    const unit = codeUnitAt(text, i)
    if (unit > 0xff) return false
    buffer[at + 1 + i] = unit
  }
  buffer[at] = TAG_SHORT + units
  writer.length = at + 1 + units
  return true
}

export function writeNumber(writer: Writer, value: number): void {
  if (!Number.isSafeInteger(value) || Object.is(value, -0)) {
    if (Number.isNaN(value)) {
      writer.u8(TAG_NAN)
    } else {
      writer.u8(TAG_FLOAT)
      writer.f64le(value)
    }
  } else if (value < 0) {
    writer.u8(TAG_NEGATIVE)
    // A varint cannot be negative, so -1 is written as 0, -2 as 1, and so on.
    writer.varint(-1 - value)
  } else if (value < SMALL_LIMIT) {
    writer.u8(TAG_SMALL + value)
  } else {
    writer.u8(TAG_INTEGER)
    writer.varint(value)
  }
}

/**
 * Writes three parts: a tag that gives the sign, the size of the absolute value in bytes, and those bytes in big-endian
 * order. 0n has the size 0.
 */
export function writeBigint(writer: Writer, value: bigint): void {
  writer.u8(value < 0n ? TAG_NEGATIVE_BIGINT : TAG_BIGINT)
  const hex = value === 0n ? '' : (value < 0n ? -value : value).toString(16)
  const bytes = (hex.length + 1) >> 1
  writer.varint(bytes)
  writer.reserve(bytes)
  writer.length += writer.buffer.write(hex.padStart(bytes * 2, '0'), writer.length, 'hex')
}

/** Reads the scalar whose `tag` the caller has just read. Returns undefined if the tag is not that of a scalar. */
export function readScalar(reader: Reader, tag: number): Scalar | undefined {
  if (tag >= TAG_SMALL) return tag - TAG_SMALL
  if (tag >= TAG_SHORT) return reader.latin1(tag - TAG_SHORT)
  switch (tag) {
    case TAG_NULL:
      return null
    case TAG_FALSE:
      return false
    case TAG_TRUE:
      return true
    case TAG_NAN:
      return NaN
    case TAG_FLOAT:
      return readFloat(reader)
    case TAG_INTEGER:
      return readLong(reader, SMALL_LIMIT, 'an integer')
    case TAG_NEGATIVE:
      return readNegative(reader)
    case TAG_BIGINT:
    case TAG_NEGATIVE_BIGINT:
      return readBigint(reader, tag === TAG_NEGATIVE_BIGINT)
    case TAG_LATIN1:
      return reader.latin1(readLong(reader, SHORT_LIMIT, 'a length'))
    case TAG_UTF8:
      return readUtf8(reader)
    case TAG_UTF16:
      return readUtf16(reader)
    default:
      return undefined
  }
}

function readFloat(reader: Reader): number {
  const value = reader.f64le()
  if (Number.isNaN(value) || (Number.isSafeInteger(value) && !Object.is(value, -0))) {
    throw new MalformedError('a number that has a shorter form', reader.offset - 8)
  }
  return value
}

function readNegative(reader: Reader): number {
  const value = -1 - reader.varint()
  if (!Number.isSafeInteger(value)) throw new MalformedError('expected an integer above -2^53', reader.offset)
  return value
}

/** Reads a varint, and refuses one below `least`, because so small a number should have been put into the tag. */
function readLong(reader: Reader, least: number, subject: string): number {
  const value = reader.varint()
  if (value < least) throw new MalformedError(`${subject} that has a shorter form`, reader.offset)
  return value
}

function readBigint(reader: Reader, negative: boolean): bigint {
  const bytes = reader.varint()
  const from = reader.skip(bytes)
  // Refuse a negative zero and a leading zero byte. Either would be a second encoding of the same number.
  if (bytes === 0 ? negative : reader.buffer[from] === 0) {
    throw new MalformedError('expected a bigint in its shortest form', from)
  }
  const magnitude = bytes === 0 ? 0n : BigInt(`0x${reader.buffer.toString('hex', from, from + bytes)}`)
  return negative ? -magnitude : magnitude
}

function readUtf8(reader: Reader): string {
  const text = reader.utf8()
  if (isLatin1(text)) throw new MalformedError('a string that has a shorter form', reader.offset)
  return text
}

function readUtf16(reader: Reader): string {
  const units = reader.varint()
  const from = reader.skip(units * 2)
  const text = reader.buffer.toString('utf16le', from, from + units * 2)
  if (text.isWellFormed()) throw new MalformedError('a string that has another form', from)
  return text
}
