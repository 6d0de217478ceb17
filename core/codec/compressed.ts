/**
 * Wraps and decompresses compressed values. Compressing is left to the callers, such as a plugin. Decompressing is done
 * here, so that data stays readable without the plugin that compressed it.
 *
 * An encoded value is an "envelope": a first byte, called the "form", and then a "body" that holds the value itself
 * (see stored.ts). To compress a value, a caller takes its body with `valueBody`, compresses those bytes, and wraps the
 * result with `packCompressed`. The new envelope holds a form that names the algorithm, the size of the original body
 * (`rawBytes`), the size of the compressed data, and that data.
 *
 * `rawBytes` is at most 16 MiB, and decompression stops at that size. So a few bytes cannot expand without limit.
 */
import * as zlib from 'node:zlib'

import { assert } from '../base/assert.ts'
import { MalformedError, Reader, Writer } from './bytes.ts'
import {
  BROTLI,
  GZIP,
  MAX_VALUE_BYTES,
  PACKED,
  SCALAR,
  TAG_LATIN1,
  TAG_SHORT,
  TAG_SMALL,
  TAG_UTF16,
  ZLIB,
  ZSTD,
} from './format.ts'
import { type Encoded, pack, type Packed, readHead } from './stored.ts'

const FORMS = { zlib: ZLIB, gzip: GZIP, zstd: ZSTD, brotli: BROTLI } as const
/**
 * Limits zstd's window, the buffer in which it keeps earlier output, to 2^24 bytes. That is enough for a body of 16
 * MiB. With the default limit, a few bytes of input could cause an allocation of 128 MiB.
 */
const ZSTD_WINDOW_LOG = 24

/** The algorithms that every node can decompress: `zlib`, `gzip`, `zstd` and `brotli`. */
export type Compression = keyof typeof FORMS

export const isCompression = (value: unknown): value is Compression =>
  typeof value === 'string' && Object.hasOwn(FORMS, value)

/**
 * True for strings and containers; false for numbers, bigints, booleans and null, and for values that are compressed
 * already.
 */
export function isCompressible({ buffer, from }: Encoded): boolean {
  if (buffer[from] !== SCALAR) return buffer[from] === PACKED
  const tag = buffer[from + 1]!
  // The byte after the form is a tag that gives the type. These two ranges are the tags of strings.
  return (tag >= TAG_LATIN1 && tag <= TAG_UTF16) || (tag >= TAG_SHORT && tag < TAG_SMALL)
}

/** Returns the body of an uncompressed envelope, which is the part to compress. The result is a view, not a copy. */
export function valueBody(envelope: Uint8Array): Uint8Array {
  const reader = new Reader(envelope)
  const { head } = readHead(reader)
  assert(head < ZLIB, 'a compressed value is not compressed again')
  return reader.bytes(reader.remaining)
}

/** Builds the envelope for compressed `data`. `rawBytes` is the size before compression, from 1 byte to 16 MiB. */
export function packCompressed(compression: Compression, rawBytes: number, data: Uint8Array): Packed {
  assert(rawBytes > 0 && rawBytes <= MAX_VALUE_BYTES, 'a body has 1 byte to 16 MiB')
  const writer = new Writer(data.length + 32)
  writer.u8(FORMS[compression])
  writer.varint(rawBytes)
  writer.varint(data.length)
  writer.bytes(data)
  return pack(writer.buffer, 0, writer.length)
}

/**
 * Decompresses `data` with the algorithm that `form` names. Throws `MalformedError` if the result does not have exactly
 * `rawBytes` bytes, or if other bytes follow the compressed stream.
 */
export function decompress(form: number, data: Uint8Array, rawBytes: number): Buffer {
  const { buffer, engine } = inflate(form, data, rawBytes)
  if (buffer.length !== rawBytes) {
    throw new MalformedError(`expected ${rawBytes} decompressed bytes, found ${buffer.length}`, 0)
  }
  if (engine.bytesWritten !== data.length && !isEmptyFrame(form, data.subarray(engine.bytesWritten))) {
    throw new MalformedError(
      `${data.length - engine.bytesWritten} bytes after the end of the compressed data`,
      engine.bytesWritten,
    )
  }
  return buffer
}

/**
 * An empty zstd frame, which is the one thing that may follow the compressed stream. Node.js appends it when the output
 * of zstd has filled its buffer exactly, for example with 16 KiB of compressed data.
 */
const EMPTY_FRAME = Buffer.from('28b52ffd2000010000', 'hex')
const isEmptyFrame = (form: number, rest: Uint8Array): boolean => form === ZSTD && EMPTY_FRAME.equals(rest)

/** What zlib returns with `info: true`, which its types omit. */
interface Inflated {
  readonly buffer: Buffer
  readonly engine: { /** Bytes consumed. */ readonly bytesWritten: number }
}

function inflate(form: number, data: Uint8Array, rawBytes: number): Inflated {
  const options = {
    info: true,
    maxOutputLength: rawBytes,
    chunkSize: Math.min(Math.max(rawBytes, 64), 65536),
  }
  const zstdOptions = { ...options, params: { [zlib.constants.ZSTD_d_windowLogMax]: ZSTD_WINDOW_LOG } }
  try {
    if (form === ZLIB) return inflated(zlib.inflateSync(data, options))
    if (form === GZIP) return inflated(zlib.gunzipSync(data, options))
    if (form === ZSTD) return inflated(zlib.zstdDecompressSync(data, zstdOptions))
    return inflated(zlib.brotliDecompressSync(data, options))
  } catch (error) {
    throw new MalformedError(`does not decompress: ${(error as Error).message}`, 0)
  }
}

function inflated(result: unknown): Inflated {
  return result as Inflated
}
