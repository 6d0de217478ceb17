/**
 * Produces the bytes of a backup file from a "state", which is the store's keys and values as a stream of bytes. The
 * state may be large, so it is cut into blocks that are compressed and encrypted separately. A file has these parts:
 *
 *   header    One line of JSON that describes the backup.
 *   blocks    Each is a 4-byte length, and then that many bytes, compressed with zstd and optionally encrypted.
 *   end       A length of 0. In an encrypted file, a 16-byte authentication tag follows.
 *   trailer   One line of JSON with the number of blocks, and the SHA-256 hash of all bytes before this line.
 */
import { createHash } from 'node:crypto'
import { promisify } from 'node:util'
import * as zlib from 'node:zlib'
import { type Header, lineOf } from './header.ts'
import type { FileCipher } from './encryption.ts'

/** Size of a block before compression. The last block may be smaller. */
export const BLOCK_BYTES = 256 * 1024
/** The largest valid block in a file. Compression and encryption can enlarge a block, but by less than 4096 bytes. */
export const MAX_BLOCK_BYTES = BLOCK_BYTES + 4096
/** Size of the length field before each block; a length of 0 follows the last block. */
export const LENGTH_BYTES = 4
/** How many blocks may be in the thread pool together. Each takes a pass of the event loop, which may be long. */
const BLOCKS_IN_POOL = 8
/**
 * Above this level, the blocks are compressed one at a time. A block then takes so long that several would hold up the
 * writes of the node's log, which need the same threads.
 */
const MAX_QUICK_LEVEL = 9

const compress = promisify(zlib.zstdCompress)

export interface WriteOptions {
  /** Compression level of zstd. */
  readonly level: number
  /** Encrypts the blocks, or is undefined for an unencrypted file. With a cipher, the header needs `encryption`. */
  readonly cipher: FileCipher | undefined
  /** Called for each block, with the number of bytes of the state that have been read so far. */
  readonly progress?: ((bytes: number) => void) | undefined
}

export async function* backupFile(
  header: Header,
  state: AsyncIterable<Uint8Array>,
  { level, cipher, progress }: WriteOptions,
): AsyncGenerator<Buffer, void, undefined> {
  const hash = createHash('sha256')
  const hashed = (bytes: Buffer): Buffer => {
    hash.update(bytes)
    return bytes
  }
  // In an encrypted file, the header stays readable, but gets a signature in the field `mac`. `bind` then makes the
  // encryption of each block depend on this line, so that the blocks cannot be used with another header.
  const first = lineOf(cipher === undefined ? header : { ...header, mac: cipher.macOf(header) })
  cipher?.bind(first)
  yield hashed(first)
  let blocks = 0
  for await (const packed of compressed(blocksOf(state), level, progress)) {
    const bytes = cipher?.encrypt(packed, blocks, false) ?? packed
    blocks++
    yield hashed(lengthOf(bytes.length))
    yield hashed(bytes)
  }
  yield hashed(lengthOf(0))
  // Write the tag at the end: an encrypted empty block that is marked as the last, and depends on the number of blocks.
  // Without the key, nobody can remove blocks from the end and make a tag that fits.
  if (cipher !== undefined) yield hashed(cipher.encrypt(Buffer.alloc(0), blocks, true))
  yield lineOf({ blocks, sha256: hash.digest('hex') })
}

/** Compresses the blocks in the thread pool, and yields them in their order. */
async function* compressed(
  blocks: AsyncIterable<Buffer>,
  level: number,
  progress: WriteOptions['progress'],
): AsyncGenerator<Buffer, void, undefined> {
  // Give the output room for a whole block. Each further chunk of output would take another pass of the event loop.
  const options = { params: { [zlib.constants.ZSTD_c_compressionLevel]: level }, chunkSize: MAX_BLOCK_BYTES }
  const maxJobs = level <= MAX_QUICK_LEVEL ? BLOCKS_IN_POOL : 1
  const jobs: Promise<Buffer>[] = []
  let readBytes = 0
  for await (const block of blocks) {
    readBytes += block.length
    progress?.(readBytes)
    const job = compress(block, options)
    // A job may fail before it is awaited, which must not count as an unhandled rejection.
    job.catch(() => undefined)
    jobs.push(job)
    if (jobs.length === maxJobs) yield await jobs.shift()!
  }
  for (const job of jobs) yield await job
}

/** Regroups chunks of any size into blocks of `BLOCK_BYTES`, and a smaller last block if bytes are left over. */
async function* blocksOf(state: AsyncIterable<Uint8Array>): AsyncGenerator<Buffer, void, undefined> {
  let block = Buffer.allocUnsafeSlow(BLOCK_BYTES)
  let filled = 0
  for await (const chunk of state) {
    for (let at = 0; at < chunk.length;) {
      const part = chunk.subarray(at, at + BLOCK_BYTES - filled)
      block.set(part, filled)
      filled += part.length
      at += part.length
      if (filled < BLOCK_BYTES) continue
      yield block
      block = Buffer.allocUnsafeSlow(BLOCK_BYTES)
      filled = 0
    }
  }
  if (filled > 0) yield block.subarray(0, filled)
}

function lengthOf(bytes: number): Buffer {
  const length = Buffer.alloc(LENGTH_BYTES)
  length.writeUInt32LE(bytes)
  return length
}
