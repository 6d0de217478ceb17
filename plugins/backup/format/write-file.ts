/**
 * Writes the bytes of a backup file from a state: in blocks of the same size, each compressed and optionally
 * encrypted.
 */
import { createHash } from 'node:crypto'
import { promisify } from 'node:util'
import * as zlib from 'node:zlib'
import { type Header, lineOf } from './header.ts'
import type { FileCipher } from './encryption.ts'

/** Size of a block before compression. */
export const BLOCK_BYTES = 256 * 1024
/** Size of the length field before each block; a length of 0 follows the last block. */
export const LENGTH_BYTES = 4

const compress = promisify(zlib.zstdCompress)

export interface WriteOptions {
  /** Compression level of zstd. */
  readonly level: number
  /** The cipher; the header must then have the encryption fields. */
  readonly cipher: FileCipher | undefined
  /** Called with the number of bytes of the state that were processed. */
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
  const first = lineOf(cipher === undefined ? header : { ...header, mac: cipher.macOf(header) })
  cipher?.bind(first)
  yield hashed(first)
  const params = { [zlib.constants.ZSTD_c_compressionLevel]: level }
  let blocks = 0
  let taken = 0
  for await (const block of blocksOf(state)) {
    taken += block.length
    const packed = await compress(block, { params })
    const bytes = cipher?.encrypt(packed, blocks, false) ?? packed
    blocks++
    yield hashed(lengthOf(bytes.length))
    yield hashed(bytes)
    progress?.(taken)
  }
  yield hashed(lengthOf(0))
  // Proves that no further blocks existed: it contains their number.
  if (cipher !== undefined) yield hashed(cipher.encrypt(Buffer.alloc(0), blocks, true))
  yield lineOf({ blocks, sha256: hash.digest('hex') })
}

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
