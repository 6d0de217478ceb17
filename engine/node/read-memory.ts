/**
 * Counts the memory that one call holds for its result. A node has one budget for reads (read-budget.ts), so that
 * many large reads at once cannot exhaust the memory. A `ReadMemory` is one call's account with that budget. The call
 * waits for room with `wait`, reads, and passes each value through one of the `keep` methods, which count it. `close`
 * releases everything.
 *
 * The `keep` methods also choose the form in which a value is held. For a caller in another process, values normally
 * stay encoded until they are written to its socket. Decoded, they would take many times their size, and take it on the
 * JavaScript heap.
 *
 * A gateway, such as the socket server or the HTTP plugin, creates the `ReadMemory` for a request. It passes the object
 * to the store in the call's options, under the symbol `MEMORY`. An operation of a plugin gets one even without a
 * gateway. A plain read by the application in the node's process has none, and is not counted.
 *
 * The methods that plugins may use are documented on `ResultMemory` and `ResponseMemory`. The fields that the budget
 * uses are documented on `Holder`.
 */
import type { ResponseMemory } from '../../core/api/operations.ts'
import type { Deadline } from '../../core/base/time.ts'
import { Writer } from '../../core/codec/bytes.ts'
import {
  Packed,
  type Stored,
  encodeValue,
  openStored,
  pack,
  uncompressedBytes,
} from '../../core/codec/index.ts'
import { AbortError, ConcordError } from '../../core/errors.ts'
import type { RecordedChange } from '../../core/machine/recorded.ts'
import { type Holder, type ReadBudget, SMALL_BYTES } from './read-budget.ts'

/**
 * The key of the `ReadMemory` in a call's options. It comes from `Symbol.for`, because a plugin may import another copy
 * of this package.
 */
export const MEMORY = Symbol.for('concord.readMemory')

/** Returns the `ReadMemory` in a call's options, or in the request that hooks get. Undefined if the call has none. */
export const memoryIn = (options: unknown): ReadMemory | undefined =>
  (options as { readonly [MEMORY]?: ReadMemory } | null | undefined)?.[MEMORY]

/**
 * The bytes of heap that a decoded value is assumed to take for each encoded byte. An empty array, for example, takes 2
 * bytes encoded and 32 decoded.
 */
const DECODED_FACTOR = 16
/**
 * The most that a result may hold once `keep` has encoded its values again, unless the whole budget is larger. It is
 * twice the largest answer of `getMany`. A limit on the stored bytes of a result is not enough, because stored values
 * may be compressed, while hooks return uncompressed values.
 */
const MAX_REENCODED_BYTES = 128 * 1024 * 1024
const NO_DEADLINE: Deadline = { deadlineMs: Infinity }
const CLOSED = new Error('the call is over')

const scratch = new Writer()
scratch.keepsBuffers = true

export class ReadMemory implements ResponseMemory, Holder {
  readonly #budget: ReadBudget
  readonly client: unknown
  /** Whether values are kept encoded. False if the caller needs them decoded. */
  readonly isEncoded: boolean
  /**
   * Only an `open` memory is counted in the budget. A `closed` memory belongs to a call that is over, and gets no more
   * room. A `detached` memory always has room.
   */
  #state: 'open' | 'closed' | 'detached' = 'open'
  isStream = false
  /**
   * Whether a client in another process reads this stream page by page. It may take any time over a page, and it closes
   * the stream when it drops it. So a long pause does not mean that the stream was abandoned.
   */
  isReadInPages = false
  blocksClient = false
  bytes = 0
  countedBytes = 0
  parkedAtTick: number | undefined
  #onEvicted: ((error: ConcordError) => void) | undefined
  /** The deadline of a `wait` that is given none. */
  deadline = NO_DEADLINE

  /** @param client identifies the client. Clients that wait for room are served in rotation. */
  constructor(budget: ReadBudget, client: unknown, isEncoded: boolean) {
    this.#budget = budget
    this.client = client
    this.isEncoded = isEncoded
  }

  get options(): object {
    return { [MEMORY]: this }
  }

  /** Marks the call as a stream, and moves the bytes that it holds to the streams' part of the budget. */
  beginStream(): void {
    if (this.isStream) return
    const { bytes } = this
    this.hold(-bytes)
    this.isStream = true
    this.hold(bytes)
  }

  /** Whether this many bytes may be read now. */
  hasRoom(bytes: number): boolean {
    if (this.bytes + this.weigh(bytes) <= SMALL_BYTES || this.#state === 'detached') return true
    return this.#state === 'open' && this.#budget.hasRoomFor(this)
  }

  wait(bytes: number, deadline = this.deadline): Promise<void> | undefined {
    if (this.hasRoom(bytes)) return undefined
    if (this.#state === 'closed') return Promise.reject(new AbortError(CLOSED, 'not-applied'))
    return this.#budget.wait(this, this.weigh(bytes), deadline)
  }

  hold(bytes: number): void {
    this.bytes = Math.max(0, this.bytes + bytes)
    // The budget hears of growth in steps of `SMALL_BYTES`, because counting costs more than reading a small value.
    const isCounted = bytes < 0 ? this.countedBytes > 0 : this.bytes > this.countedBytes + SMALL_BYTES
    if (isCounted && this.#state === 'open') this.#budget.count(this, this.bytes)
  }

  /** Counts these bytes until the returned function is called, or the memory is closed. */
  holdUntilReleased(bytes: number): () => void {
    this.hold(bytes)
    return () => this.hold(-bytes)
  }

  /**
   * Counts the values that a write will return, such as those of a `get` in a transaction. A write cannot wait for
   * room, because later writes would overtake it. So it is refused instead if the budget is far exceeded.
   *
   * @throws `OVERLOADED` - `bytes` is more than `SMALL_BYTES`, and more than twice the budget counts against answers.
   */
  reserve(bytes: number): void {
    if (bytes > SMALL_BYTES) this.#budget.throwIfOverdrawn()
    this.hold(bytes)
  }

  /** Estimates the memory that values of this encoded size take in the form that the caller gets. */
  weigh(bytes: number): number {
    return this.isEncoded ? bytes : bytes * DECODED_FACTOR
  }

  /** Counts a stored value, and returns it in the form that the caller gets: as it is stored, or decoded. */
  keepStored(stored: Stored): unknown {
    const bytes = uncompressedBytes(stored)
    this.hold(stored instanceof Packed ? this.weigh(bytes) : bytes)
    return this.isEncoded ? stored : openStored(stored)
  }

  keepChanged(change: RecordedChange, field: 'value' | 'previous'): unknown {
    if (this.#state === 'detached') return change[field]
    const bytes = field === 'value' ? change.uncompressedValueBytes : change.uncompressedPreviousBytes
    this.hold(this.weigh(bytes))
    return this.isEncoded ? change.stored(field) : change[field]
  }

  keep(value: unknown, bytes: number): unknown {
    const isPlain = typeof value === 'string' ? value.length < SMALL_BYTES : typeof value !== 'object'
    if (!this.isEncoded || isPlain) {
      this.hold(typeof value === 'string' ? value.length : this.weigh(bytes))
      return value
    }
    const packed = packedOf(value)
    this.hold(packed?.content.length ?? bytes * DECODED_FACTOR)
    const limitBytes = Math.max(MAX_REENCODED_BYTES, this.#budget.limitBytes)
    if (this.bytes <= limitBytes) return packed ?? value
    const text = `the values of this result take more than ${limitBytes} bytes uncompressed: set a limit, or select fewer keys`
    throw new ConcordError('BATCH_TOO_LARGE', text, { details: { limitBytes } })
  }

  open(value: unknown): unknown {
    return value instanceof Packed ? openStored(value) : value
  }

  park(onEvicted: (error: ConcordError) => void): void {
    this.#onEvicted = onEvicted
    this.parkedAtTick = this.#budget.tick
    if (this.countedBytes > 0) this.#budget.stoppedGrowing(this)
  }

  resume(): void {
    this.parkedAtTick = undefined
  }

  evict(error: ConcordError): void {
    this.#onEvicted?.(error)
  }

  close(): void {
    if (this.#state !== 'open') return
    this.#state = 'closed'
    if (this.countedBytes > 0) this.#budget.count(this, 0)
    this.#budget.forget(this, CLOSED)
  }

  /** Stops counting, because the result now belongs to the application in this process. */
  detach(): void {
    this.close()
    this.#state = 'detached'
  }
}

/**
 * Encodes a value. Returns undefined if that fails, and the value then stays decoded. The gateway will either report
 * the error, or be able to send the value as JSON.
 */
function packedOf(value: unknown): Packed | undefined {
  // Encoding a value runs its getters. A getter may read from the store, and so get here while `scratch` is in use.
  if (scratch.busy) return undefined
  try {
    encodeValue(scratch, value)
    const bytes = scratch.take()
    return pack(Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length), 0, bytes.length)
  } catch {
    return undefined
  }
}
