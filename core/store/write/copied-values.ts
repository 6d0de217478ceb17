/** Copies the caller's values as the store would return them, so that later changes to the originals have no effect. */
import { nameKeyIn } from '../../base/key-in-error.ts'
import { Writer } from '../../codec/bytes.ts'
import { decodeValue, encodeValue } from '../../codec/index.ts'
import type { Write } from '../../api/hook-events.ts'

export function copyOf(value: unknown): unknown {
  return decodeValue(encoded(value))
}

/** The writes with copied values, and the encoded size of these values. */
export function copyWrites(writes: readonly Write[]): {
  readonly own: readonly Write[]
  readonly bytes: number
} {
  let bytes = 0
  const own = writes.map((write) => {
    if (write.op !== 'put') return write
    const copy = encodedFor(write)
    bytes += copy.length
    return { ...write, value: decodeValue(copy) }
  })
  return { own, bytes }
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
