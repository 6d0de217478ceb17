/**
 * Encodes the fields of values as strings called index keys, so that an index can sort fields of any type by comparing
 * strings. An index key begins with a letter for the type (`MARK`), so fields sort by type first. The rest makes
 * numbers sort by size, and text and bytes by their content. For example, `true` becomes 'd', and the text 'Oslo'
 * becomes 'gOslo' followed by `END`.
 *
 * An index is a sorted list of entries, and each entry is the string `indexKey + key`. No index key is a prefix of
 * another. So the index keys of several fields can be joined, followed by the key, and the result still sorts field by
 * field and can be split again.
 *
 * In these cases, different values get the same index key. So a look-up may find too many entries, but never too few:
 * - Text, bytes and the digits of a bigint are truncated after `MAX_UNITS`, except in the check for uniqueness.
 * - A container (an array, set, map or object) is encoded as its type alone.
 * - -0 is encoded as 0.
 */
import { latin1Of } from '../../codec/bytes.ts'
import {
  type Encoded,
  findField,
  haveSameField,
  isBytes,
  isDate,
  isMap,
  isSet,
  openField,
} from '../../codec/index.ts'
import { type TextRange, beginningWith, endOfPrefix } from '../keyspace/order.ts'

const MARK = {
  missing: 'a',
  null: 'b',
  false: 'c',
  true: 'd',
  number: 'e',
  bigint: 'f',
  text: 'g',
  date: 'h',
  bytes: 'i',
  array: 'j',
  set: 'k',
  map: 'l',
  object: 'm',
} as const
/** The length of the index key of a number or a date: the mark, and the 8 bytes of a float. */
const NUMBER_UNITS = 9

/** How many UTF-16 code units of a text, bytes of a byte array or hex digits of a bigint an index key keeps. */
const MAX_UNITS = 256
/**
 * Ends the index key of a complete text or byte array. It sorts before anything that could continue the text, so 'a'
 * sorts before 'ab'. Like `NUL` and `CUT`, it begins with U+0000, which serves as the escape character.
 */
const END = '\0\u0001'
/** Stands for a U+0000 in the text itself. */
const NUL = '\0\u0002'
/** Takes the place of `END` if the text was truncated. */
const CUT = '\0\u0003'

/** The fields that an index covers. */
export interface IndexedFields {
  /** The path of each field, as a list of names. For example, `['address', 'city']` means `value.address.city`. */
  readonly paths: readonly (readonly string[])[]
  /** If true, an array in the field gets one index key for each of its items. Allowed only with a single path. */
  readonly multi: boolean
}

const NONE: readonly string[] = []

/**
 * Returns the index keys of a value, without duplicates. Normally there is one, which joins all indexed fields. A
 * missing field is encoded too. With `multi`, an array gives one index key per item, so an empty array gives none.
 */
export function indexKeysOf(value: Encoded, { paths, multi }: IndexedFields): readonly string[] {
  let all = ''
  for (const path of paths) {
    const field = fieldIn(value, path)
    if (multi && Array.isArray(field))
      return [...new Set(field.filter(exists).map((item) => indexKeyOf(item)))]
    all += indexKeyOf(field)
  }
  return [all]
}

/**
 * The check for uniqueness reads strictly, so a field in or after an irregular object counts as missing (see
 * core/codec/decode-value.ts). Earlier versions cannot read that field. Every member, and every replay of the log, must
 * refuse the same writes as they did. COMPAT(data, ca9d9f96)
 */
const STRICT = true

/**
 * Like `indexKeysOf`, but for checking a unique index. It differs in two ways:
 * - Nothing is truncated, so that two long texts with the same beginning do not conflict.
 * - A value gets no index key if one of its fields is missing, null or a container, and so never conflicts. With
 *   `multi`, this rule applies to each item of the array separately.
 */
export function uniqueIndexKeysOf(value: Encoded, { paths, multi }: IndexedFields): readonly string[] {
  let all = ''
  for (const path of paths) {
    const field = fieldIn(value, path, STRICT)
    if (multi && Array.isArray(field)) {
      return [...new Set(field.filter(countsAsUnique).map((item) => indexKeyOf(item, Infinity)))]
    }
    if (!countsAsUnique(field)) return NONE
    all += indexKeyOf(field, Infinity)
  }
  return [all]
}

function fieldIn(value: Encoded, path: readonly string[], isStrict = false): unknown {
  const field = findField(value, path, isStrict)
  return field === undefined ? undefined : openField(field, isStrict)
}

const exists = (item: unknown): boolean => item !== undefined

const countsAsUnique = (field: unknown): boolean =>
  field !== undefined && field !== null && (typeof field !== 'object' || isDate(field) || isBytes(field))

/** Whether the indexed fields of two values have the same encoded bytes, which implies the same index keys. */
export function haveSameIndexKeys(a: Encoded, b: Encoded, { paths }: IndexedFields): boolean {
  return paths.every((path) => haveSameField(a, b, path))
}

/** Like `haveSameIndexKeys`, for the index keys that `uniqueIndexKeysOf` returns. */
export function haveSameUniqueKeys(a: Encoded, b: Encoded, { paths }: IndexedFields): boolean {
  return paths.every((path) => haveSameField(a, b, path, STRICT))
}

/**
 * Whether two decoded values have the same index keys, compared without truncation. It also accepts values that the
 * store could not encode.
 */
export function areIndexedAlike(a: unknown, b: unknown, { paths, multi }: IndexedFields): boolean {
  const keysOf = (field: unknown): string =>
    multi && Array.isArray(field)
      ? field.map((item) => indexKeyOf(item, Infinity)).join('')
      : indexKeyOf(field, Infinity)
  return paths.every((path) => keysOf(decodedFieldIn(a, path)) === keysOf(decodedFieldIn(b, path)))
}

/** Follows a path in a decoded value. Only own enumerable properties count, so an array's `length` is not a field. */
function decodedFieldIn(value: unknown, path: readonly string[]): unknown {
  let field = value
  for (const name of path) {
    if (typeof field !== 'object' || field === null || isBytes(field)) return undefined
    if (!Object.prototype.propertyIsEnumerable.call(field, name)) return undefined
    field = (field as Readonly<Record<string, unknown>>)[name]
  }
  return field
}

/**
 * Returns the index key of one field. Pass undefined for a missing field.
 *
 * @param most how many code units of a text, hex digits of a bigint or bytes to keep. The rest is cut off.
 */
export function indexKeyOf(value: unknown, most = MAX_UNITS): string {
  switch (typeof value) {
    case 'string':
      return MARK.text + bounded(value, most)
    case 'number':
      return numberKey(MARK.number, value)
    case 'boolean':
      return value ? MARK.true : MARK.false
    case 'bigint':
      return MARK.bigint + bigintKey(value, most)
    case 'undefined':
      return MARK.missing
    default:
      return value === null ? MARK.null : objectKey(value as object, most)
  }
}

function objectKey(value: object, most: number): string {
  if (isDate(value)) return numberKey(MARK.date, value.getTime())
  if (isBytes(value)) {
    // Take one byte more than is kept, so that `bounded` can see whether it truncates.
    const bytes = Buffer.from(value.buffer, value.byteOffset, Math.min(value.length, most + 1))
    return MARK.bytes + bounded(latin1Of(bytes, 0, bytes.length), most)
  }
  if (Array.isArray(value)) return MARK.array
  if (isSet(value)) return MARK.set
  return isMap(value) ? MARK.map : MARK.object
}

/** Truncates a text to `most` code units, escapes each U+0000, and appends `CUT` or `END`. */
function bounded(text: string, most: number): string {
  const isCut = text.length > most
  const units = isCut ? text.slice(0, most) : text
  return (units.includes('\0') ? units.replaceAll('\0', NUL) : units) + (isCut ? CUT : END)
}

const scratch = Buffer.alloc(NUMBER_UNITS)

/**
 * Encodes a number as its mark and the 8 bytes of its float, changed so that they sort by size. For a negative number
 * all bits are inverted, so that a larger magnitude sorts earlier. For other numbers only the sign bit is inverted,
 * which puts them after the negative numbers. NaN sorts last.
 */
function numberKey(mark: string, value: number): string {
  scratch.writeDoubleBE(value === 0 ? 0 : Number.isNaN(value) ? NaN : value, 1)
  if (value < 0) for (let at = 1; at < NUMBER_UNITS; at++) scratch[at]! ^= 0xff
  else scratch[1]! ^= 0x80
  scratch[0] = mark.charCodeAt(0)
  return latin1Of(scratch, 0, NUMBER_UNITS)
}

/**
 * Encodes a bigint in hex so that it sorts by size. For example, 255n becomes '112ff', which has four parts:
 * - '1' is the sign, and means "not negative".
 * - '1' is the number of digits in the next part, so that a length of '10' sorts after a length of 'f'.
 * - '2' is the number of digits in the bigint, so that a longer number sorts after a shorter one.
 * - 'ff' is the bigint itself.
 *
 * A negative number begins with '0', and each later digit d becomes 15 - d, so that a larger magnitude sorts earlier.
 */
function bigintKey(value: bigint, most: number): string {
  const digits = (value < 0n ? -value : value).toString(16)
  const length = digits.length.toString(16)
  const text = length.length.toString(16) + length + digits.slice(0, most)
  if (value >= 0n) return `1${text}`
  return `0${text.replaceAll(/./g, (digit) => (15 - Number.parseInt(digit, 16)).toString(16))}`
}

// ---------------------------------------------------------------------------------------------- entries

/**
 * Whether an index key is long enough that it may have been truncated. If it is not, all values with this index key are
 * equal in the sort order.
 */
export const mayBeTruncated = (indexKey: string): boolean => indexKey.length > MAX_UNITS

/** Returns the offset at which the key begins in an entry. `fields` is the number of fields in the index. */
export function keyStart(entry: string, fields: number): number {
  let at = 0
  for (let left = fields; left > 0; left--) at = indexKeyEnd(entry, at)
  return at
}

/** Returns the offset just after the index key of the one field that begins at `from`. */
function indexKeyEnd(entry: string, from: number): number {
  switch (entry[from]) {
    case MARK.number:
    case MARK.date:
      return from + NUMBER_UNITS
    case MARK.text:
    case MARK.bytes: {
      let at = entry.indexOf('\0', from)
      while (entry[at + 1] === NUL[1]) at = entry.indexOf('\0', at + 2)
      return at + 2
    }
    case MARK.bigint:
      return bigintEnd(entry, from)
    default:
      return from + 1
  }
}

/** Like `indexKeyEnd`, for a bigint. Reads the two lengths that `bigintKey` has written. */
function bigintEnd(entry: string, from: number): number {
  const isNegative = entry[from + 1] === '0'
  const read = (at: number, to: number): number => {
    let number = 0
    for (let i = at; i < to; i++) {
      const digit = Number.parseInt(entry[i]!, 16)
      number = number * 16 + (isNegative ? 15 - digit : digit)
    }
    return number
  }
  const first = from + 3
  const width = read(from + 2, first)
  return first + width + Math.min(read(first, first + width), MAX_UNITS)
}

// ------------------------------------------------------------------------------------------------ ranges

/** Bounds for a field of a type that has an order: text, numbers, bigints, dates, bytes. */
export interface Bounds {
  readonly least?: unknown
  readonly most?: unknown
  /** A prefix with which the text must begin. If it is given, `least` and `most` are ignored. */
  readonly start?: string | undefined
}

/**
 * Returns the range of entries whose first fields are fixed, and whose next field is within the bounds. The range may
 * include too much where a text, bytes or a bigint is truncated.
 *
 * `least` and `most` are inclusive. If one is missing, the range still stays within the type of the other. For example,
 * `{ least: 5 }` covers all numbers from 5 up, but no text.
 *
 * @param before the joined index keys of the fixed fields.
 */
export function between(before: string, { least, most, start }: Bounds): TextRange {
  if (start !== undefined) {
    const units = start.slice(0, MAX_UNITS).replaceAll('\0', NUL)
    return beginningWith(before + MARK.text + units)
  }
  const first = indexKeyOf(least ?? most)
  const type = before + first[0]!
  const from = least === undefined ? type : before + first
  return { from, to: most === undefined ? endOfPrefix(type) : endOfPrefix(before + indexKeyOf(most)) }
}
