/**
 * Turns a JavaScript value into the bytes that Concord stores and sends. decode-value.ts does the reverse.
 *
 * An encoded value is called an envelope. It begins with one byte that tells a scalar (null, a boolean, a number, a
 * bigint or a string) from a container (an object, array, map, set, date or byte array). For a container, a length
 * follows. The rest is the body, in which each value begins with a tag, a byte that tells its type. A `Packed` is an
 * object that holds an envelope, and so stands for a value that is encoded already. docs/internals/value-format.md
 * gives the details.
 *
 * A value is refused if the format cannot represent one of its parts, such as a function. The error names the path to
 * the cause, such as "value.users[2].save". To keep the normal case fast, that path is built only after a failure: a
 * `Refusal` is thrown, and each container on the way up adds its step.
 *
 * The value is validated and written in one pass, so a getter cannot give one result for the check and another for
 * storing. Fields, and the items of maps and sets, keep their order. So two equal values can have different encodings.
 * Whatever is accepted must be decodable, even if a proxy, a getter or an overridden method gives impossible answers.
 *
 * In the functions that take a writer, `limit` is the highest `writer.length` that is allowed while the body is
 * written. `depth` counts nested containers, and is 1 for the outermost container of a value.
 */
import { assert } from '../base/assert.ts'
import { OutgrownError, type Writer } from './bytes.ts'
import { ConcordError } from '../errors.ts'
import { bodyOf, openStored } from './decode-value.ts'
import {
  MAX_DEPTH,
  MAX_VALUE_BYTES,
  PACKED,
  RECORD_DEPTH,
  SCALAR,
  TAG_ARRAY,
  TAG_BUFFER,
  TAG_BYTES,
  TAG_DATE,
  TAG_MAP,
  TAG_OBJECT,
  TAG_SET,
  TAG_UNDEFINED,
} from './format.ts'
import { type Kind, kindOf, symbolWithData, unsupportedValueReason } from './kinds.ts'
import { writeNames } from './shapes.ts'
import { isTime, writeBigint, writeNumber, writeString } from './scalars.ts'
import { bodyBytes, Packed, writeScalar, writeStored } from './stored.ts'
import { quote } from '../base/quote.ts'

/**
 * Writes the envelope of a value. `maxBytes` limits the size of its body before compression. If `value` is a `Packed`,
 * it is written unchanged. After one of the following errors, the writer's message is as it was before.
 *
 * @throws `INVALID_VALUE` - a part cannot be stored, and the error names its path. This applies to `undefined` as the
 *   whole value, functions, symbols and symbol keys, instances of classes, holes in arrays, cycles, and more than 64
 *   nested containers.
 * @throws `VALUE_TOO_LARGE` - the body exceeds `maxBytes`.
 */
export function encodeValue(writer: Writer, value: unknown, maxBytes = MAX_VALUE_BYTES): void {
  const start = writer.length
  const limit = start + 1 + Math.min(maxBytes, MAX_VALUE_BYTES)
  if (typeof value === 'string') {
    if (start + 1 + value.length > limit) throw tooLarge(limit - start - 1)
    writer.u8(SCALAR)
    writeString(writer, value)
  } else if (typeof value === 'object' && value !== null) {
    if (value instanceof Packed) {
      if (bodyBytes(value) > maxBytes) throw tooLarge(maxBytes)
      writeStored(writer, value)
      return
    }
    encodeContainer(writer, value, limit)
    return
  } else if (value === undefined || typeof value === 'function' || typeof value === 'symbol') {
    const advice = value === undefined ? '; use null, or delete the key' : ''
    throw invalid('value', unsupportedValueReason(value) + advice)
  } else {
    writer.u8(SCALAR)
    writeScalar(writer, value as number | boolean | bigint | null)
  }
  if (writer.length > limit) {
    writer.truncate(start)
    throw tooLarge(limit - start - 1)
  }
}

/**
 * Writes a record, which is a container that carries values of the store to another process, such as a batch of
 * changes. A record is never stored, and may be larger and deeper than any value. Its depth starts below 0, so that the
 * values inside can still have their full depth. Throws like `encodeValue`.
 */
export function encodeRecord(writer: Writer, record: object, maxBytes: number): void {
  encodeContainer(writer, record, writer.length + 1 + maxBytes, 1 - RECORD_DEPTH)
}

function encodeContainer(writer: Writer, value: object, limit: number, depth = 1): void {
  assert(!writer.busy, 'a getter of a value being encoded uses the same writer')
  const start = writer.length
  writer.busy = true
  try {
    writer.u8(PACKED)
    writeContainer(writer, value, depth, limit)
    checkSize(writer, limit)
    writer.insertVarint(start + 1, writer.length - start - 1)
  } catch (error) {
    writer.truncate(start)
    if (error instanceof TooLarge) throw tooLarge(limit - start - 1)
    if (error instanceof Refusal) throw toCallerError(error)
    throw error
  } finally {
    writer.busy = false
  }
}

function writeAny(writer: Writer, value: unknown, depth: number, limit: number): void {
  switch (typeof value) {
    case 'string':
      if (writer.length + value.length > limit) throw new TooLarge()
      writeString(writer, value)
      break
    case 'number':
      writeNumber(writer, value)
      break
    case 'boolean':
      writeScalar(writer, value)
      break
    case 'undefined':
      writer.u8(TAG_UNDEFINED)
      break
    case 'bigint':
      writeBigint(writer, value)
      break
    case 'object':
      if (value === null) writeScalar(writer, value)
      else writeContainer(writer, value, depth + 1, limit)
      break
    default:
      throw new Refusal(unsupportedValueReason(value))
  }
  checkSize(writer, limit)
}

/** Writes the tag and the content of one container, whose nesting level is `depth`. */
function writeContainer(writer: Writer, value: object, depth: number, limit: number): void {
  const kind: Kind | undefined = kindOf(value)
  if (depth > MAX_DEPTH && kind !== 'date' && kind !== 'bytes') throw new Refusal(TOO_DEEP, value)
  switch (kind) {
    case 'object':
      writeObject(writer, value as Record<string, unknown>, depth, limit)
      break
    case 'array':
      writeArray(writer, value as unknown[], depth, limit)
      break
    case 'date':
      writeDate(writer, value as Date)
      break
    case 'bytes':
      writeBytes(writer, value as Uint8Array, limit)
      break
    case 'map':
      writeMap(writer, value as Map<unknown, unknown>, depth, limit)
      break
    case 'set':
      writeSet(writer, value as Set<unknown>, depth, limit)
      break
    default:
      // Not `instanceof`: a proxy may have an endless chain of prototypes.
      if (Object.getPrototypeOf(value) !== Packed.prototype) throw new Refusal(unsupportedValueReason(value))
      writePacked(writer, value as Packed, depth, limit)
  }
}

/**
 * Writes an already encoded value inside a container, such as a stored value in the result of a read. Normally its body
 * is copied without being decoded.
 *
 * In two cases it is decoded and encoded again. At a depth above 1, the value's own nesting could exceed the maximum,
 * which has to be checked. And without `writer.keepsBuffers`, the tag for a `Buffer` has to be replaced.
 */
function writePacked(writer: Writer, value: Packed, depth: number, limit: number): void {
  if (depth <= 1 && writer.keepsBuffers) writer.bytes(bodyOf(value))
  else writeAny(writer, openStored(value), depth - 1, limit)
}

function writeObject(writer: Writer, value: Record<string, unknown>, depth: number, limit: number): void {
  let name: string | undefined
  try {
    const listed = Object.keys(value)
    const symbols = Object.getOwnPropertySymbols(value)
    if (symbols.length > 0) checkSymbols(value, symbols)
    writer.u8(TAG_OBJECT)
    const names = writeNames(writer, listed)
    for (let i = 0; i < names.length; i++) {
      name = names[i]!
      writeAny(writer, value[name], depth, limit)
    }
  } catch (error) {
    throw withStep(error, value, name === undefined ? '' : stepTo(name))
  }
}

function checkSymbols(value: object, symbols: readonly symbol[]): void {
  const symbol = symbolWithData(value, symbols)
  if (symbol === undefined) return
  throw new Refusal(`symbol keys cannot be stored; found Symbol(${quote(symbol.description ?? '')})`)
}

function writeArray(writer: Writer, value: readonly unknown[], depth: number, limit: number): void {
  let i = 0
  try {
    const { length } = value
    writeCount(writer, TAG_ARRAY, length)
    for (; i < length; i++) {
      const item = value[i]
      if (item === undefined && !Object.hasOwn(value, i))
        throw new Refusal('a hole in an array cannot be stored')
      writeAny(writer, item, depth, limit)
    }
  } catch (error) {
    throw withStep(error, value, `[${i}]`)
  }
}

function writeDate(writer: Writer, value: Date): void {
  const time = value.getTime()
  if (!isTime(time)) throw new Refusal('its getTime() must return a time in whole milliseconds')
  writer.u8(TAG_DATE)
  writeNumber(writer, time)
}

function writeBytes(writer: Writer, value: Uint8Array, limit: number): void {
  const isBuffer = Buffer.isBuffer(value)
  const length = realLength.call(value)
  if (writer.length + length > limit) throw new TooLarge()
  if (isBuffer) writer.metBuffer = true
  writer.u8(isBuffer && writer.keepsBuffers ? TAG_BUFFER : TAG_BYTES)
  writer.varint(length)
  writer.bytes(value, length)
}

/** The getter of `length` that a subclass cannot override. Too large a length would store bytes of other messages. */
const { get: realLength } = Object.getOwnPropertyDescriptor(
  Object.getPrototypeOf(Uint8Array.prototype),
  'length',
) as { get: (this: Uint8Array) => number }

function writeMap(writer: Writer, value: ReadonlyMap<unknown, unknown>, depth: number, limit: number): void {
  const { size } = value
  const writtenKeys = new Set<unknown>()
  let count = 0
  let key: unknown
  let isAtKey = true
  try {
    writeCount(writer, TAG_MAP, size)
    for (const entry of value) {
      if (count === size) throw new Refusal(CHANGED)
      key = entry[0]
      checkKey(key, writtenKeys)
      writeAny(writer, key, depth, limit)
      isAtKey = false
      writeAny(writer, entry[1], depth, limit)
      isAtKey = true
      count++
    }
    if (count !== size) throw new Refusal(CHANGED)
  } catch (error) {
    if (isAtKey) throw withStep(error, value, `.<key ${count}>`)
    throw withStep(error, value, typeof key === 'string' ? `.get(${quote(key)})` : `.<value ${count}>`)
  }
}

function writeSet(writer: Writer, value: ReadonlySet<unknown>, depth: number, limit: number): void {
  const { size } = value
  let count = 0
  try {
    const writtenItems = mayRepeatItems(value) ? new Set<unknown>() : undefined
    writeCount(writer, TAG_SET, size)
    for (const item of value) {
      if (count === size) throw new Refusal(CHANGED)
      if (writtenItems !== undefined) checkKey(item, writtenItems)
      writeAny(writer, item, depth, limit)
      count++
    }
    if (count !== size) throw new Refusal(CHANGED)
  } catch (error) {
    throw withStep(error, value, `.<item ${count}>`)
  }
}

/** Whether code of the application can run while the set is written. Most sets can do without the slow `checkKey`. */
function mayRepeatItems(value: ReadonlySet<unknown>): boolean {
  if (Object.getPrototypeOf(value) !== Set.prototype || Object.hasOwn(value, Symbol.iterator)) return true
  for (const item of value) if (typeof item === 'object') return true
  return false
}

/**
 * Refuses a key that no map or set can list next. It can come from an overridden iterator, or from a getter that
 * deletes a written key and adds it again. An object needs no check, because each one is decoded to a new object.
 */
function checkKey(key: unknown, writtenKeys: Set<unknown>): void {
  if (typeof key === 'object' && key !== null) return
  const { size } = writtenKeys
  if (writtenKeys.add(key).size === size || Object.is(key, -0)) throw new Refusal(CHANGED)
}

/** Begins an array, map or set. The count is checked, because a proxy or an overridden `size` can give anything. */
function writeCount(writer: Writer, tag: number, count: number): void {
  if (!Number.isSafeInteger(count) || count < 0)
    throw new Refusal('its length or size must be a whole number')
  writer.u8(tag)
  writer.varint(count)
}

function checkSize(writer: Writer, limit: number): void {
  if (writer.length > limit) throw new TooLarge()
}

// ------------------------------------------------------------------------------------------- refusals

const TOO_DEEP = `more than ${MAX_DEPTH} nested containers cannot be stored`
const CHANGED = 'a getter has changed this container while it was being stored, or its iterator is faulty'

class TooLarge extends Error {}

/**
 * Says why a value cannot be stored. While it is thrown up through the recursion, it collects the steps of the path to
 * the cause, and the containers on that path. Both lists begin with the innermost.
 */
class Refusal extends Error {
  readonly steps: string[] = []
  readonly ancestors: object[]

  constructor(problem: string, at?: object, cause?: unknown) {
    super(problem, { cause })
    this.ancestors = at === undefined ? [] : [at]
  }
}

/**
 * Returns the error that a container rethrows after writing one of its parts has thrown `error`. Adds `step`, such as
 * ".name" or "[3]", to the path. An error about size passes unchanged. Any other error that is not a `Refusal`, such as
 * that of a getter, is wrapped in one.
 */
function withStep(error: unknown, container: object, step: string): Error {
  if (error instanceof TooLarge || error instanceof OutgrownError) return error
  const refusal = error instanceof Refusal ? error : new Refusal('reading it throws', undefined, error)
  refusal.steps.push(step)
  refusal.ancestors.push(container)
  return refusal
}

/**
 * Turns a `Refusal` into `INVALID_VALUE`. The encoder does not look for cycles, so a cycle first shows as too deep a
 * nesting. It is recognized here, by a container that occurs twice on the path.
 */
function toCallerError(refusal: Refusal): ConcordError {
  const { steps, ancestors, cause } = refusal
  steps.reverse()
  ancestors.reverse()
  const again = ancestors.findIndex((ancestor, i) => ancestors.indexOf(ancestor) < i)
  if (refusal.message === TOO_DEEP && again >= 0) {
    const first = pathOf(steps.slice(0, ancestors.indexOf(ancestors[again]!)))
    return invalid(pathOf(steps.slice(0, again)), `a cycle, back to ${first}, cannot be stored`)
  }
  return invalid(pathOf(steps), refusal.message, cause)
}

function pathOf(steps: readonly string[]): string {
  return `value${steps.join('')}`
}

function stepTo(name: string): string {
  return /^[A-Za-z_$][\w$]{0,63}$/.test(name) ? `.${name}` : `[${quote(name)}]`
}

function invalid(path: string, problem: string, cause?: unknown): ConcordError {
  return new ConcordError('INVALID_VALUE', `${path}: ${problem}`, { cause, details: { path } })
}

function tooLarge(limit: number): ConcordError {
  return new ConcordError('VALUE_TOO_LARGE', `the value takes more than ${limit} bytes encoded`, {
    details: { maxBytes: limit },
  })
}
