/**
 * Brings the bytes of a backup to all members of the cluster before a restore. A backup can be far too large for one
 * entry of the replicated log, so it is "staged": it is split into parts, and each part is written as a temporary key.
 * These are ordinary writes, so they reach every member. A small command then tells the members to restore from the
 * parts (whole-state.ts).
 *
 * The parts go into the "space" of the plugin that restores, which is that plugin's own set of keys. Their keys are a
 * prefix followed by 0, 1, 2 and so on. Call `add` for each chunk of the backup, and then `end`. If the restore fails,
 * `discard` deletes the parts.
 */
import * as zlib from 'node:zlib'
import { retry, isTransient } from '../../helpers/retry.ts'
import { Backoff } from '../../../core/base/time.ts'
import { Writer } from '../../../core/codec/bytes.ts'
import { type Packed, encodeValue, packCompressed, valueBody } from '../../../core/codec/index.ts'
import { ConcordError } from '../../../core/errors.ts'
import type { Deadline, Clock } from '../../ports.ts'
import type { PluginSpace } from '../context-types.ts'

/** The room that a part needs for its type tag and its length when it is encoded as a value. */
export const PART_OVERHEAD_BYTES = 16
/** The most parts that are written at the same time. */
const MAX_IN_FLIGHT = 4
/**
 * The application's writes wait behind the parts that are on their way. So one more part may be written at a time after
 * a part that was committed within this time, and one fewer after a slower part.
 */
const QUICK_PART_MS = 1000
/** The time to live of a part, in seconds. It removes the parts if the restoring node is killed. */
const PART_TTL = 6 * 3600
/** The time limit for the first attempt to write a part. `discard` also retries its deletions for this long. */
const PUT_MS = 10_000
/** The longest time limit for a later attempt. */
const MAX_PUT_MS = 160_000
/** How many parts are deleted at the same time. */
const MAX_DELETED = 64

/** Whether a disk is full. A retry may succeed, because the next snapshot lets the node delete old log entries. */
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

/** Stages one backup. */
export class Stager {
  /** Number of bytes that were added so far. */
  bytes = 0
  /** The size of the parts so far, after compression. */
  storedBytes = 0
  readonly #space: PluginSpace
  readonly #staged: string
  readonly #options: StagerOptions
  /** Collects the next part. Its first `#filled` bytes are in use. */
  readonly #part: Buffer
  #filled = 0
  /** The number of parts whose write has been started. */
  #parts = 0
  /** The writes under way. These promises do not reject. The first error is kept in `#failure` instead. */
  readonly #inFlight = new Set<Promise<void>>()
  /** How many writes may be under way now. See `QUICK_PART_MS`. */
  #allowedInFlight = 1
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

  /** Appends a chunk, and starts a write for each part that becomes full. Await it before adding the next chunk. */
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

  /** Writes the last part, and waits until all parts are committed. Returns the number of parts. */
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

  /** Starts to write the collected part. Then waits until another write may start. */
  async #send(): Promise<void> {
    // Copy the bytes, because the buffer is reused for the next part.
    const value = new Uint8Array(this.#part.subarray(0, this.#filled))
    this.#filled = 0
    const key = `${this.#staged}${this.#parts++}`
    const put = this.#put(key, value)
      .catch((error: unknown) => void (this.#failure ??= error))
      .finally(() => this.#inFlight.delete(put))
    this.#inFlight.add(put)
    while (this.#inFlight.size >= this.#allowedInFlight) await Promise.race(this.#inFlight)
    if (this.#failure !== undefined) throw this.#failure
  }

  async #put(key: string, value: Uint8Array): Promise<void> {
    const [packed, bytes] = packedOf(value)
    this.storedBytes += bytes
    const { clock, timeoutMs, signal } = this.#options
    const startedMs = clock.monotonicMs()
    const deadline: Deadline = { deadlineMs: startedMs + timeoutMs, signal }
    // Writing a part is idempotent, so it can be retried after an unknown outcome. But a part that has timed out may
    // still be on its way over a narrow link, and its copy has to wait behind it. So each attempt gets more time.
    const attemptTimes = new Backoff(PUT_MS, MAX_PUT_MS)
    await retry(
      clock,
      deadline,
      () => this.#space.put(key, packed, { ttl: PART_TTL, signal, timeoutMs: attemptTimes.next() }),
      (error) => isWorthRetrying(error) && !this.#isDiscarded && this.#failure === undefined,
    )
    const isQuick = clock.monotonicMs() - startedMs <= QUICK_PART_MS
    const allowed = this.#allowedInFlight + (isQuick ? 1 : -1)
    this.#allowedInFlight = Math.min(Math.max(allowed, 1), MAX_IN_FLIGHT)
  }
}

/**
 * Returns the value to store for a part, and its size. The part is compressed if that makes it smaller, because every
 * member holds it in its log, in memory and in its next snapshot. At zstd's level 1, compressing a part takes about a
 * millisecond.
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

/** Estimates what a chunk would add to `storedBytes`. This serves checks and dry runs, which stage nothing. */
export const stagedSizeOf = (chunk: Uint8Array): number => Math.min(chunk.length, compress(chunk).length)
