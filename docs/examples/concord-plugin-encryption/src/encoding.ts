// Values as bytes, in the store's own encoding: it has all of the store's types, refuses the same values, and unlike that
// of `node:v8` can be read after a return to an older Node.js.
import { isMap, isSet, isUint8Array } from 'node:util/types'
import { deflateSync } from 'node:zlib'
import { encodeBody, openCompressed } from 'concord-kv/plugin'

function byteArraysIn(value: unknown, found: Uint8Array[] = []): Uint8Array[] {
  if (isUint8Array(value)) found.push(value)
  else if (typeof value === 'object' && value !== null)
    for (const item of isMap(value) || isSet(value) ? value : Object.values(value)) byteArraysIn(item, found)
  return found
}

/** The size of the body, the body, and for each byte array in the value whether it is a Buffer, which the body omits. */
export function encode(value: unknown): Buffer {
  const body = encodeBody(value)
  const size = Buffer.alloc(4)
  size.writeUInt32BE(body.length)
  return Buffer.concat([
    size,
    body,
    Uint8Array.from(byteArraysIn(value), (one) => Number(Buffer.isBuffer(one))),
  ])
}

export function decode(bytes: Buffer): unknown {
  const size = bytes.readUInt32BE()
  // Plugins can decode only a compressed body. Level 0 adds the frame without compressing.
  const framed = deflateSync(bytes.subarray(4, 4 + size), { level: 0, memLevel: 1 })
  const value = openCompressed('zlib', framed, size)
  const isBuffer = bytes.subarray(4 + size)
  if (isBuffer.includes(1))
    byteArraysIn(value).forEach((one, at) => isBuffer[at] && Object.setPrototypeOf(one, Buffer.prototype))
  return value
}
