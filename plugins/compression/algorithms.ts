/**
 * Compresses a value with zlib, gzip, brotli or zstd. `node:zlib` has different functions, levels and options for each
 * of them, and the table `ALGORITHMS` hides these differences.
 *
 * A value can be compressed on the event loop (`compressSync`) or in the thread pool (`compressInThread`). The pool is
 * not free: starting a job there takes 60 to 100 microseconds of the event loop. So a value that can be compressed
 * within that time is better compressed on the event loop. `isQuick` tells the callers whether a value is that small.
 * For example, zstd at its default level is quick for up to 16 KiB.
 */
import * as zlib from 'node:zlib'
import type { Compression } from '../../engine/plugin.ts'

type Done = (error: Error | null, result: Buffer) => void

interface Algorithm {
  /** Lowest, highest and default level. */
  readonly levels: readonly [min: number, max: number, defaultLevel: number]
  /**
   * The largest size, in bytes, that this level compresses within about 100 microseconds. 0 if the level is too slow.
   */
  readonly quickBytes: (level: number) => number
  /** Returns the options for `node:zlib` to compress a value of `bytes` bytes at this level. */
  readonly options: (level: number, bytes: number) => zlib.ZlibOptions | zlib.BrotliOptions | zlib.ZstdOptions
  readonly sync: (data: Uint8Array, options: object) => Buffer
  readonly async: (data: Uint8Array, options: object, done: Done) => void
}

const { constants } = zlib
const KIB = 1024

export const ALGORITHMS: Readonly<Record<Compression, Algorithm>> = {
  zlib: {
    levels: [0, 9, 6],
    quickBytes: () => 4 * KIB,
    options: (level) => ({ level }),
    sync: zlib.deflateSync,
    async: zlib.deflate,
  },
  gzip: {
    levels: [0, 9, 6],
    quickBytes: () => 4 * KIB,
    options: (level) => ({ level }),
    sync: zlib.gzipSync,
    async: zlib.gzip,
  },
  brotli: {
    levels: [0, 11, 4],
    quickBytes: (level) => (level <= 6 ? 4 * KIB : 0),
    options: (level, bytes) => ({
      params: { [constants.BROTLI_PARAM_QUALITY]: level, [constants.BROTLI_PARAM_SIZE_HINT]: bytes },
    }),
    sync: zlib.brotliCompressSync,
    async: zlib.brotliCompress,
  },
  zstd: {
    levels: [1, 22, 3],
    quickBytes: (level) => (level <= 6 ? 16 * KIB : level <= 12 ? 4 * KIB : 0),
    // Tell zstd the size of the value. High levels would otherwise choose a far larger window (the memory for looking
    // back at earlier bytes) than the value needs, and Concord refuses to decompress with a window above 16 MiB.
    options: (level, bytes) => ({
      params: { [constants.ZSTD_c_compressionLevel]: level },
      pledgedSrcSize: bytes,
    }),
    sync: (data, options) => zlib.zstdCompressSync(data, options),
    async: (data, options, done) => zlib.zstdCompress(data, options, done),
  },
}

/** A compression algorithm, and the level at which it is used. */
export interface Method {
  readonly algorithm: Compression
  readonly level: number
}

/** Whether this many bytes can be compressed so fast that a job in the thread pool would save nothing. */
export const isQuick = ({ algorithm, level }: Method, bytes: number): boolean =>
  bytes <= ALGORITHMS[algorithm].quickBytes(level)

/** Compresses `data` on the event loop. Returns undefined if the result would not be smaller than `data`. */
export function compressSync({ algorithm, level }: Method, data: Uint8Array): Buffer | undefined {
  const { sync, options } = ALGORITHMS[algorithm]
  try {
    return sync(data, { ...options(level, data.length), ...outputLimits(data) })
  } catch (error) {
    if (isOutputTooLarge(error)) return undefined
    throw error
  }
}

/** Like `compressSync`, in the thread pool of the process. */
export function compressInThread(
  { algorithm, level }: Method,
  data: Uint8Array,
): Promise<Buffer | undefined> {
  const { async: start, options } = ALGORITHMS[algorithm]
  return new Promise((resolve, reject) => {
    start(data, { ...options(level, data.length), ...outputLimits(data) }, (error, result) => {
      if (error === null) resolve(result)
      else if (isOutputTooLarge(error)) resolve(undefined)
      else reject(error)
    })
  })
}

/**
 * Returns the options that bound the output for this input.
 *
 * - `chunkSize` makes the output buffer as large as the input, so that one job in the thread pool is enough. With a
 *   smaller buffer, Node.js would start another job each time it is full. 64 is the least that Node.js allows.
 * - `maxOutputLength` makes the compression fail early, with `ERR_BUFFER_TOO_LARGE`, once the result is as large as the
 *   input.
 */
const outputLimits = ({ length }: Uint8Array): { chunkSize: number; maxOutputLength: number } => ({
  chunkSize: Math.max(length, 64),
  maxOutputLength: Math.max(length - 1, 1),
})

const isOutputTooLarge = (error: unknown): boolean =>
  (error as NodeJS.ErrnoException | undefined)?.code === 'ERR_BUFFER_TOO_LARGE'
