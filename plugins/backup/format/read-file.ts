/**
 * Reads a backup file as a stream, and checks it on the way. The result is the "state", which is the store's keys and
 * values as bytes. A file has these parts:
 *
 *   header    One line of JSON that describes the backup.
 *   blocks    Each is a 4-byte length, and then that many bytes, compressed with zstd and optionally encrypted.
 *   end       A length of 0. In an encrypted file, a 16-byte authentication tag follows.
 *   trailer   One line of JSON with the number of blocks, and the SHA-256 hash of all bytes before this line.
 *
 * Each block is passed on as soon as it is read, but the hash can be checked only at the end. So do not rely on any
 * part of the state until the iteration has finished without an error.
 */
import { createHash } from 'node:crypto'
import * as zlib from 'node:zlib'
import { type Header, LINE_BYTES_MAX, damaged, headerOf, trailerOf } from './header.ts'
import type { Keyring } from './keyring.ts'
import type { FileCipher } from './encryption.ts'
import { BLOCK_BYTES, LENGTH_BYTES, MAX_BLOCK_BYTES } from './write-file.ts'

const END_TAG_BYTES = 16
const NEWLINE = 10

export interface BackupFile {
  readonly header: Header
  /**
   * The decrypted and decompressed blocks. Iterate over them once, and to the end. If the file is damaged, the
   * iteration throws `CORRUPTED`, possibly only after the last block.
   */
  readonly state: AsyncIterable<Uint8Array>
}

/**
 * Reads and checks the header. The rest of the file is read when the caller iterates over `state`.
 *
 * @param pause lets other work run. It is awaited after each block.
 * @throws `CORRUPTED`, `UNSUPPORTED` for a newer format, and `INVALID_ARGUMENT` if `keyring` lacks the key of the
 *   backup.
 */
export async function readBackup(
  file: AsyncIterable<Uint8Array>,
  keyring: Keyring,
  pause?: () => Promise<void>,
): Promise<BackupFile> {
  const bytes = new ByteSource(file)
  try {
    const line = await bytes.line()
    const { header, cipher } = await openedHeader(line, keyring)
    return { header, state: stateIn(bytes, cipher, pause) }
  } catch (error) {
    await bytes.close()
    throw error
  }
}

/**
 * Parses a file's first line. For an encrypted file, it also finds the key, and checks the line's field `mac`, which is
 * a signature of the other fields. Throws the same errors as `readBackup`.
 */
export async function openedHeader(
  line: Buffer,
  keyring: Keyring,
): Promise<{ readonly header: Header; readonly cipher: FileCipher | undefined }> {
  const { mac, ...header } = headerOf(line.toString()) as Header & { readonly mac?: string }
  const cipher = header.encryption && (await keyring.cipherFor(header.encryption))
  if (cipher !== undefined && mac !== cipher.macOf(header)) throw damaged('its first line was changed')
  // From now on, a block can be decrypted only if it was encrypted together with exactly this header.
  cipher?.bind(line)
  return { header, cipher }
}

async function* stateIn(
  bytes: ByteSource,
  cipher: FileCipher | undefined,
  pause: (() => Promise<void>) | undefined,
): AsyncGenerator<Uint8Array, void, undefined> {
  try {
    for await (const block of blocksIn(bytes, cipher)) {
      yield block
      await pause?.()
    }
  } finally {
    await bytes.close()
  }
}

async function* blocksIn(
  bytes: ByteSource,
  cipher: FileCipher | undefined,
): AsyncGenerator<Uint8Array, void, undefined> {
  let blocks = 0
  for (;;) {
    const length = (await bytes.take(LENGTH_BYTES)).readUInt32LE()
    if (length === 0) break
    if (length > MAX_BLOCK_BYTES) throw damaged(`block ${blocks} says that it has ${length} bytes`)
    const packed = await bytes.take(length)
    yield unpacked(cipher?.decrypt(packed, blocks, false) ?? packed, blocks)
    blocks++
  }
  // Check the tag at the end. It is an encrypted empty block that depends on the number of blocks, so this throws if
  // blocks were removed from the end. The trailer cannot prove that, because anyone can compute a new hash.
  cipher?.decrypt(await bytes.take(END_TAG_BYTES), blocks, true)
  const checksum = bytes.digest()
  const trailer = trailerOf((await bytes.line()).toString())
  if (trailer === undefined || trailer.blocks !== blocks) throw damaged('its last line is invalid')
  if (trailer.sha256 !== checksum) throw damaged('its checksum does not match')
  if (!(await bytes.isAtEnd())) throw damaged('there are bytes after its last line')
}

/**
 * Decompresses a block on the event loop, which takes less than a millisecond. A job in the thread pool would take at
 * least a pass of the event loop, however long that is.
 */
function unpacked(block: Buffer, at: number): Buffer {
  try {
    return zlib.zstdDecompressSync(block, { maxOutputLength: BLOCK_BYTES })
  } catch {
    throw damaged(`block ${at} does not decompress`)
  }
}

/**
 * Turns a stream of chunks of any size into reads of an exact number of bytes, or of one line. It hashes the bytes that
 * it hands out. A read throws `CORRUPTED` if the stream ends too early.
 */
class ByteSource {
  readonly #source: AsyncIterator<Uint8Array>
  readonly #hash = createHash('sha256')
  /** The bytes that have arrived from the stream, but have not been handed out yet. */
  #rest: Buffer = Buffer.alloc(0)

  constructor(source: AsyncIterable<Uint8Array>) {
    this.#source = source[Symbol.asyncIterator]()
  }

  async take(count: number): Promise<Buffer> {
    const parts: Buffer[] = []
    let missing = count
    while (missing > 0) {
      if (this.#rest.length === 0) await this.#fill()
      const part = this.#rest.subarray(0, missing)
      this.#rest = this.#rest.subarray(part.length)
      missing -= part.length
      parts.push(part)
    }
    const taken = parts.length === 1 ? parts[0]! : Buffer.concat(parts)
    this.#hash.update(taken)
    return taken
  }

  async line(): Promise<Buffer> {
    let end: number
    while ((end = this.#rest.indexOf(NEWLINE)) < 0) {
      if (this.#rest.length > LINE_BYTES_MAX) throw damaged('one of its lines is too long')
      const before = this.#rest
      this.#rest = Buffer.alloc(0)
      await this.#fill()
      this.#rest = Buffer.concat([before, this.#rest])
    }
    return this.take(end + 1)
  }

  /** The hash of all bytes read so far. */
  digest(): string {
    return this.#hash.copy().digest('hex')
  }

  async isAtEnd(): Promise<boolean> {
    if (this.#rest.length > 0) return false
    // Empty chunks may follow the last byte.
    const { done, value } = await this.#source.next()
    return done === true || (value.length === 0 && this.isAtEnd())
  }

  async close(): Promise<void> {
    await this.#source.return?.()
  }

  /** Replaces `#rest` with the stream's next chunk. */
  async #fill(): Promise<void> {
    const { done, value } = await this.#source.next()
    if (done === true) throw damaged('it is cut short')
    this.#rest = Buffer.from(value.buffer, value.byteOffset, value.length)
  }
}
