/** Values as compressors see them: encodings without the envelope, and values from compressed encodings. */
import { Writer } from './bytes.ts'
import { type Compression, packCompressed, valueBody } from './compressed.ts'
import { openStored } from './decode-value.ts'
import { encodeValue } from './encode-value.ts'

const SCRATCH_BYTES = 64 * 1024
/** Small values are encoded here and copied: a new writer would allocate a whole slab for each. */
let scratch = new Writer()

/**
 * Encodes a value into a new buffer, in the form that a compressor receives.
 *
 * @throws `INVALID_VALUE`, and `VALUE_TOO_LARGE` above 16 MiB, like a write.
 */
export function encodeBody(value: unknown): Uint8Array {
  // The shared writer is busy if a getter of the value that is being encoded has called this function.
  const writer = scratch.busy ? new Writer() : scratch
  try {
    encodeValue(writer, value)
    const body = valueBody(writer.buffer.subarray(0, writer.length))
    if (writer.buffer.length > SCRATCH_BYTES) return body
    const copy = Buffer.allocUnsafeSlow(body.length)
    copy.set(body)
    return copy
  } finally {
    writer.truncate(0)
    if (writer === scratch && writer.buffer.length > SCRATCH_BYTES) scratch = new Writer()
  }
}

/**
 * The value whose encoding was compressed to `data`.
 *
 * @param bodyBytes size of the encoding, at most 16 MiB; decompression stops there.
 * @throws an `Error` - `data` is damaged, or not such an encoding.
 */
export function openCompressed(algorithm: Compression, data: Uint8Array, bodyBytes: number): unknown {
  return openStored(packCompressed(algorithm, bodyBytes, data))
}
