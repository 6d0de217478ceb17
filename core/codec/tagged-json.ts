/**
 * Converts stored values to JSON and back, for example for HTTP and the command line. A stored value may contain types
 * that JSON lacks, such as a date or a bigint. Each of these is written as a "form", which is an object whose only
 * field has one of these names:
 *
 *   {"$date":"2026-01-31T12:00:00.000Z"}   {"$bigint":"123"}      {"$bytes":"aGVsbG8="}
 *   {"$map":[[key, value], …]}             {"$set":[…]}           {"$number":"NaN" | "Infinity" | "-Infinity" | "-0"}
 *   {"$undefined":true}                    a field whose value is undefined
 *
 * A user's own object may happen to look like a form. Its field is then escaped with an additional `$`, which reading
 * removes. For example, the object `{ $date: 'soon' }` is written as `{"$$date":"soon"}`.
 *
 * `toJson` and `fromJson` convert between values and JSON data. `readJson` parses JSON text, and refuses a duplicate
 * field or an integer that `JSON.parse` would silently round.
 */
import { isDate, isMap, isSet, isUint8Array } from 'node:util/types'
import { ConcordError } from '../errors.ts'
import { openStored } from './decode-value.ts'
import { bigintIn, bigintText } from './bigint-text.ts'
import { dateIn } from './iso-date.ts'
import { jsonHint, withoutJsonText } from './json-mistake.ts'
import { duplicateIn, tooDeepIn } from './json-text.ts'
import { Packed } from './stored.ts'

/** The name of each form, with a description of its valid content for error messages. */
const FORMS: ReadonlyMap<string, string> = new Map([
  ['$date', 'a date that exists, with a time and an offset, such as "2026-01-31T12:00:00Z"'],
  ['$bigint', 'an integer as text'],
  ['$bytes', 'base64 as text'],
  ['$map', 'an array of pairs [key, value]'],
  ['$set', 'an array'],
  ['$number', '"NaN", "Infinity", "-Infinity" or "-0"'],
  ['$undefined', 'true'],
])
const NUMBERS: Readonly<Record<string, number>> = {
  NaN: Number.NaN,
  Infinity: Number.POSITIVE_INFINITY,
  '-Infinity': Number.NEGATIVE_INFINITY,
  '-0': -0,
}

/**
 * Converts a value to JSON data, with tagged forms for types that JSON lacks.
 *
 * `JSON.stringify` can write the result without losing anything.
 */
export function toJson(value: unknown): unknown {
  switch (typeof value) {
    case 'bigint':
      return { $bigint: bigintText(value) }
    case 'number':
      return Number.isFinite(value) && !Object.is(value, -0) ? value : { $number: numberName(value) }
    case 'undefined':
      return { $undefined: true }
    case 'object':
      return value === null ? null : objectToJson(value)
    default:
      return value
  }
}

const numberName = (value: number): string => (Object.is(value, -0) ? '-0' : String(value))

function objectToJson(value: object): unknown {
  if (Array.isArray(value)) return eachItem(value, toJson)
  if (isDate(value)) return { $date: Number.isNaN(value.getTime()) ? null : value.toISOString() }
  if (isUint8Array(value)) return { $bytes: Buffer.from(value).toString('base64') }
  if (isMap(value)) return { $map: [...value].map(([key, item]) => [toJson(key), toJson(item)]) }
  if (isSet(value)) return { $set: [...value].map(toJson) }
  // A `Packed` is a stored value that is still encoded. Put off decoding it until `JSON.stringify` calls `toJSON`, so
  // that the values of a page of results are not all on the heap at once.
  if (value instanceof Packed) return { toJSON: () => toJson(openStored(value)) }
  const form = formIn(value)
  return form === undefined ? eachField(value, toJson) : { [`$${form}`]: toJson(Object.values(value)[0]) }
}

/** If the object has exactly one field, and that field is named like a form, returns the field's name. */
function formIn(value: object): string | undefined {
  const keys = Object.keys(value)
  return keys.length === 1 && isForm(keys[0]!) ? keys[0] : undefined
}

/** Whether this is the name of a form, either plain (`$date`) or escaped any number of times (`$$date`, `$$$date`). */
const isForm = (key: string): boolean => FORMS.has(key.replace(/^\$+/, '$'))

/**
 * Converts each item, like `map`, but returns the original array if no item changes. Most values need no conversion,
 * and copying them would take most of the time.
 */
function eachItem(items: readonly unknown[], convert: (item: unknown) => unknown): readonly unknown[] {
  let changed: unknown[] | undefined
  for (let at = 0; at < items.length; at++) {
    const item = convert(items[at])
    if (changed === undefined && item !== items[at]) changed = items.slice(0, at)
    changed?.push(item)
  }
  return changed ?? items
}

/** Like `eachItem`, for the fields of an object. */
function eachField(value: object, convert: (item: unknown) => unknown): object {
  const keys = Object.keys(value)
  const fields = value as Readonly<Record<string, unknown>>
  let changed: (readonly [string, unknown])[] | undefined
  for (let at = 0; at < keys.length; at++) {
    const key = keys[at]!
    const item = convert(fields[key])
    if (changed === undefined && item !== fields[key])
      changed = keys.slice(0, at).map((before) => [before, fields[before]])
    changed?.push([key, item])
  }
  // `Object.fromEntries` treats the key `__proto__` as an ordinary field. An assignment would set the prototype.
  return changed === undefined ? value : Object.fromEntries(changed)
}

/**
 * Parses JSON text, and converts its forms to values.
 *
 * @throws `INVALID_VALUE` - `readJson` refuses the text, or a form is invalid.
 */
export function parseJson(text: string): unknown {
  return fromJson(readJson(text))
}

/**
 * Reads a value that a user has typed: JSON is parsed, and any other text stays a string.
 *
 * @throws `INVALID_VALUE` - the text is JSON that `parseJson` refuses, such as an integer that would be rounded.
 */
export function parseJsonOrText(text: string): unknown {
  try {
    JSON.parse(text)
  } catch {
    return text
  }
  return parseJson(text)
}

/**
 * Parses JSON, and leaves the tagged forms of `toJson` as they are. `fromJson` converts them to values.
 *
 * @throws `INVALID_VALUE` - invalid JSON, a number that JavaScript cannot represent exactly, a duplicate field, or
 * more than 200 levels of nesting.
 */
export function readJson(text: string): unknown {
  let parsed: unknown
  let flaw = tooDeepIn(text)
  if (flaw === undefined) {
    parsed = parse(text)
    flaw = duplicateIn(text)
  }
  if (flaw === undefined) return parsed
  throw new ConcordError('INVALID_VALUE', `invalid JSON: ${flaw.message}`)
}

function parse(text: string): unknown {
  try {
    return MAY_BE_INEXACT.test(text) ? JSON.parse(text, exactNumbers) : JSON.parse(text)
  } catch (error) {
    if (ConcordError.is(error)) throw error
    const hint = jsonHint(text, (error as Error).message)
    const reason = withoutJsonText((error as Error).message)
    throw new ConcordError('INVALID_VALUE', `invalid JSON: ${reason}${hint === '' ? '' : `.${hint}`}`)
  }
}

/**
 * Matches a text that may contain a number which `exactNumbers` would refuse. A number of up to 15 digits without an
 * exponent is safe, so most texts can be parsed without checking each number.
 */
const MAY_BE_INEXACT = /\d{16}|\d[eE]/

/**
 * A reviver for `JSON.parse` that refuses two kinds of number. A rounded fraction is accepted.
 *
 * - An integer that parsing has rounded. Otherwise the id 9007199254740993 would silently become 9007199254740992.
 * - A number that has become infinite, such as 1e999.
 *
 * `context.source` is the number as it was written in the text.
 */
function exactNumbers(
  this: unknown,
  _key: string,
  value: unknown,
  context?: { readonly source?: string },
): unknown {
  if (typeof value !== 'number' || Number.isSafeInteger(value)) return value
  const source = context?.source ?? ''
  // Accept a large integer if `JSON.stringify` gives its digits back unchanged. Otherwise digits were lost.
  const isInteger = /^-?\d+$/.test(source)
  if (Number.isFinite(value) && (!isInteger || JSON.stringify(value) === source)) return value
  throw new ConcordError(
    'INVALID_VALUE',
    isInteger
      ? `a number of ${source.length} digits cannot be represented exactly: write it as text, in quotes, or as {"$bigint":"…"}`
      : 'a number is too large to be represented',
  )
}

/**
 * Converts parsed JSON with the tagged forms of `toJson` back to a value.
 *
 * @throws `INVALID_VALUE` - an invalid form.
 */
export function fromJson(json: unknown): unknown {
  if (typeof json !== 'object' || json === null) return json
  if (Array.isArray(json)) return eachItem(json, fromJson)
  const form = formIn(json)
  return form === undefined ? eachField(json, fromJson) : formFromJson(form, Object.values(json)[0])
}

function formFromJson(form: string, content: unknown): unknown {
  // This is a user's object that `toJson` has escaped. Remove the additional `$`.
  if (form.startsWith('$$')) return Object.fromEntries([[form.slice(1), fromJson(content)]])
  const isText = typeof content === 'string'
  if (form === '$date') {
    const date = content === null ? new Date(Number.NaN) : isText ? dateIn(content) : undefined
    if (date !== undefined) return date
  }
  const bigint = form === '$bigint' && isText ? bigintIn(content) : undefined
  if (bigint !== undefined) return bigint
  if (form === '$bytes' && isText && isBase64(content)) return new Uint8Array(Buffer.from(content, 'base64'))
  if (form === '$number' && isText && Object.hasOwn(NUMBERS, content)) return NUMBERS[content]
  if (form === '$undefined' && content === true) return undefined
  if (form === '$set' && Array.isArray(content)) return whole(form, new Set(content.map(fromJson)), content)
  if (form === '$map' && Array.isArray(content) && content.every(isPair)) {
    return whole(form, new Map(content.map(([key, item]) => [fromJson(key), fromJson(item)])), content)
  }
  throw new ConcordError(
    'INVALID_VALUE',
    `{"${form}": …}: expected ${FORMS.get(form)}; to store an object that looks like this, write {"$${form}": …}`,
  )
}

/**
 * Returns `collection`, the map or set that was built from `items`. Throws if it is smaller than `items`, which means
 * that a key or item occurred twice. A map would silently keep only the last value of such a key.
 */
function whole<T extends { readonly size: number }>(
  form: string,
  collection: T,
  items: readonly unknown[],
): T {
  if (collection.size === items.length) return collection
  const noun = form === '$map' ? 'key' : 'item'
  throw new ConcordError('INVALID_VALUE', `{"${form}": …}: duplicate ${noun}`)
}

const isPair = (item: unknown): item is [unknown, unknown] => Array.isArray(item) && item.length === 2

/** `Buffer.from` skips invalid characters, so the test is whether the decoded bytes encode to the same text again. */
const isBase64 = (text: string): boolean => Buffer.from(text, 'base64').toString('base64') === text
