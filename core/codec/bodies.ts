/** Values as compressors see them: encodings without the envelope, and values from compressed encodings. */
import { Writer } from './bytes.ts'
import { type Compression, packCompressed, valueBody } from './compressed.ts'
import { openStored } from './decode-value.ts'
import { encodeValue } from './encode-value.ts'

/**
 * The encoding of a value that a compressor gets, in a buffer of its own.
 *
 * @throws `INVALID_VALUE`, and `VALUE_TOO_LARGE` above 16 MiB, like a write.
 */
export function encodeBody(value: unknown): Uint8Array {
  const writer = new Writer(256)
  encodeValue(writer, value)
  return valueBody(writer.take())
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
