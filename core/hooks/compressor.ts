/**
 * Connects a compressing plugin to the store: the plugin selects a compressor for each call that writes, which gets the
 * encoded values that are large enough. Reads do not need the plugin, because core decompresses by itself.
 */
import { describe } from '../base/arguments.ts'
import { discardPromise, isThenable } from '../base/guards.ts'
import { type Compression, type Packed, isCompression, packCompressed } from '../codec/index.ts'
import type { CallOptions } from '../api/types.ts'
import { type Tap, type ObserverGuard, refusal, returnedPromise } from './taps.ts'

/** A compressed value. */
export interface CompressedBytes {
  /** Every node can decompress all four. */
  readonly algorithm: Compression
  /** One complete stream of that algorithm, which decompresses to exactly the given bytes. */
  readonly data: Uint8Array
}

/** How the values of one call are compressed. Numbers, bigints, booleans and null never are. */
export interface ValueCompressor {
  /** In bytes, encoded. Smaller values are stored uncompressed, and cost only this comparison. */
  readonly leastBytes: number
  /**
   * Compresses an encoded value. If the result is undefined or not smaller, the value is stored uncompressed. May return
   * a promise: the call, and later calls to the same keys, then wait for it. An error is reported, and the value is
   * stored uncompressed.
   *
   * @param value encoded, at most `limits.valueBytes`; must not be modified.
   * @param callBytes total size of the values of the call that are to be compressed; they follow each other without a pause.
   */
  compress(value: Uint8Array, callBytes: number): MaybeCompressed | Promise<MaybeCompressed>
}

/** The result of compressing a value; undefined: it is stored uncompressed. */
export type MaybeCompressed = CompressedBytes | undefined

/** Synchronous. Returns undefined to store the values of the call uncompressed; an error refuses the call. */
export type CompressTap = (options: CallOptions) => ValueCompressor | undefined

/** A compressor as the store uses it. */
export interface PackingCompressor {
  readonly leastBytes: number
  /** Undefined: the value is stored uncompressed. Never throws or rejects. */
  pack(body: Uint8Array, callBytes: number): Packed | undefined | Promise<Packed | undefined>
}

/** Wraps the tap and validates the compressor that it returns, once as long as it returns the same one. */
export function wrapCompress(
  tap: Tap,
  guard: ObserverGuard,
): (options: CallOptions) => PackingCompressor | undefined {
  const fn = tap.fn as CompressTap
  let last: ValueCompressor | undefined
  let checked: PackingCompressor | undefined
  return (options) => {
    try {
      const found = fn(options)
      if (found === undefined) return undefined
      if (discardPromise(found)) throw returnedPromise()
      if (found !== last) {
        checked = packing(found, tap, guard)
        last = found
      }
      return checked
    } catch (error) {
      throw refusal(tap, error)
    }
  }
}

function packing(found: ValueCompressor, { plugin, hook }: Tap, guard: ObserverGuard): PackingCompressor {
  const { leastBytes, compress } = Object(found) as Partial<ValueCompressor>
  if (typeof leastBytes !== 'number' || !(leastBytes >= 0) || typeof compress !== 'function') {
    throw new Error(`it returned ${describe(found)}, expected { leastBytes, compress } or undefined`)
  }
  const failed = (error: unknown): undefined => {
    guard.failed(plugin, hook, error)
  }
  return {
    leastBytes,
    pack: (body, callBytes) => {
      try {
        const given = compress.call(found, body, callBytes)
        if (!isThenable(given)) return packed(body, given)
        return Promise.resolve(given)
          .then((late) => packed(body, late))
          .catch(failed)
      } catch (error) {
        return failed(error)
      }
    },
  }
}

function packed(body: Uint8Array, given: MaybeCompressed): Packed | undefined {
  if (given === undefined || given.data.length >= body.length) return undefined
  if (!isCompression(given.algorithm)) {
    throw new Error(`it returned the algorithm ${describe(given.algorithm)}, which no node reads`)
  }
  return packCompressed(given.algorithm, body.length, given.data)
}
