/** Compresses the values of writes: small ones on the event loop, large ones in the thread pool. Counts the results. */
import type { MaybeCompressed, ValueCompressor } from '../../engine/plugin.ts'
import { compressInThread, compressSync, isQuick, type Method } from './algorithms.ts'
import type { ThreadLimiter } from './threads.ts'

/** The report in `db.status()` under `reports.compression`: values written by this node since it started. */
export interface CompressionReport {
  /** Number of values stored compressed. */
  readonly compressed: number
  /** Encoded size of these values before compression, in bytes. */
  readonly originalBytes: number
  /** Size of these values after compression, in bytes. */
  readonly compressedBytes: number
  /** Number of values stored uncompressed because they would not have become smaller. */
  readonly incompressible: number
  /** Number of large values stored uncompressed because too many were waiting for a thread. */
  readonly skipped: number
}

/** The mutable form of the report. */
type Figures = { -readonly [F in keyof CompressionReport]: number }

export const EMPTY_REPORT: CompressionReport = {
  compressed: 0,
  originalBytes: 0,
  compressedBytes: 0,
  incompressible: 0,
  skipped: 0,
}

export class Compressor implements ValueCompressor {
  readonly leastBytes: number
  readonly #method: Method
  readonly #threads: ThreadLimiter | undefined
  readonly #figures: Figures

  /** @param threads undefined: all values are compressed on the event loop. */
  constructor(method: Method, leastBytes: number, threads: ThreadLimiter | undefined, figures: Figures) {
    this.leastBytes = leastBytes
    this.#method = method
    this.#threads = threads
    this.#figures = figures
  }

  compress(value: Uint8Array, callBytes: number): MaybeCompressed | Promise<MaybeCompressed> {
    const threads = this.#threads
    if (threads === undefined || isQuick(this.#method, callBytes)) {
      return this.#done(value, compressSync(this.#method, value))
    }
    if (!threads.hasRoom(value.length)) {
      this.#figures.skipped++
      return undefined
    }
    return threads
      .run(value.length, () => compressInThread(this.#method, value))
      .then((data) => this.#done(value, data))
  }

  #done(value: Uint8Array, data: Uint8Array | undefined): MaybeCompressed {
    const figures = this.#figures
    if (data === undefined) {
      figures.incompressible++
      return undefined
    }
    figures.compressed++
    figures.originalBytes += value.length
    figures.compressedBytes += data.length
    return { algorithm: this.#method.algorithm, data }
  }
}
