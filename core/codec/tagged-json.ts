/**
 * Converts values to JSON and back. A value that JSON cannot express is an object with one field that begins with
 * `$`:
 *
 *   {"$date":"2026-01-31T12:00:00.000Z"}   {"$bigint":"123"}      {"$bytes":"aGVsbG8="}
 *   {"$map":[[key, value], …]}             {"$set":[…]}           {"$number":"NaN" | "Infinity" | "-Infinity" | "-0"}
 *   {"$undefined":true}                    a field whose value is undefined
 *
 * A stored object that looks like one of these gets an additional `$`, which reading removes.
 */
import { isDate, isMap, isSet, isUint8Array } from 'node:util/types'
import { ConcordError } from '../errors.ts'
import { openStored } from './decode-value.ts'
import { bigintIn, bigintText } from './bigint-text.ts'
import { dateIn } from './iso-date.ts'
import { jsonHint } from './json-mistake.ts'
import { duplicateIn, tooDeepIn } from './json-text.ts'
import { Packed } from './stored.ts'

/** Each form with the content that it expects. */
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
 * Returns a value that `JSON.stringify` writes unchanged.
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
  // Decoded only while it is written, so that the values of a page are not all on the heap at once.
  if (value instanceof Packed) return { toJSON: () => toJson(openStored(value)) }
  const form = formIn(value)
  return form === undefined ? eachField(value, toJson) : { [`$${form}`]: toJson(Object.values(value)[0]) }
}

/** The name of the only field, if that is a form. */
function formIn(value: object): string | undefined {
  const keys = Object.keys(value)
  return keys.length === 1 && isForm(keys[0]!) ? keys[0] : undefined
}

const isForm = (key: string): boolean => FORMS.has(key.replace(/^\$+/, '$'))

/** Returns the same array if no item changes: most values need no conversion, and copying them would take most of the time. */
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
  const given = value as Readonly<Record<string, unknown>>
  let changed: (readonly [string, unknown])[] | undefined
  for (let at = 0; at < keys.length; at++) {
    const key = keys[at]!
    const item = convert(given[key])
    if (changed === undefined && item !== given[key])
      changed = keys.slice(0, at).map((before) => [before, given[before]])
    changed?.push([key, item])
  }
  // fromEntries makes a field of a key named __proto__.
  return changed === undefined ? value : Object.fromEntries(changed)
}

/** @throws `INVALID_VALUE` - as `readJson`, or an invalid form. */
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
 * more than 200 levels.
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
    const why = withoutText(error as Error)
    throw new ConcordError('INVALID_VALUE', `invalid JSON: ${why}${hint === '' ? '' : `.${hint}`}`)
  }
}

/** The message of the parser without the text that it quotes, which may be secret. */
const withoutText = ({ message }: Error): string =>
  message.replace(/, (\.{3})?".*$/s, '').replace(/^".*$/s, 'not a value')

/** Up to 15 digits without an exponent are always exact, so most texts need no check of each number. */
const MAY_BE_INEXACT = /\d{16}|\d[eE]/

/** An id with more digits than a number represents exactly must not silently become another id. */
function exactNumbers(
  this: unknown,
  _key: string,
  value: unknown,
  context?: { readonly source?: string },
): unknown {
  if (typeof value !== 'number' || Number.isSafeInteger(value)) return value
  const source = context?.source ?? ''
  // If JSON.stringify writes the same digits, the number is exact; otherwise digits were lost.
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

/** Refuses duplicate keys: all their values but the last would be lost. */
function whole<T extends { readonly size: number }>(form: string, made: T, items: readonly unknown[]): T {
  if (made.size === items.length) return made
  const what = form === '$map' ? 'key' : 'item'
  throw new ConcordError('INVALID_VALUE', `{"${form}": …}: duplicate ${what}`)
}

const isPair = (item: unknown): item is [unknown, unknown] => Array.isArray(item) && item.length === 2

const isBase64 = (text: string): boolean => Buffer.from(text, 'base64').toString('base64') === text
