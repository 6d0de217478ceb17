/** Items as the cache stores them: serialized by V8, and compressed in the thread pool unless they are small. */
import { promisify } from 'node:util'
import { deserialize, serialize } from 'node:v8'
import * as zlib from 'node:zlib'

/** The size up to which items are not compressed: decompression would take several times as long as the rest of a read. */
const SMALL_BYTES = 256 * 1024
/** The largest serialized item. It bounds the memory of one read, and the time that deserializing takes on the event loop. */
const MAX_BYTES = 64 * 2 ** 20
/** The size of zlib's output chunks. It is large, because each chunk takes a pass of the event loop. */
const CHUNK_BYTES = 2 ** 20
/** The first byte of all that V8 serializes. */
const V8_MARK = 0xff

/** Serializes an item, and compresses a large one. Undefined if the item exceeds 64 MiB. */
export async function toBytes(item: object): Promise<Uint8Array | undefined> {
  const bytes = serialize(item)
  if (bytes.length <= SMALL_BYTES) return bytes
  if (bytes.length > MAX_BYTES) return undefined
  // Search the whole item for matches: a page of the App Router has its text three times or more, megabytes apart, and with
  // different escapes.
  const params = {
    [zlib.constants.ZSTD_c_compressionLevel]: 9,
    [zlib.constants.ZSTD_c_windowLog]: Math.ceil(Math.log2(bytes.length)),
    [zlib.constants.ZSTD_c_enableLongDistanceMatching]: 1,
    [zlib.constants.ZSTD_c_ldmMinMatch]: 32,
  }
  const options = { params, pledgedSrcSize: bytes.length, chunkSize: CHUNK_BYTES }
  return promisify(zlib.zstdCompress)(bytes, options)
}

export async function fromBytes(bytes: Uint8Array): Promise<unknown> {
  if (bytes[0] === V8_MARK) return deserialize(bytes)
  const options = { maxOutputLength: MAX_BYTES, chunkSize: CHUNK_BYTES }
  return deserialize(await promisify(zlib.zstdDecompress)(bytes, options))
}
