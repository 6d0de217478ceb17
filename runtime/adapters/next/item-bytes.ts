/** Items as the cache stores them: serialized by V8, and compressed in the thread pool unless they are small. */
import { promisify } from 'node:util'
import { deserialize, serialize } from 'node:v8'
import * as zlib from 'node:zlib'

const SMALL_BYTES = 16 * 1024
/** Bounds the memory of one read, and the time for which it is deserialized on the event loop. */
const MAX_BYTES = 64 * 2 ** 20
/** The first byte of all that V8 serializes. */
const V8_MARK = 0xff

/** Undefined if the item exceeds 64 MiB. */
export async function toBytes(item: object): Promise<Uint8Array | undefined> {
  const bytes = serialize(item)
  if (bytes.length <= SMALL_BYTES) return bytes
  if (bytes.length > MAX_BYTES) return undefined
  const { ZSTD_c_compressionLevel, ZSTD_c_enableLongDistanceMatching } = zlib.constants
  // A page of the App Router has its text three times or more, megabytes apart.
  const params = { [ZSTD_c_compressionLevel]: 6, [ZSTD_c_enableLongDistanceMatching]: 1 }
  const options = { params, pledgedSrcSize: bytes.length, chunkSize: chunkFor(bytes.length) }
  return promisify(zlib.zstdCompress)(bytes, options)
}

export async function fromBytes(bytes: Uint8Array): Promise<unknown> {
  if (bytes[0] === V8_MARK) return deserialize(bytes)
  const options = { maxOutputLength: MAX_BYTES, chunkSize: chunkFor(16 * bytes.length) }
  return deserialize(await promisify(zlib.zstdDecompress)(bytes, options))
}

/** Each chunk of the output takes a turn of the event loop. */
const chunkFor = (expectedBytes: number): number => Math.min(Math.max(expectedBytes, 2 ** 16), 2 ** 20)
