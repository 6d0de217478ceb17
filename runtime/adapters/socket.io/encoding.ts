/**
 * Encodes the messages that Socket.IO servers send each other, and their saved sessions, before they go into the store.
 *
 * A client should receive the same data whichever server it is connected to. The store's own encoding would break this,
 * because it refuses instances of most classes and ignores `toJSON`. So this file does what Socket.IO's parser does: it
 * writes JSON, and keeps binary data in a list beside the JSON.
 */
import { randomUUID } from 'node:crypto'
import { isAnyArrayBuffer } from 'node:util/types'

/**
 * An encoded value. In `json`, each piece of binary data is replaced by a string: `marker`, followed by its index in
 * `buffers`. The marker is a random UUID, so that no string of a user is mistaken for it. It is empty if there are no
 * buffers.
 */
export type Encoded = { readonly json: string; readonly marker: string; readonly buffers: Uint8Array[] }

type Binary = ArrayBufferLike | ArrayBufferView

const isBinary = (value: unknown): value is Binary =>
  typeof value === 'object' && (ArrayBuffer.isView(value) || isAnyArrayBuffer(value))

/**
 * Encodes `value`. Binary data is copied, so later changes to `value` do not affect the result. Throws what
 * `JSON.stringify` throws, for a cycle or a bigint.
 */
export function encode(value: object): Encoded {
  const buffers: Uint8Array[] = []
  let marker = ''
  const replaced = (item: unknown): unknown => {
    if (!isBinary(item)) return item
    const bytes = ArrayBuffer.isView(item)
      ? new Uint8Array(item.buffer, item.byteOffset, item.byteLength)
      : new Uint8Array(item)
    marker ||= randomUUID()
    return `${marker}${buffers.push(Buffer.from(bytes)) - 1}`
  }
  // Reuse the copy of an object. `JSON.stringify` detects a cycle by meeting the same object again, so it would miss
  // the cycle if it got a new copy each time.
  const copies = new Map<object, object>()
  // The replacer sees a value only after its `toJSON`, which turns a Buffer into a list of numbers. So binary data is
  // replaced one level earlier, in a copy of the object or array that contains it.
  const json = JSON.stringify(value, (_name, item: unknown) => {
    if (typeof item !== 'object' || item === null || isBinary(item)) return replaced(item)
    if (!Object.values(item).some(isBinary)) return item
    const copy =
      copies.get(item) ??
      (Array.isArray(item)
        ? item.map(replaced)
        : Object.fromEntries(Object.entries(item).map(([name, child]) => [name, replaced(child)])))
    copies.set(item, copy)
    return copy
  })
  return { json, marker, buffers }
}

/** Reverses `encode`. Binary data of any type comes back as a Buffer. */
export function decode<T>({ json, marker, buffers }: Encoded): T {
  if (buffers.length === 0) return JSON.parse(json) as T
  return JSON.parse(json, (_name, item: unknown) =>
    typeof item === 'string' && item.startsWith(marker)
      ? Buffer.from(buffers[Number(item.slice(marker.length))]!)
      : item,
  ) as T
}

/** The bytes of an encoded value's JSON and buffers, plus an allowance for storing the length of each buffer. */
export const encodedBytes = ({ json, buffers }: Encoded): number =>
  buffers.reduce((sum, { length }) => sum + length + 12, Buffer.byteLength(json))
