/**
 * Encodes what Socket.IO sends as its own parser does: as JSON, with binary data beside it. The store's encoding would refuse
 * class instances, and ignore `toJSON`.
 */
import { randomUUID } from 'node:crypto'
import { isAnyArrayBuffer } from 'node:util/types'

/** In `json`, the string of `marker` and an index stands for that buffer. The marker is random, so no text of a user matches it. */
export type Encoded = { readonly json: string; readonly marker: string; readonly buffers: Uint8Array[] }

type Binary = ArrayBufferLike | ArrayBufferView

const isBinary = (value: unknown): value is Binary =>
  typeof value === 'object' && (ArrayBuffer.isView(value) || isAnyArrayBuffer(value))

/** The result shares nothing with `value`. Throws what `JSON.stringify` throws, for a cycle or a bigint. */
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
  // One copy of each object, by which `JSON.stringify` recognizes a cycle.
  const copies = new Map<object, object>()
  // The replacer gets the result of `toJSON`, which for a Buffer is an array of numbers. So a Buffer is replaced in its parent.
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

/** Binary data of any type arrives as a Buffer. */
export function decode<T>({ json, marker, buffers }: Encoded): T {
  if (buffers.length === 0) return JSON.parse(json) as T
  return JSON.parse(json, (_name, item: unknown) =>
    typeof item === 'string' && item.startsWith(marker)
      ? Buffer.from(buffers[Number(item.slice(marker.length))]!)
      : item,
  ) as T
}

/** An upper bound of the bytes that its JSON and its buffers take in a value of the store. */
export const encodedBytes = ({ json, buffers }: Encoded): number =>
  buffers.reduce((sum, { length }) => sum + length + 12, Buffer.byteLength(json))
