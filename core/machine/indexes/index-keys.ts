/**
 * Index keys: fields of values, encoded as text that sorts by type, then numbers by size, text and bytes by their
 * bytes. An index is a sorted list of `indexKey + key`. No index key is a prefix of another, so those of several
 * fields can be concatenated, followed by the key.
 *
 * Text and bytes longer than `MAX_UNITS` are truncated: for them an index finds more than was requested, never less.
 * Containers of one type share an index key. -0 is 0.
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
const NUMBER_UNITS = 9

const MAX_UNITS = 256
/** After U+0000: the end of a text, a U+0000 of the text itself, the end of a truncated text. */
const END = '\0\u0001'
const NUL = '\0\u0002'
const CUT = '\0\u0003'

/** The fields that an index covers. */
export interface IndexedFields {
  /** Each path is a list of names, as in `findField`. */
  readonly paths: readonly (readonly string[])[]
  /** An array at the path has one index key for each of its items. Only with a single path. */
  readonly multi: boolean
}

const NONE: readonly string[] = []

/**
 * The index keys of a value, without duplicates. A missing field has an index key of its own; an empty array has
 * none.
 */
export function indexKeysOf(value: Encoded, { paths, multi }: IndexedFields): readonly string[] {
  let all = ''
  for (const path of paths) {
    const found = fieldIn(value, path)
    if (multi && Array.isArray(found))
      return [...new Set(found.filter(exists).map((item) => indexKeyOf(item)))]
    all += indexKeyOf(found)
  }
  return [all]
}

/**
 * The index keys that no other key may have, which are not truncated. None when a field is missing or null, and none
 * for a container.
 */
export function uniqueIndexKeysOf(value: Encoded, { paths, multi }: IndexedFields): readonly string[] {
  let all = ''
  for (const path of paths) {
    const found = fieldIn(value, path)
    if (multi && Array.isArray(found)) {
      return [...new Set(found.filter(countsAsUnique).map((item) => indexKeyOf(item, Infinity)))]
    }
    if (!countsAsUnique(found)) return NONE
    all += indexKeyOf(found, Infinity)
  }
  return [all]
}

function fieldIn(value: Encoded, path: readonly string[]): unknown {
  const field = findField(value, path)
  return field === undefined ? undefined : openField(field)
}

const exists = (item: unknown): boolean => item !== undefined

const countsAsUnique = (found: unknown): boolean =>
  found !== undefined && found !== null && (typeof found !== 'object' || isDate(found) || isBytes(found))

/** Whether two values have the same index keys, compared by their bytes. */
export function haveSameIndexKeys(a: Encoded, b: Encoded, { paths }: IndexedFields): boolean {
  return paths.every((path) => haveSameField(a, b, path))
}

/** Whether two decoded values have the same index keys, none of them truncated. They need not be storable. */
export function areIndexedAlike(a: unknown, b: unknown, { paths, multi }: IndexedFields): boolean {
  const keysOf = (field: unknown): string =>
    multi && Array.isArray(field)
      ? field.map((item) => indexKeyOf(item, Infinity)).join('')
      : indexKeyOf(field, Infinity)
  return paths.every((path) => keysOf(decodedFieldIn(a, path)) === keysOf(decodedFieldIn(b, path)))
}

/** Own enumerable properties are the fields of an object, and the items of an array. */
function decodedFieldIn(value: unknown, path: readonly string[]): unknown {
  let found = value
  for (const name of path) {
    if (typeof found !== 'object' || found === null || isBytes(found)) return undefined
    if (!Object.prototype.propertyIsEnumerable.call(found, name)) return undefined
    found = (found as Readonly<Record<string, unknown>>)[name]
  }
  return found
}

/**
 * The index key of one field; undefined: it is missing.
 *
 * @param most units of a text, digits of a bigint and bytes that are not truncated.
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
    const bytes = Buffer.from(value.buffer, value.byteOffset, Math.min(value.length, most + 1))
    return MARK.bytes + bounded(latin1Of(bytes, 0, bytes.length), most)
  }
  if (Array.isArray(value)) return MARK.array
  if (isSet(value)) return MARK.set
  return isMap(value) ? MARK.map : MARK.object
}

function bounded(text: string, most: number): string {
  const isCut = text.length > most
  const units = isCut ? text.slice(0, most) : text
  return (units.includes('\0') ? units.replaceAll('\0', NUL) : units) + (isCut ? CUT : END)
}

const scratch = Buffer.alloc(NUMBER_UNITS)

/** The bytes of a float sort by size once the sign bit is inverted, and for negative numbers all bits. NaN is last. */
function numberKey(mark: string, value: number): string {
  scratch.writeDoubleBE(value === 0 ? 0 : Number.isNaN(value) ? NaN : value, 1)
  if (value < 0) for (let at = 1; at < NUMBER_UNITS; at++) scratch[at]! ^= 0xff
  else scratch[1]! ^= 0x80
  scratch[0] = mark.charCodeAt(0)
  return latin1Of(scratch, 0, NUMBER_UNITS)
}

/**
 * The sign, the number of digits in the length, the length, and the digits; for a negative number all of them
 * inverted.
 */
function bigintKey(value: bigint, most: number): string {
  const digits = (value < 0n ? -value : value).toString(16)
  const length = digits.length.toString(16)
  const text = length.length.toString(16) + length + digits.slice(0, most)
  if (value >= 0n) return `1${text}`
  return `0${text.replaceAll(/./g, (digit) => (15 - Number.parseInt(digit, 16)).toString(16))}`
}

// ---------------------------------------------------------------------------------------------- entries

/** False if all values with this index key are equal in the order of values. */
export const mayBeTruncated = (indexKey: string): boolean => indexKey.length > MAX_UNITS

/** Start of the key in an entry of an index over this many fields. */
export function keyStart(entry: string, fields: number): number {
  let at = 0
  for (let left = fields; left > 0; left--) at = indexKeyEnd(entry, at)
  return at
}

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
  /** The beginning of a text. */
  readonly start?: string | undefined
}

/** The entries whose index key after `before` has a value within these bounds; perhaps more, where a value is long. */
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
