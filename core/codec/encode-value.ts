/**
 * Encodes values, in one pass.
 *
 * A value that could not be decoded to a deeply equal copy is refused; the error names the path to the cause, which
 * is collected while the recursion returns. The bytes depend only on the value: the encodings of two equal values
 * differ at most in the order of their fields. Getters run once each, and their results are stored.
 */
import { assert } from '../base/assert.ts'
import { OutgrownError } from './bytes.ts'
import type { Writer } from './bytes.ts'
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
import { writeBigint, writeNumber, writeString } from './scalars.ts'
import { bodyBytes, Packed, writeScalar, writeStored } from './stored.ts'
import { quote } from '../base/quote.ts'

/**
 * Writes the envelope of a value. `maxBytes` limits its body, uncompressed. A `Packed` is written unchanged.
 *
 * Throws, and leaves the writer unchanged (not applied, not retryable): `INVALID_VALUE`, which names the path of the
 * part that cannot be stored (`undefined` as the whole value, functions, symbols and symbol keys, instances of
 * classes, holes in arrays, cycles, more than 64 nested containers); `VALUE_TOO_LARGE` above `maxBytes`.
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
 * Writes a container that holds values of the store, such as a batch of changes, for another process: it may be larger
 * and deeper than any value, and is never stored. Throws like `encodeValue`.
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

/** One array, object, map, set, date or array of bytes, at nesting level `depth`. */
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
      writer.u8(TAG_DATE)
      writeNumber(writer, (value as Date).getTime())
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
 * A stored value inside a result. Its bytes are copied as they are, unless it could exceed the maximum depth here, or the
 * receiver cannot read a `Buffer`: then it is decoded and encoded again.
 */
function writePacked(writer: Writer, value: Packed, depth: number, limit: number): void {
  if (depth <= 1 && writer.keepsBuffers) writer.bytes(bodyOf(value))
  else writeAny(writer, openStored(value), depth - 1, limit)
}

function writeObject(writer: Writer, value: Record<string, unknown>, depth: number, limit: number): void {
  let name: string | undefined
  try {
    const names = Object.keys(value)
    const symbols = Object.getOwnPropertySymbols(value)
    if (symbols.length > 0) checkSymbols(value, symbols)
    writer.u8(TAG_OBJECT)
    writeNames(writer, names)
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
    writer.u8(TAG_ARRAY)
    writer.varint(length)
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

function writeBytes(writer: Writer, value: Uint8Array, limit: number): void {
  if (writer.length + value.length > limit) throw new TooLarge()
  const isBuffer = Buffer.isBuffer(value)
  if (isBuffer) writer.metBuffer = true
  writer.u8(isBuffer && writer.keepsBuffers ? TAG_BUFFER : TAG_BYTES)
  writer.varint(value.length)
  writer.bytes(value)
}

function writeMap(writer: Writer, value: ReadonlyMap<unknown, unknown>, depth: number, limit: number): void {
  let step = ''
  let left = value.size
  try {
    writer.u8(TAG_MAP)
    writer.varint(left)
    for (const [key, item] of value) {
      if (left-- === 0) break
      step = `.<key ${value.size - left - 1}>`
      writeAny(writer, key, depth, limit)
      step = typeof key === 'string' ? `.get(${quote(key)})` : `.<value ${value.size - left - 1}>`
      writeAny(writer, item, depth, limit)
    }
    if (left !== 0) throw new Refusal(CHANGED)
  } catch (error) {
    throw withStep(error, value, step)
  }
}

function writeSet(writer: Writer, value: ReadonlySet<unknown>, depth: number, limit: number): void {
  let left = value.size
  try {
    writer.u8(TAG_SET)
    writer.varint(left)
    for (const item of value) {
      if (left-- === 0) break
      writeAny(writer, item, depth, limit)
    }
    if (left !== 0) throw new Refusal(CHANGED)
  } catch (error) {
    throw withStep(error, value, `.<item ${value.size - left - 1}>`)
  }
}

function checkSize(writer: Writer, limit: number): void {
  if (writer.length > limit) throw new TooLarge()
}

// ------------------------------------------------------------------------------------------- refusals

const TOO_DEEP = `more than ${MAX_DEPTH} nested containers cannot be stored`
const CHANGED = 'a getter has changed this container while it was being stored'

class TooLarge extends Error {}

/** Why a value cannot be stored; collects the path to the cause, innermost first. */
class Refusal extends Error {
  readonly steps: string[] = []
  readonly ancestors: object[]

  constructor(problem: string, at?: object, cause?: unknown) {
    super(problem, { cause })
    this.ancestors = at === undefined ? [] : [at]
  }
}

/** The error to throw from a container, when storing its content at `step` has thrown `error`. */
function withStep(error: unknown, container: object, step: string): Error {
  if (error instanceof TooLarge || error instanceof OutgrownError) return error
  const refusal = error instanceof Refusal ? error : new Refusal('reading it throws', undefined, error)
  refusal.steps.push(step)
  refusal.ancestors.push(container)
  return refusal
}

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
