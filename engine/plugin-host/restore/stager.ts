/** Transfers bytes to all members before a restore, as temporary values of a plugin's replicated space. */
import * as zlib from 'node:zlib'
import { retry, isTransient } from '../../helpers/retry.ts'
import { Writer } from '../../../core/codec/bytes.ts'
import { type Packed, encodeValue, packCompressed, valueBody } from '../../../core/codec/index.ts'
import { ConcordError } from '../../../core/errors.ts'
import type { Deadline, Clock } from '../../ports.ts'
import type { PluginSpace } from '../context-types.ts'

/** For the tag and the length of a part. */
export const PART_OVERHEAD_BYTES = 16
/** Concurrent writes of parts. */
const MAX_IN_FLIGHT = 4
/** In seconds. If the restoring node is killed, its parts expire. */
const PART_TTL = 6 * 3600
const PUT_MS = 10_000
/** Concurrent deletions. */
const MAX_DELETED = 64

/** A small volume refuses writes until a snapshot has freed the log. */
const lacksSpace = (error: unknown): boolean => ConcordError.is(error) && error.code === 'STORAGE_FULL'

/** Whether a restore repeats a write after this error. */
export const isWorthRetrying = (error: unknown): boolean => isTransient(error) || lacksSpace(error)

export interface StagerOptions {
  readonly clock: Clock
  /** Size of each part, before it is compressed. */
  readonly partBytes: number
  /** How long a part is retried while the cluster cannot accept it, in ms. */
  readonly timeoutMs: number
  readonly signal: AbortSignal | undefined
}

/** Writes bytes to keys of a space, with a few concurrent writes. */
export class Stager {
  /** Number of bytes that were added so far. */
  bytes = 0
  /** The size of the parts so far, after compression. */
  storedBytes = 0
  readonly #space: PluginSpace
  readonly #staged: string
  readonly #options: StagerOptions
  readonly #part: Buffer
  #filled = 0
  #parts = 0
  readonly #inFlight = new Set<Promise<void>>()
  #failure: unknown
  /** Set when the restore is abandoned. */
  #isDiscarded = false

  /** @param staged the prefix of the keys. */
  constructor(space: PluginSpace, staged: string, options: StagerOptions) {
    this.#space = space
    this.#staged = staged
    this.#options = options
    this.#part = Buffer.allocUnsafeSlow(options.partBytes)
  }

  async add(chunk: Uint8Array): Promise<void> {
    this.bytes += chunk.length
    for (let at = 0; at < chunk.length;) {
      const taken = chunk.subarray(at, at + this.#part.length - this.#filled)
      this.#part.set(taken, this.#filled)
      this.#filled += taken.length
      at += taken.length
      if (this.#filled === this.#part.length) await this.#send()
    }
  }

  /** Returns how many parts there are, once all of them are committed. */
  async end(): Promise<number> {
    if (this.#filled > 0) await this.#send()
    await Promise.all(this.#inFlight)
    if (this.#failure !== undefined) throw this.#failure
    return this.#parts
  }

  /** Deletes all parts, including those whose write has an unknown outcome. */
  async discard(): Promise<void> {
    this.#isDiscarded = true
    await Promise.all(this.#inFlight)
    const { clock } = this.#options
    const deadline: Deadline = { deadlineMs: clock.monotonicMs() + PUT_MS }
    const remove = (part: number): Promise<unknown> =>
      retry(clock, deadline, () => this.#space.delete(`${this.#staged}${part}`), lacksSpace)
    for (let part = 0; part < this.#parts; part += MAX_DELETED) {
      const count = Math.min(MAX_DELETED, this.#parts - part)
      await Promise.all(Array.from({ length: count }, (_, at) => remove(part + at)))
    }
  }

  async #send(): Promise<void> {
    const value = new Uint8Array(this.#part.subarray(0, this.#filled))
    this.#filled = 0
    const key = `${this.#staged}${this.#parts++}`
    const put = this.#put(key, value)
      .catch((error: unknown) => void (this.#failure ??= error))
      .finally(() => this.#inFlight.delete(put))
    this.#inFlight.add(put)
    if (this.#inFlight.size >= MAX_IN_FLIGHT) await Promise.race(this.#inFlight)
    if (this.#failure !== undefined) throw this.#failure
  }

  async #put(key: string, value: Uint8Array): Promise<void> {
    const [packed, bytes] = packedOf(value)
    this.storedBytes += bytes
    const { clock, timeoutMs, signal } = this.#options
    const deadline: Deadline = { deadlineMs: clock.monotonicMs() + timeoutMs, signal }
    // Writing a part is idempotent, so it can be retried after an unknown outcome.
    await retry(
      clock,
      deadline,
      () => this.#space.put(key, packed, { ttl: PART_TTL, signal, timeoutMs: PUT_MS }),
      (error) => isWorthRetrying(error) && !this.#isDiscarded && this.#failure === undefined,
    )
  }
}

/**
 * Compresses a part if that makes it smaller, because each part is in the log, in memory and in the next snapshot of
 * every member. At this level a part takes about a millisecond.
 */
function packedOf(value: Uint8Array): [part: Uint8Array | Packed, bytes: number] {
  const writer = new Writer(value.length + PART_OVERHEAD_BYTES)
  encodeValue(writer, value)
  const body = valueBody(writer.take())
  const data = compress(body)
  return data.length < body.length
    ? [packCompressed('zstd', body.length, data), data.length]
    : [value, value.length]
}

const compress = (bytes: Uint8Array): Buffer =>
  zlib.zstdCompressSync(bytes, { params: { [zlib.constants.ZSTD_c_compressionLevel]: 1 } })

/** About what a chunk would add to `storedBytes`. */
export const stagedSizeOf = (chunk: Uint8Array): number => Math.min(chunk.length, compress(chunk).length)
