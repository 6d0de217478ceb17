/** The service behind `db.plugin('compression')`: the same compression for the application's own use. */
import {
  checkFields,
  ConcordError,
  encodeBody,
  invalidArgument,
  openCompressed,
  type Compression,
} from '../../engine/plugin.ts'
import { compressInThread, compressSync, isQuick, type Method } from './algorithms.ts'
import { type CompressionConfig, methodOf } from './options.ts'
import type { ThreadLimiter } from './threads.ts'

/**
 * Chooses the algorithm and level for the methods `compress` and `stats` of `db.plugin('compression')`. Options that
 * you leave out are taken from the plugin's config.
 */
export interface MethodOptions {
  /**
   * The compression algorithm. If it differs from the one in the config, `level` defaults to this algorithm's standard
   * level.
   */
  readonly algorithm?: Compression | undefined
  /** The compression level: 1 to 22 for zstd, 0 to 9 for gzip and zlib, or 0 to 11 for brotli. */
  readonly level?: number | undefined
}

/** Overrides, for one call, the size from which values are compressed. */
export interface ThresholdOptions {
  /**
   * A value is compressed only if it has at least this many bytes once it is encoded for storage. Default: the
   * `threshold` in the plugin's config.
   */
  readonly threshold?: number | undefined
}

/** The options for compressing one value with `compress`. */
export interface CompressOptions extends MethodOptions, ThresholdOptions {
  /** If true, the value is compressed even if it is smaller than `threshold`. Default false. */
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

/** Says how much space you would save by compressing a value. */
export interface CompressionStats {
  /** The size of the value in bytes, encoded for storage but not compressed. */
  readonly originalSize: number
  /**
   * The size in bytes that would be stored. If compression does not make the value smaller, this equals `originalSize`.
   */
  readonly compressedSize: number
  /** The compressed size as a percentage of the original size. For example, 25 means a quarter of the original. */
  readonly compressionRatio: number
  /** The number of bytes that compression saves. */
  readonly savingsBytes: number
  /** The saved bytes as a percentage of the original size. */
  readonly savingsPercent: number
}

/** `db.plugin('compression')`. You do not need it to read values of the store, which are decompressed automatically. */
export interface CompressionService {
  /**
   * Compresses a value for your own use, and returns a `CompressedValue` that you can pass to `decompress`.
   *
   * You get the original value back if it has fewer bytes than the option `threshold` (default 1024), or if compression
   * would not make it smaller. Numbers, bigints, booleans and null are never compressed.
   *
   * @throws `INVALID_VALUE` - the value is of a kind that Concord cannot store, such as a function.
   * @throws `VALUE_TOO_LARGE` - the value takes more than 16 MiB.
   * @throws `INVALID_OPTION` - an option is invalid.
   */
  compress<T>(value: T, options?: CompressOptions): Promise<T | CompressedValue>
  /**
   * Turns a result of `compress` back into the original value. A value that is not compressed is returned unchanged.
   *
   * @throws `INVALID_VALUE` - the compressed data is damaged.
   */
  decompress<T = unknown>(value: unknown): T
  /**
   * Returns true if the value is large enough that a write would compress it. For an invalid value or option, it throws
   * the same errors as `compress`.
   */
  shouldCompress(value: unknown, options?: ThresholdOptions): boolean
  /**
   * Reports how much space compressing a value would save, even if the value is smaller than the plugin's `threshold`.
   * It can reject with the same errors as `compress`.
   */
  stats(value: unknown, options?: MethodOptions): Promise<CompressionStats>
  /** Returns the compression options of this node, with all defaults filled in. */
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
