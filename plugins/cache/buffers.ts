/** A slice stores a Buffer as a Uint8Array, so an item notes which of the byte arrays in its value were Buffers. */
import { types } from 'node:util'

/** Returns the byte arrays in a value, in the order in which they are encoded. The value must be one that the store can hold. */
function byteArraysIn(value: unknown, found: object[] = []): object[] {
  if (typeof value !== 'object' || value === null) return found
  if (ArrayBuffer.isView(value)) found.push(value)
  else
    for (const part of types.isMap(value) || types.isSet(value) ? value : Object.values(value))
      byteArraysIn(part, found)
  return found
}

/** One letter for each byte array: `b` for a Buffer, else `u`. */
export const byteKindsOf = (value: unknown): string =>
  byteArraysIn(value)
    .map((bytes) => (Buffer.isBuffer(bytes) ? 'b' : 'u'))
    .join('')

/** Turns the byte arrays that `kinds` marks with `b` back into Buffers. Changes the decoded value in place. */
export function restoreBuffers(value: unknown, kinds: string): void {
  if (!kinds.includes('b')) return
  for (const [at, bytes] of byteArraysIn(value).entries())
    if (kinds[at] === 'b') Object.setPrototypeOf(bytes, Buffer.prototype)
}
