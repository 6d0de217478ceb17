/**
 * Writes and reads the field names of objects, and avoids encoding and decoding the same names again and again.
 *
 * A "shape" is the list of an object's field names, in order. For example, `{ id: 1, name: 'Ada' }` has the shape
 * `['id', 'name']`. Most objects in a store have one of a few shapes. An object's names are written together, before
 * its values. So a known shape can be written with one copy of bytes, and recognized with one comparison of bytes.
 *
 * Two caches remember shapes: `byNames` for writing, and `byBytes` for reading. Each is an array of fixed size, in
 * which a cheap hash picks the slot. A new shape replaces the one in its slot. A cached shape is compared in full
 * before it is used, so the caches affect the speed, but never the result.
 */
import { MalformedError, Reader, type Writer } from './bytes.ts'
import { codeUnitAt } from './code-units.ts'
import { readScalar, writeString } from './scalars.ts'

const SLOTS = 512
/** Shapes with more bytes than this are not cached. They mostly belong to objects used as maps, and occur only once. */
const MAX_CACHED_BYTES = 512
/** `slotOfBytes` hashes at most this many bytes of a shape. */
const SAMPLES = 16

export interface Shape {
  readonly names: readonly string[]
  /** The names, encoded. */
  readonly bytes: Uint8Array
  /**
   * True if none of the names exists on `Object.prototype`, so that the fields can be created by assignment. A name
   * such as `__proto__` needs `define`, because assigning to it would change the prototype.
   */
  readonly plain: boolean
}

const byNames = Array.from<Shape | undefined>({ length: SLOTS })
const byBytes = Array.from<Shape | undefined>({ length: SLOTS })

/**
 * Writes the size of the encoded names in bytes, and then the names. `listed` must come from `Object.keys`. Returns the
 * names as they were written, which is in the order of a plain object, even if a proxy has listed them otherwise.
 */
export function writeNames(writer: Writer, listed: readonly string[]): readonly string[] {
  const cachedShape = byNames[slotOfNames(listed)]
  if (cachedShape !== undefined && sameNames(cachedShape.names, listed)) {
    writer.varint(cachedShape.bytes.length)
    writer.bytes(cachedShape.bytes)
    return listed
  }
  const names = mayBeOutOfOrder(listed) ? inPlainOrder(listed) : listed
  const from = writer.length
  for (let i = 0; i < names.length; i++) writeString(writer, names[i]!)
  const bytes = writer.length - from
  if (bytes <= MAX_CACHED_BYTES) {
    byNames[slotOfNames(names)] = makeShape(names, writer.buffer.subarray(from, writer.length))
  }
  // The size is known only now, so it is inserted before the names.
  writer.insertVarint(from, bytes)
  return names
}

/** Reads what `writeNames` wrote. Refuses duplicate names. An order that no plain object has is irregular. */
export function readNames(reader: Reader): Shape {
  const bytes = reader.varint()
  const from = reader.skip(bytes)
  const { buffer } = reader
  const slot = slotOfBytes(buffer, from, bytes)
  const cachedShape = byBytes[slot]
  if (cachedShape !== undefined && sameBytes(cachedShape.bytes, buffer, from, bytes)) return cachedShape
  const names = parseNames(new Reader(buffer, from, from + bytes))
  const ordered = inPlainOrder(names)
  if (ordered.length < names.length) throw new MalformedError('a duplicate field', from)
  const encoded = buffer.subarray(from, from + bytes)
  if (!sameNames(ordered, names)) {
    // This shape is not cached, because a strict reader would then accept it.
    reader.irregular('expected field names in the order that an object keeps')
    return makeShape(names, encoded)
  }
  const shape = makeShape(ordered, encoded)
  if (bytes <= MAX_CACHED_BYTES) byBytes[slot] = shape
  return shape
}

function parseNames(reader: Reader): readonly string[] {
  const names: string[] = []
  while (reader.remaining > 0) {
    const at = reader.offset
    const name = readScalar(reader, reader.u8())
    if (typeof name !== 'string') throw new MalformedError('expected a field name', at)
    names.push(name)
  }
  return names
}

/** Lists the names as a plain object does: each name once, and array indexes such as '1' first, in ascending order. */
function inPlainOrder(names: readonly string[]): readonly string[] {
  const template: Record<string, unknown> = {}
  for (const name of names) {
    if (isPlain(name)) template[name] = null
    else define(template, name, null)
  }
  return Object.keys(template)
}

/** A quick test that saves most calls of `inPlainOrder`. It is never false if an array index is out of place. */
function mayBeOutOfOrder(names: readonly string[]): boolean {
  let previous = -1
  for (let i = 0; i < names.length; i++) {
    const number = wholeNumberIn(names[i]!)
    if (number < previous) return true
    previous = number
  }
  return false
}

/** Returns Infinity, which sorts last, if the name has anything but digits, or has a leading zero. */
function wholeNumberIn(name: string): number {
  const { length } = name
  let number = length === 0 ? Infinity : 0
  for (let i = 0; i < length; i++) {
    const digit = codeUnitAt(name, i) - 0x30
    if (digit < 0 || digit > 9 || (i > 0 && number === 0)) return Infinity
    number = number * 10 + digit
  }
  return number
}

function makeShape(names: readonly string[], bytes: Uint8Array): Shape {
  return { names, bytes: new Uint8Array(bytes), plain: names.every(isPlain) }
}

function isPlain(name: string): boolean {
  return !(name in Object.prototype)
}

/** Creates a field of any name, including `__proto__` and `constructor`. */
export function define(object: object, name: string, value: unknown): void {
  Object.defineProperty(object, name, { value, writable: true, enumerable: true, configurable: true })
}

/**
 * Picks a slot of `byNames`. For speed, it hashes only the number of names, and each name's length and middle
 * character.
 */
function slotOfNames(names: readonly string[]): number {
  let hash = names.length
  for (let i = 0; i < names.length; i++) {
    const name = names[i]!
    hash = Math.imul(hash, 31) + name.length
    if (name !== '') hash = Math.imul(hash, 31) + codeUnitAt(name, name.length >> 1)
  }
  return (hash ^ (hash >>> 9)) & (SLOTS - 1)
}

/** Picks a slot of `byBytes`. For speed, it hashes only the size and a sample of evenly spaced bytes. */
function slotOfBytes(buffer: Buffer, from: number, bytes: number): number {
  const step = Math.floor(bytes / SAMPLES) + 1
  let hash = bytes
  for (let i = from; i < from + bytes; i += step) hash = Math.imul(hash, 31) + buffer[i]!
  return (hash ^ (hash >>> 9)) & (SLOTS - 1)
}

function sameNames(a: readonly string[], b: readonly string[]): boolean {
  if (a.length !== b.length) return false
  for (let i = 0; i < a.length; i++) if (a[i] !== b[i]) return false
  return true
}

function sameBytes(shapeBytes: Uint8Array, buffer: Buffer, from: number, bytes: number): boolean {
  if (shapeBytes.length !== bytes) return false
  for (let i = 0; i < bytes; i++) if (shapeBytes[i] !== buffer[from + i]) return false
  return true
}
