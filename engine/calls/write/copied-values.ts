/** Copies and fingerprints of the caller's arguments, which the caller may change while its call waits. */
import { createHash } from 'node:crypto'
import { nameKeyIn } from '../../../core/base/arguments.ts'
import { Writer } from '../../../core/codec/bytes.ts'
import { decodeValue, encodeValue } from '../../../core/codec/index.ts'
import type { Write } from '../../../core/api/hook-events.ts'
import type { Call } from '../call-options.ts'

/** A copy of the value, as the store would return it. */
export function copyOf(value: unknown): unknown {
  return decodeValue(encoded(value))
}

/** The writes with copied values, and the encoded size of these values. */
export function copyWrites(writes: readonly Write[]): {
  readonly own: readonly Write[]
  readonly bytes: number
} {
  let bytes = 0
  const copies = writes.map((write) => {
    if (write.op !== 'put') return write
    const copy = encodedFor(write)
    bytes += copy.length
    return { ...write, value: decodeValue(copy) }
  })
  return { own: copies, bytes }
}

function encodedFor({ key, value }: Write & { readonly op: 'put' }): Uint8Array {
  try {
    return encoded(value)
  } catch (error) {
    throw nameKeyIn(error, key)
  }
}

function encoded(value: unknown): Uint8Array {
  const writer = new Writer(256)
  writer.keepsBuffers = true
  encodeValue(writer, value)
  return writer.take()
}

/**
 * A hash of the caller's arguments, which distinguishes calls with the same request id if their commands do not. Undefined for
 * a call without a request id.
 */
export function fingerprintOf(call: Call, args: unknown): string | undefined {
  if (call.requestId === undefined) return undefined
  const writer = new Writer(256)
  encodeValue(writer, args)
  return createHash('sha256').update(writer.take()).digest('base64url')
}
