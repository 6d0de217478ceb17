/** Encodes a record once for all clients whose streams deliver it, such as a batch of changes for many mirrors. */
import { type Formats, MessageEncoder } from '../protocol/encoder.ts'
import type { EncodedValue } from '../protocol/frames.ts'

/** The encoded records are forgotten when they exceed this size together. */
const MAX_BYTES = 4 * 1024 * 1024

const caches = new Map<string, RecordCache>()

export class RecordCache {
  /** Its own, so that the records keep no other bytes of a session in memory. */
  readonly #encoder = new MessageEncoder()
  #byContentId = new WeakMap<object, EncodedValue>()
  #bytes = 0

  private constructor(formats: Formats) {
    this.#encoder.formats = formats
  }

  /** One for each format: clients of different versions may need different bytes. */
  static of(formats: Formats): RecordCache {
    const name = `${formats.keepsBuffers} ${formats.recordBytes}`
    const cache = caches.get(name) ?? new RecordCache(formats)
    caches.set(name, cache)
    return cache
  }

  /**
   * @param contentId see `BufferedIterator`.
   * @throws like `MessageEncoder.record`.
   */
  encode(record: unknown, contentId: object): EncodedValue {
    const cachedEncoding = this.#byContentId.get(contentId)
    if (cachedEncoding !== undefined) return cachedEncoding
    const encoded = this.#encoder.record(record)
    if (this.#bytes > MAX_BYTES) {
      this.#byContentId = new WeakMap()
      this.#bytes = 0
    }
    if (encoded.bytes.length > MAX_BYTES) return encoded
    this.#bytes += encoded.bytes.length
    this.#byContentId.set(contentId, encoded)
    return encoded
  }
}
