/** The service behind `db.plugin('compression')`: the same compression for the application's own use. */
import {
  checkFields,
  ConcordError,
  encodeBody,
  invalidArgument,
  openCompressed,
  type Compression,
} from '../../core/plugin.ts'
import { compressInThread, compressSync, isQuick, type Method } from './algorithms.ts'
import { type CompressionConfig, methodOf } from './options.ts'
import type { ThreadLimiter } from './threads.ts'

/** Options of `compress` and `stats`; the default is the config. */
export interface MethodOptions {
  /** Without `level`, an algorithm other than the config's uses its own default level. */
  readonly algorithm?: Compression | undefined
  /** Compression level; the range depends on the algorithm. */
  readonly level?: number | undefined
}

/** Options of `shouldCompress`. */
export interface ThresholdOptions {
  /** Minimum encoded size in bytes. Default: the config's. */
  readonly threshold?: number | undefined
}

/** Options of `compress`. */
export interface CompressOptions extends MethodOptions, ThresholdOptions {
  /** Compresses values of any size. Default false. */
  readonly force?: boolean | undefined
}

/** A compressed value, as returned by `compress`. The store does not accept it; pass it to `decompress`. */
export class CompressedValue {
  /** The algorithm with which it was compressed. */
  readonly algorithm: Compression
  /** The compressed bytes. */
  readonly data: Uint8Array
  /** Encoded size of the value before compression, in bytes. */
  readonly originalSize: number

  constructor(algorithm: Compression, data: Uint8Array, originalSize: number) {
    this.algorithm = algorithm
    this.data = data
    this.originalSize = originalSize
  }
}

/** The benefit of compressing a value. */
export interface CompressionStats {
  /** Encoded size in bytes. */
  readonly originalSize: number
  /** Size in bytes as it would be stored: the original size if compression does not make it smaller. */
  readonly compressedSize: number
  /** The compressed size in percent of the original one: 25 means a quarter. */
  readonly compressionRatio: number
  /** Saved bytes. */
  readonly savingsBytes: number
  /** Saved bytes in percent of the original size. */
  readonly savingsPercent: number
}

/** `db.plugin('compression')`. You do not need it to read values of the store, which are decompressed automatically. */
export interface CompressionService {
  /**
   * Returns the compressed value; or the value itself if it is smaller than the threshold, a number, bigint, boolean
   * or null, or would not become smaller.
   *
   * @throws `INVALID_VALUE`, `VALUE_TOO_LARGE` (above 16 MiB) as for a write; `INVALID_OPTION`.
   */
  compress<T>(value: T, options?: CompressOptions): Promise<T | CompressedValue>
  /**
   * Returns the original of a compressed value, and other values unchanged.
   *
   * @throws `INVALID_VALUE` - its data is damaged.
   */
  decompress<T = unknown>(value: unknown): T
  /** Whether the value is large enough for a write to compress it. Throws the errors with which `compress` rejects. */
  shouldCompress(value: unknown, options?: ThresholdOptions): boolean
  /** Compresses a value of any size, and returns how much smaller it becomes. Rejects like `compress`. */
  stats(value: unknown, options?: MethodOptions): Promise<CompressionStats>
  /** The options of this node. */
  config(): CompressionConfig
}

export function createService(
  config: CompressionConfig,
  threads: ThreadLimiter | undefined,
): CompressionService {
  const shrink = async (body: Uint8Array, method: Method): Promise<Uint8Array | undefined> =>
    threads === undefined || isQuick(method, body.length)
      ? compressSync(method, body)
      : threads.run(body.length, () => compressInThread(method, body))
  const methodFor = ({ algorithm = config.algorithm, level }: MethodOptions): Method =>
    methodOf('INVALID_OPTION', '', {
      algorithm,
      level: level ?? (algorithm === config.algorithm ? config.level : undefined),
    })
  return Object.freeze({
    compress: async <T>(value: T, options: CompressOptions = {}): Promise<T | CompressedValue> => {
      check(options, ['algorithm', 'level', 'threshold', 'force'])
      const method = methodFor(options)
      const least = options.force === true ? 0 : thresholdOf(options, config)
      const body = encodeBody(value)
      if (!isCompressible(value) || body.length < least) return value
      const data = await shrink(body, method)
      // A copy: the result of zlib is part of a buffer as large as the original value.
      return data === undefined
        ? value
        : new CompressedValue(method.algorithm, new Uint8Array(data), body.length)
    },
    decompress: <T>(value: unknown): T => {
      if (!(value instanceof CompressedValue)) return value as T
      try {
        return openCompressed(value.algorithm, value.data, value.originalSize) as T
      } catch (error) {
        throw new ConcordError('INVALID_VALUE', 'the compressed value is damaged', { cause: error })
      }
    },
    shouldCompress: (value: unknown, options: ThresholdOptions = {}): boolean => {
      check(options, ['threshold'])
      return encodeBody(value).length >= thresholdOf(options, config) && isCompressible(value)
    },
    stats: async (value: unknown, options: MethodOptions = {}): Promise<CompressionStats> => {
      check(options, ['algorithm', 'level'])
      const method = methodFor(options)
      const body = encodeBody(value)
      const data = isCompressible(value) ? await shrink(body, method) : undefined
      return statsOf(body.length, data?.length ?? body.length)
    },
    config: () => config,
  })
}

/** @throws `INVALID_OPTION` - an option is unknown, or `force` is not a boolean. */
function check(options: CompressOptions, allowed: readonly (keyof CompressOptions)[]): void {
  checkFields(options, allowed, 'options', { code: 'INVALID_OPTION', details: (option) => ({ option }) })
  const { force } = options
  if (force !== undefined && typeof force !== 'boolean')
    throw invalidArgument('force', force, 'true or false', { code: 'INVALID_OPTION' })
}

function thresholdOf({ threshold }: ThresholdOptions, config: CompressionConfig): number {
  if (threshold === undefined) return config.threshold
  if (typeof threshold === 'number' && threshold >= 0) return threshold
  throw invalidArgument('threshold', threshold, 'bytes, 0 or more', { code: 'INVALID_OPTION' })
}

/** The same rule as for values of the store. */
const isCompressible = (value: unknown): boolean =>
  typeof value === 'string' || (typeof value === 'object' && value !== null)

function statsOf(originalSize: number, compressedSize: number): CompressionStats {
  const savingsBytes = originalSize - compressedSize
  return {
    originalSize,
    compressedSize,
    compressionRatio: (compressedSize / originalSize) * 100,
    savingsBytes,
    savingsPercent: (savingsBytes / originalSize) * 100,
  }
}
