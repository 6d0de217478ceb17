/**
 * The four algorithms: their levels, the maximum size that each may compress on the event loop, and their functions
 * in `node:zlib`.
 *
 * Starting a job in a thread takes 60 to 100 microseconds of the event loop. Values that can be compressed within
 * that time are therefore compressed on the event loop.
 */
import * as zlib from 'node:zlib'
import type { Compression } from '../../engine/plugin.ts'

type Done = (error: Error | null, result: Buffer) => void

interface Algorithm {
  /** Lowest, highest and default level. */
  readonly levels: readonly [min: number, max: number, defaultLevel: number]
  /** Values up to this size take at most about 100 microseconds. */
  readonly quickBytes: (level: number) => number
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
    // With the size, high levels use no larger window than the value needs; readers accept no larger one.
    options: (level, bytes) => ({
      params: { [constants.ZSTD_c_compressionLevel]: level },
      pledgedSrcSize: bytes,
    }),
    sync: (data, options) => zlib.zstdCompressSync(data, options),
    async: (data, options, done) => zlib.zstdCompress(data, options, done),
  },
}

/** Some other runtimes, and Node.js before 22.15, do not support zstd. */
export const hasZstd = (): boolean => typeof zlib.zstdCompress === 'function'

/** A compression algorithm, and the level at which it is used. */
export interface Method {
  readonly algorithm: Compression
  readonly level: number
}

export const isQuick = ({ algorithm, level }: Method, bytes: number): boolean =>
  bytes <= ALGORITHMS[algorithm].quickBytes(level)

/** Undefined if the result would not be smaller. */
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
 * The whole result fits in one chunk, so that it is a single job; and compression stops early when the result would
 * become larger than the input.
 */
const outputLimits = ({ length }: Uint8Array): { chunkSize: number; maxOutputLength: number } => ({
  chunkSize: Math.max(length, 64),
  maxOutputLength: Math.max(length - 1, 1),
})

const isOutputTooLarge = (error: unknown): boolean =>
  (error as NodeJS.ErrnoException | undefined)?.code === 'ERR_BUFFER_TOO_LARGE'
