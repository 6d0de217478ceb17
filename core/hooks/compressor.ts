/**
 * Lets a plugin compress values before they are stored. Reads do not need the plugin, because core decompresses values
 * by itself.
 *
 * The plugin adds a function, called a tap, to the hook `compress`. Whenever the application calls a method that
 * writes, such as `db.put`, the tap may return a compressor for that call. The store encodes the call's values, and
 * passes the large ones to the compressor.
 *
 * This file wraps the tap and the compressor, and handles their errors differently. An error of the tap refuses the
 * call. An error of the compressor is only reported, and the value is stored uncompressed.
 *
 * To "pack" a value means to compress it and put it into the form in which it is stored (`Packed`), which records the
 * algorithm and the original size.
 */
import { describe } from '../base/arguments.ts'
import { discardPromise, isThenable } from '../base/guards.ts'
import { type Compression, type Packed, isCompression, packCompressed } from '../codec/index.ts'
import type { CallOptions } from '../api/types.ts'
import { type Tap, type ObserverGuard, refusal, returnedPromise } from './taps.ts'

/** A compressed value. */
export interface CompressedBytes {
  /** The algorithm that produced `data`. It is `zlib`, `gzip`, `zstd` or `brotli`, which every node can read. */
  readonly algorithm: Compression
  /** One complete stream of that algorithm, which decompresses to exactly the given bytes. */
  readonly data: Uint8Array
}

/** Compresses the values of one call. Numbers, bigints, booleans and null are never compressed. */
export interface ValueCompressor {
  /**
   * The minimum size, in bytes after encoding, of a value that is passed to `compress`. Smaller values are stored
   * uncompressed, and cost only a comparison of their size.
   */
  readonly leastBytes: number
  /**
   * Compresses an encoded value. If the result is undefined or not smaller, the value is stored uncompressed. May
   * return a promise: the call, and later calls to the same keys, then wait for it. An error is reported, and the value
   * is stored uncompressed.
   *
   * @param value the encoded value, of at most `limits.valueBytes` bytes. It must not be modified.
   * @param callBytes the total size of all values to be compressed for this call to the store, such as one batch.
   *   `compress` is called for these values one after another, without a pause.
   */
  compress(value: Uint8Array, callBytes: number): MaybeCompressed | Promise<MaybeCompressed>
}

/** The result of compressing a value. Undefined means that the value is stored uncompressed. */
export type MaybeCompressed = CompressedBytes | undefined

/**
 * Chooses the compressor for a call, or returns undefined to store the call's values uncompressed. It must be
 * synchronous. If it throws, the call is refused.
 */
export type CompressTap = (options: CallOptions) => ValueCompressor | undefined

/** The wrapper that the store calls in place of a plugin's `ValueCompressor`. */
export interface PackingCompressor {
  readonly leastBytes: number
  /** Packs an encoded value. The result is undefined if the value is to stay uncompressed. Never throws or rejects. */
  pack(body: Uint8Array, callBytes: number): Packed | undefined | Promise<Packed | undefined>
}

/**
 * Wraps a plugin's tap, so that it returns a `PackingCompressor`. The latest compressor is remembered, so it is not
 * validated and wrapped again while the tap keeps returning the same object.
 */
export function wrapCompress(
  tap: Tap,
  guard: ObserverGuard,
): (options: CallOptions) => PackingCompressor | undefined {
  const fn = tap.fn as CompressTap
  let last: ValueCompressor | undefined
  let checked: PackingCompressor | undefined
  return (options) => {
    try {
      const compressor = fn(options)
      if (compressor === undefined) return undefined
      if (discardPromise(compressor)) throw returnedPromise()
      if (compressor !== last) {
        checked = packing(compressor, tap, guard)
        last = compressor
      }
      return checked
    } catch (error) {
      throw refusal(tap, error)
    }
  }
}

/** Validates a plugin's compressor, and wraps it so that its errors are reported to `guard` instead of thrown. */
function packing(
  compressor: ValueCompressor,
  { plugin, hook }: Tap,
  guard: ObserverGuard,
): PackingCompressor {
  const { leastBytes, compress } = Object(compressor) as Partial<ValueCompressor>
  if (typeof leastBytes !== 'number' || !(leastBytes >= 0) || typeof compress !== 'function') {
    throw new Error(`it returned ${describe(compressor)}, expected { leastBytes, compress } or undefined`)
  }
  const failed = (error: unknown): undefined => {
    guard.failed(plugin, hook, error)
  }
  return {
    leastBytes,
    pack: (body, callBytes) => {
      try {
        const result = compress.call(compressor, body, callBytes)
        if (!isThenable(result)) return packed(body, result)
        return Promise.resolve(result)
          .then((late) => packed(body, late))
          .catch(failed)
      } catch (error) {
        return failed(error)
      }
    },
  }
}

/** Returns the stored form of a compressor's result, or undefined if there is no result or it is not smaller. */
function packed(body: Uint8Array, result: MaybeCompressed): Packed | undefined {
  if (result === undefined || result.data.length >= body.length) return undefined
  if (!isCompression(result.algorithm)) {
    throw new Error(`it returned the algorithm ${describe(result.algorithm)}, which no node reads`)
  }
  // A string has a length too, but its characters would be stored as bytes that cannot be decompressed.
  if (typeof result.data === 'string') throw new Error('data: found a string, expected a Uint8Array')
  return packCompressed(result.algorithm, body.length, result.data)
}
