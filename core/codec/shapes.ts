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

/** Writes the size of the encoded names in bytes, and then the names. `names` must come from `Object.keys`. */
export function writeNames(writer: Writer, names: readonly string[]): void {
  const slot = slotOfNames(names)
  const known = byNames[slot]
  if (known !== undefined && sameNames(known.names, names)) {
    writer.varint(known.bytes.length)
    writer.bytes(known.bytes)
    return
  }
  const from = writer.length
  for (let i = 0; i < names.length; i++) writeString(writer, names[i]!)
  const bytes = writer.length - from
  if (bytes <= MAX_CACHED_BYTES) {
    byNames[slot] = makeShape(names, writer.buffer.subarray(from, writer.length))
  }
  // The size is known only now, so it is inserted before the names.
  writer.insertVarint(from, bytes)
}

/** Reads what `writeNames` wrote. Refuses duplicate names, and an order that `Object.keys` could not have returned. */
export function readNames(reader: Reader): Shape {
  const bytes = reader.varint()
  const from = reader.skip(bytes)
  const { buffer } = reader
  const slot = slotOfBytes(buffer, from, bytes)
  const known = byBytes[slot]
  if (known !== undefined && sameBytes(known.bytes, buffer, from, bytes)) return known
  const shape = makeShape(parseNames(buffer, from, from + bytes), buffer.subarray(from, from + bytes))
  if (bytes <= MAX_CACHED_BYTES) byBytes[slot] = shape
  return shape
}

/**
 * Decodes the names, and checks them by giving them to a trial object. `Object.keys` lists each name once, and lists
 * array indexes such as '1' first. So it returns a different list for `['a', 'a']` or `['a', '1']`, which are refused.
 */
function parseNames(buffer: Buffer, from: number, to: number): readonly string[] {
  const reader = new Reader(buffer, from, to)
  const template: Record<string, unknown> = {}
  const names: string[] = []
  while (reader.offset < to) {
    const at = reader.offset
    const name = readScalar(reader, reader.u8())
    if (typeof name !== 'string') throw new MalformedError('expected a field name', at)
    if (isPlain(name)) template[name] = null
    else define(template, name, null)
    names.push(name)
  }
  const own = Object.keys(template)
  if (!sameNames(own, names))
    throw new MalformedError('expected field names in the order that an object keeps', from)
  return own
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

function sameBytes(known: Uint8Array, buffer: Buffer, from: number, bytes: number): boolean {
  if (known.length !== bytes) return false
  for (let i = 0; i < bytes; i++) if (known[i] !== buffer[from + i]) return false
  return true
}
