/**
 * Finds fields inside stored values and compares them, for the conditions of a query and for sorting.
 *
 * Types are never converted: 10, 10n and '10' have three different types, and no two of them are equal. A sort must
 * still place every entry, even if the field has different types in different entries. So `compareValues` sorts first
 * by type, in the order of `TYPES`, and then by value. For example, null comes before 9, 9 before 10, and 10 before the
 * string '1'.
 */
import { isDate, isMap, isSet, isUint8Array } from 'node:util/types'
import { compareKeys, deepEqualValues, invalidArgument } from '../../engine/plugin.ts'

/**
 * Names a field inside a value. Write the property names with dots, as in `'address.city'`, or as an array, as in
 * `['address', 'city']`. The empty array stands for the whole value. A path cannot reach into a `Map` or a `Set`.
 */
export type Path = string | readonly string[]

/** Maximum number of property names in a path. No stored value is nested this deeply. */
const MAX_NAMES = 256

/**
 * Validates a path and returns its property names, so 'address.city' gives `['address', 'city']`.
 *
 * @param at names the path's place in the input, such as 'order.by', for the error message.
 * @throws `INVALID_ARGUMENT`
 */
export function namesIn(path: unknown, at: string): readonly string[] {
  const names = typeof path === 'string' ? path.split('.', MAX_NAMES + 1) : path
  if (Array.isArray(names) && names.length > MAX_NAMES)
    throw invalidArgument(at, path, `at most ${MAX_NAMES} names`)
  const isList = Array.isArray(names) && names.every((name) => typeof name === 'string')
  if (!isList || (typeof path === 'string' && names.includes(''))) {
    throw invalidArgument(
      at,
      path,
      "names separated by dots, such as 'address.city', or a list of names; [] is the value itself",
    )
  }
  return [...(names as readonly string[])]
}

export const isSamePath = (a: readonly string[], b: readonly string[]): boolean =>
  a.length === b.length && a.every((name, at) => name === b[at])

/**
 * Returns the field at the path `names`, or undefined if it is missing. An item of an array is named by its index, as
 * in `['tags', '0']`. Binary data has no fields.
 */
export function fieldAt(value: unknown, names: readonly string[]): unknown {
  let field = value
  for (const name of names) {
    if (typeof field !== 'object' || field === null || ArrayBuffer.isView(field)) return undefined
    // The property `length` of an array is not a field.
    if (Array.isArray(field) ? !ARRAY_INDEX.test(name) : !Object.hasOwn(field, name)) return undefined
    field = (field as Readonly<Record<string, unknown>>)[name]
  }
  return field
}

const ARRAY_INDEX = /^(0|[1-9]\d{0,9})$/

/** The order of values of different types; missing values come first. */
const TYPES = [
  'missing',
  'null',
  'boolean',
  'number',
  'bigint',
  'text',
  'date',
  'bytes',
  'array',
  'set',
  'map',
  'object',
] as const

export type ValueType = (typeof TYPES)[number]

/** Types that `lt`, `gt` and the like support. */
const ORDERED: ReadonlySet<ValueType> = new Set(['number', 'bigint', 'text', 'date', 'bytes'])

const RANKS = new Map(TYPES.map((type, rank) => [type, rank]))

/** Returns the type of a value, or undefined for functions and symbols, which cannot be stored. */
export function typeOf(value: unknown): ValueType | undefined {
  switch (typeof value) {
    case 'undefined':
      return 'missing'
    case 'string':
      return 'text'
    case 'boolean':
    case 'number':
    case 'bigint':
      return typeof value as ValueType
    case 'object':
      return value === null ? 'null' : objectType(value)
    default:
      return undefined
  }
}

function objectType(value: object): ValueType {
  if (Array.isArray(value)) return 'array'
  if (isDate(value)) return 'date'
  if (isUint8Array(value)) return 'bytes'
  if (isMap(value)) return 'map'
  return isSet(value) ? 'set' : 'object'
}

/** Whether conditions such as `lt` and `gt` can compare this value. They cannot compare NaN or an invalid date. */
export const isOrdered = (value: unknown): boolean =>
  ORDERED.has(typeOf(value)!) && !Number.isNaN(isDate(value) ? value.getTime() : value)

/** Compares two values of the same type. 0 and -0 are equal, and NaN equals itself. */
export function isEqual(a: unknown, b: unknown): boolean {
  if (a === b) return true
  return typeof a === 'object' || Number.isNaN(a) ? deepEqualValues(a, b) : false
}

/**
 * Compares any two stored values for sorting, and returns a negative number if `a` comes first. Text is sorted by its
 * UTF-8 bytes, like keys. All arrays sort as equal, whatever they contain, and so do all sets, maps and objects.
 */
export function compareValues(a: unknown, b: unknown): number {
  const type = typeOf(a)!
  const byType = RANKS.get(type)! - RANKS.get(typeOf(b)!)!
  if (byType !== 0) return byType
  switch (type) {
    case 'text':
      return compareKeys(a as string, b as string)
    case 'number':
      return compareNumbers(a as number, b as number)
    case 'date':
      return compareNumbers((a as Date).getTime(), (b as Date).getTime())
    case 'boolean':
      return Number(a) - Number(b)
    case 'bigint':
      return a === b ? 0 : (a as bigint) < (b as bigint) ? -1 : 1
    case 'bytes':
      return Buffer.compare(a as Uint8Array, b as Uint8Array)
    default:
      return 0
  }
}

/**
 * Sorts NaN after all other numbers. `a - b` would not do, because it gives NaN for NaN and for two equal infinities.
 */
function compareNumbers(a: number, b: number): number {
  if (a === b) return 0
  if (Number.isNaN(a) || Number.isNaN(b)) return Number(Number.isNaN(a)) - Number(Number.isNaN(b))
  return a < b ? -1 : 1
}
