/** Converts and copies the values that libraries return, such as proxies of plain objects, and rows in a subclass of `Array`. */
import { types } from 'node:util'
import { MAX_WALKED_DEPTH } from '../../../engine/helpers/to-array.ts'

/** Converts an array of a subclass to a plain array, as a node does. A client could not encode it otherwise. */
export const storable = (value: unknown): unknown =>
  Array.isArray(value) && Object.getPrototypeOf(value) !== Array.prototype ? Array.from(value) : value

/** A deep copy with plain objects and arrays. Unlike `structuredClone`, it takes proxies, and keeps Buffers. */
export function copyOf(value: unknown, copies = new Map<object, unknown>(), depth = 0): unknown {
  if (typeof value !== 'object' || value === null || depth > MAX_WALKED_DEPTH) return value
  if (copies.has(value)) return copies.get(value)
  if (Buffer.isBuffer(value)) return Buffer.from(value)
  if (types.isUint8Array(value)) return new Uint8Array(value)
  if (types.isDate(value)) return new Date(value.getTime())
  // In an outage no node has checked the value, so it may contain itself, or be nested too deeply.
  copies.set(value, value)
  const copy = containerLike(value, (part) => copyOf(part, copies, depth + 1))
  copies.set(value, copy)
  return copy
}

function containerLike(value: object, copy: (part: unknown) => unknown): unknown {
  if (Array.isArray(value)) return Array.from(value, copy)
  if (types.isSet(value)) return new Set(Array.from(value, copy))
  if (types.isMap(value)) return new Map(Array.from(value, ([key, part]) => [copy(key), copy(part)]))
  return Object.fromEntries(Object.entries(value).map(([key, part]) => [key, copy(part)]))
}
