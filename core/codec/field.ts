/**
 * Finds one field of an encoded value without decoding the rest. An index needs a few fields of a value whenever that
 * value changes, and skipping the other fields saves building them.
 *
 * A "path" is a list of names. For example, `['tags', '0']` leads to 'a' in `{ tags: ['a'] }`, and `[]` leads to the
 * value itself. A path can enter objects and arrays only. A field that is `undefined` counts as missing.
 *
 * An encoded value is an "envelope" (see stored.ts). Its first byte, the "form", is `SCALAR` for a primitive, `PACKED`
 * for a container such as an object, or names a compression. Then come the sizes, which `SCALAR` does not have, and
 * then the "body". In the body, each value begins with a "tag", a byte that gives its type. An object lists all its
 * field names first, and then their values.
 *
 * Containers are not validated when they are stored, so a path may lead to invalid bytes. The field then counts as
 * missing, on every node. With `isStrict`, irregular bytes (see decode-value.ts) count as invalid too.
 */
import { MalformedError, Reader } from './bytes.ts'
import { decompress } from './compressed.ts'
import { openField as open } from './decode-value.ts'
import {
  MAX_DEPTH,
  PACKED,
  SCALAR,
  TAG_ARRAY,
  TAG_BIGINT,
  TAG_BUFFER,
  TAG_BYTES,
  TAG_DATE,
  TAG_FLOAT,
  TAG_INTEGER,
  TAG_LATIN1,
  TAG_MAP,
  TAG_NAN,
  TAG_NEGATIVE,
  TAG_NEGATIVE_BIGINT,
  TAG_OBJECT,
  TAG_SET,
  TAG_SHORT,
  TAG_SMALL,
  TAG_UNDEFINED,
  TAG_UTF16,
  TAG_UTF8,
} from './format.ts'
import { readNames } from './shapes.ts'
import { type Encoded, readHead } from './stored.ts'

/**
 * The position of a field's bytes, from its tag on. The bytes are not copied, so they are valid only as long as the
 * envelope's buffer is unchanged.
 */
export interface Field {
  readonly buffer: Buffer
  readonly from: number
  readonly to: number
}

/** Locates the field at `path`, decompressing the value if necessary. Returns undefined if the field is missing. */
export function findField(value: Encoded, path: readonly string[], isStrict = false): Field | undefined {
  try {
    return find(value, path, isStrict)
  } catch (error) {
    if (error instanceof MalformedError) return undefined
    throw error
  }
}

/** Decodes a field into a new JavaScript value. Returns undefined if its bytes are invalid. */
export function openField({ buffer, from, to }: Field, isStrict = false): unknown {
  const reader = new Reader(buffer, from, to)
  reader.isStrict = isStrict
  try {
    return open(reader)
  } catch (error) {
    if (error instanceof MalformedError) return undefined
    throw error
  }
}

/** Whether two values have the same bytes at a path, or both lack the field. */
export function haveSameField(
  left: Encoded,
  right: Encoded,
  path: readonly string[],
  isStrict = false,
): boolean {
  const a = findField(left, path, isStrict)
  // Shortcut for two uncompressed containers: compare both bodies from their start to where the field ends in `left`.
  // If those bytes are equal, a search in `right` would find the same field, so the search is not needed.
  if (a !== undefined && a.buffer === left.buffer && left.buffer[left.from] === PACKED) {
    const from = bodyStart(left)
    const start = bodyStart(right)
    if (
      right.buffer[right.from] === PACKED &&
      start + a.to - from <= right.to &&
      isSame(a.buffer, from, a.to, right.buffer, start)
    )
      return true
  }
  const b = findField(right, path, isStrict)
  if (a === undefined || b === undefined) return a === b
  return b.to - b.from === a.to - a.from && isSame(a.buffer, a.from, a.to, b.buffer, b.from)
}

/** Up to this size, a loop is faster than a call to `Buffer.compare`. */
const LOOP_BYTES = 64

/** Whether the bytes of `a` from `from` up to `to` equal as many bytes of `b` from `start` on. */
function isSame(a: Buffer, from: number, to: number, b: Buffer, start: number): boolean {
  if (to - from > LOOP_BYTES) return a.compare(b, start, start + to - from, from, to) === 0
  for (let at = from, right = start; at < to; at++, right++) if (a[at] !== b[right]) return false
  return true
}

/**
 * Returns where the body of a `PACKED` envelope begins, after the form and the length. The length takes one or more
 * bytes, of which all but the last have their top bit set.
 */
function bodyStart({ buffer, from }: Encoded): number {
  let at = from + 1
  while (buffer[at]! >= 0x80) at++
  return at + 1
}

function find({ buffer, from, to }: Encoded, path: readonly string[], isStrict: boolean): Field | undefined {
  if (buffer[from] === SCALAR) return path.length === 0 ? { buffer, from: from + 1, to } : undefined
  const reader = bodyOf(buffer, from, to)
  reader.isStrict = isStrict
  for (const name of path) if (!enter(reader, name)) return undefined
  const start = reader.offset
  if (reader.u8() === TAG_UNDEFINED) return undefined
  reader.offset = start
  skipValue(reader, 0)
  return { buffer: reader.buffer, from: start, to: reader.offset }
}

/** Returns a reader at the start of the body, which is decompressed if necessary. */
function bodyOf(buffer: Buffer, from: number, to: number): Reader {
  // Shortcut for most values: they are not compressed, and the length of the body takes one byte.
  if (buffer[from] === PACKED && buffer[from + 1]! < 0x80) return new Reader(buffer, from + 2, to)
  const reader = new Reader(buffer, from, to)
  const { head, bytes, rawBytes } = readHead(reader)
  return head === PACKED ? reader : new Reader(decompress(head, reader.bytes(bytes), rawBytes))
}

/**
 * Moves the reader from the tag of an object or array to the tag of its field `name`, by skipping the values before
 * that field. Returns false if there is no such field.
 */
function enter(reader: Reader, name: string): boolean {
  const tag = reader.u8()
  let position = -1
  if (tag === TAG_OBJECT) {
    position = readNames(reader).names.indexOf(name)
  } else if (tag === TAG_ARRAY) {
    const count = reader.varint()
    if (ARRAY_INDEX.test(name) && Number(name) < count) position = Number(name)
  }
  if (position < 0) return false
  for (let i = 0; i < position; i++) skipValue(reader, 0)
  return true
}

const ARRAY_INDEX = /^(0|[1-9]\d*)$/

/** Skips one tagged value. */
function skipValue(reader: Reader, depth: number): void {
  const tag = reader.u8()
  // A small integer is contained in its tag. The tag of a short string contains its length.
  if (tag >= TAG_SMALL) return
  if (tag >= TAG_SHORT) {
    reader.skip(tag - TAG_SHORT)
    return
  }
  if (depth > MAX_DEPTH) throw new MalformedError(`more than ${MAX_DEPTH} nested containers`, reader.offset)
  switch (tag) {
    case TAG_FLOAT:
      reader.skip(8)
      return
    case TAG_INTEGER:
    case TAG_NEGATIVE:
      reader.varint()
      return
    case TAG_BIGINT:
    case TAG_NEGATIVE_BIGINT:
    case TAG_LATIN1:
    case TAG_UTF8:
    case TAG_BYTES:
    case TAG_BUFFER:
      reader.skip(reader.varint())
      return
    case TAG_UTF16:
      reader.skip(2 * reader.varint())
      return
    case TAG_DATE:
      skipValue(reader, depth + 1)
      return
    case TAG_ARRAY:
    case TAG_SET:
      for (let count = reader.varint(); count > 0; count--) skipValue(reader, depth + 1)
      return
    case TAG_MAP:
      for (let count = 2 * reader.varint(); count > 0; count--) skipValue(reader, depth + 1)
      return
    case TAG_OBJECT:
      for (let count = readNames(reader).names.length; count > 0; count--) skipValue(reader, depth + 1)
      return
    default:
      // The tags up to `TAG_NAN` (null, false, true, undefined and NaN) have no bytes after them.
      if (tag > TAG_NAN) throw new MalformedError(`unknown tag ${tag}`, reader.offset - 1)
  }
}
